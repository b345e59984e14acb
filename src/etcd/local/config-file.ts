/** Translates etcd's YAML configuration into flags (`configYAML.configFromFile`, 3.4 to 3.7). */
import { parseAllDocuments, Scalar, visit } from 'yaml'
import { CLIENT_ALLOWED_CN, completeAccessFlags, pickAccessFlags } from '../access-flags.ts'
import type { AccessFlags } from '../access-flags.ts'
import type { EtcdFlags } from '../flags.ts'

/** The flag for each key of a TLS section, on the client port and on the peer port. */
type SectionKeys = Readonly<Record<string, readonly [client: string, peer: string]>>

const TRANSPORT_KEYS: SectionKeys = {
  'cert-file': ['cert-file', 'peer-cert-file'],
  'key-file': ['key-file', 'peer-key-file'],
  'client-cert-file': ['client-cert-file', 'peer-client-cert-file'],
  'client-key-file': ['client-key-file', 'peer-client-key-file'],
  'client-cert-auth': ['client-cert-auth', 'peer-client-cert-auth'],
  'trusted-ca-file': ['trusted-ca-file', 'peer-trusted-ca-file'],
  'auto-tls': ['auto-tls', 'peer-auto-tls'],
  'allowed-hostname': ['client-cert-allowed-hostname', 'peer-cert-allowed-hostname'],
  'allowed-cn': [CLIENT_ALLOWED_CN, 'peer-cert-allowed-cn']
}

/** A field of etcd's `Config` that has no JSON name can be set by its Go name, as in `ClientTLSInfo: {CRLFile: …}`. */
const TLS_INFO_KEYS: SectionKeys = { crlfile: ['client-crl-file', 'peer-crl-file'] }

const [CLIENT, PEER] = [0, 1] as const
const SECTIONS = [
  { name: 'client-transport-security', keys: TRANSPORT_KEYS, port: CLIENT },
  { name: 'peer-transport-security', keys: TRANSPORT_KEYS, port: PEER },
  { name: 'clienttlsinfo', keys: TLS_INFO_KEYS, port: CLIENT },
  { name: 'peertlsinfo', keys: TLS_INFO_KEYS, port: PEER }
]

/** It only relaxes a check, so a member without it admits no caller that the others reject. */
const SKIP_SAN_KEY = 'skip-client-san-verification'
/** The other Go names that decide who can use a member. Their values are Go structures, which are not translated. */
const GO_ACCESS_KEYS = ['listenclienturls', 'listenclienthttpurls', 'listenpeerurls', 'hostwhitelist']

/** etcd silently ignores these at the top level. */
const IGNORED_KEYS = Object.values({ ...TRANSPORT_KEYS, ...TLS_INFO_KEYS }).flat()

const STRING_TAG = 'tag:yaml.org,2002:str'

type Mapping = Readonly<Record<string, unknown>>

/**
 * Returns the flags that have the same effect as a configuration file.
 * @throws Error if the text is not a YAML mapping
 */
export function parseConfigFile (text: string): EtcdFlags {
  return toFlags(parseYaml(text) as Mapping)
}

/**
 * Returns the access flags of a configuration file. A key that is not recognized may restrict access in any way, so the
 * flags that the file does not set are then unknown.
 * @throws Error if the text is not a YAML mapping
 */
export function parseAccessFlags (text: string): AccessFlags {
  const config = parseYaml(text) as Mapping
  const flags = toFlags(config)
  if (!hasUnrecognizedKey(config)) return completeAccessFlags(flags)
  return pickAccessFlags(new Map([...flags].filter(([, value]) => value !== '')))
}

function hasUnrecognizedKey (config: Mapping): boolean {
  if (listKeys(config).some(key => GO_ACCESS_KEYS.includes(key))) return true
  return SECTIONS.some(({ name, keys }) => {
    return listKeys(config[name]).some(key => !Object.hasOwn(keys, key) && key !== SKIP_SAN_KEY)
  })
}

/** Omits the keys without a value, which have no effect. */
function listKeys (mapping: unknown): string[] {
  return Object.entries(mapping ?? {}).filter(([, value]) => value !== null).map(([key]) => key)
}

function toFlags (config: Mapping): EtcdFlags {
  const values = new Map(Object.entries(config).filter(([key]) => !IGNORED_KEYS.includes(key)))
  for (const { name, keys, port } of SECTIONS) {
    const section = config[name] as Mapping | null | undefined
    for (const [key, flagNames] of Object.entries(keys)) values.set(flagNames[port], section?.[key])
  }
  // A list becomes comma-separated, as on the command line.
  return new Map([...values].filter(([, value]) => isFlagValue(value)).map(([name, value]) => [name, String(value)]))
}

/** Reads YAML as etcd's library does (sigs.k8s.io/yaml), whose scalars follow neither YAML 1.1 nor 1.2. */
function parseYaml (text: string): unknown {
  // Only the first document counts, and the last of several equal keys wins.
  const [document] = parseAllDocuments(text, { schema: 'failsafe', merge: true, uniqueKeys: false })
  if (document === undefined) throw new Error('the file is empty')
  if (document.errors[0] !== undefined) throw document.errors[0]
  visit(document, {
    Scalar (position, node) {
      if (typeof node.value !== 'string') return
      // Go matches keys to fields regardless of case.
      if (position === 'key') node.value = node.value.toLowerCase()
      else if (node.type === Scalar.PLAIN && node.tag !== STRING_TAG) node.value = resolveScalar(node.value)
    }
  })
  return document.toJS()
}

/** Returns the value of an unquoted scalar (`resolve` in go-yaml v2). Dates and base 60 numbers stay strings. */
function resolveScalar (text: string): string | number | bigint | boolean | null {
  if (/^(|~|null|Null|NULL)$/.test(text)) return null
  if (/^(y|Y|yes|Yes|YES|true|True|TRUE|on|On|ON)$/.test(text)) return true
  if (/^(n|N|no|No|NO|false|False|FALSE|off|Off|OFF)$/.test(text)) return false
  if (!/^[-+.\d]/.test(text)) return text

  const number = text.replaceAll('_', '')
  const [, sign, digits] = /^([-+]?)(0x[\da-f]+|0o?[0-7]+|0b[01]+|0|[1-9]\d*)$/i.exec(number) ?? []
  if (digits !== undefined) {
    const magnitude = BigInt(digits.replace(/^0(?=\d)/, '0o'))
    return sign === '-' ? -magnitude : magnitude
  }
  const isFloat = /^[-+]?(\.\d+|\d+(\.\d*)?)(e[-+]?\d+)?$/i.test(number) && Number.isFinite(Number(number))
  return isFloat ? Number(number) : text
}

function isFlagValue (value: unknown): boolean {
  return Array.isArray(value) || (value !== undefined && typeof value !== 'object')
}
