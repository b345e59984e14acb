/** Translates etcd's YAML configuration into flags (`configYAML.configFromFile`, 3.4 to 3.7). */
import { parse } from 'yaml'
import type { EtcdFlags } from '../../etcd/flags.ts'

const SECTIONS = ['client-transport-security', 'peer-transport-security'] as const

/** The flag for each key of those sections, on the client port and on the peer port. */
const TLS_KEYS: Readonly<Record<string, readonly [client: string | undefined, peer: string]>> = {
  'cert-file': ['cert-file', 'peer-cert-file'],
  'key-file': ['key-file', 'peer-key-file'],
  'client-cert-file': ['client-cert-file', 'peer-client-cert-file'],
  'client-key-file': ['client-key-file', 'peer-client-key-file'],
  'client-cert-auth': ['client-cert-auth', 'peer-client-cert-auth'],
  'trusted-ca-file': ['trusted-ca-file', 'peer-trusted-ca-file'],
  'auto-tls': ['auto-tls', 'peer-auto-tls'],
  'allowed-hostname': ['client-cert-allowed-hostname', 'peer-cert-allowed-hostname'],
  'allowed-cn': [undefined, 'peer-cert-allowed-cn']
}

/** etcd silently ignores these at the top level. The file has no way to set a revocation list. */
const IGNORED_KEYS = [...Object.values(TLS_KEYS).flat(), 'client-crl-file', 'peer-crl-file']

type Mapping = Readonly<Record<string, unknown>>

/**
 * Returns the flags that have the same effect as a configuration file.
 * @throws Error if the text is not a YAML mapping
 */
export function parseConfigFile (text: string): EtcdFlags {
  // As in etcd, `yes` is a Boolean, and the last of several equal keys wins.
  const config = parse(text, { version: '1.1', uniqueKeys: false, intAsBigInt: true, logLevel: 'error' }) as Mapping
  const values = new Map(Object.entries(config).filter(([key]) => !IGNORED_KEYS.includes(key)))
  for (const [index, sectionName] of SECTIONS.entries()) {
    const section = config[sectionName] as Mapping | null | undefined
    for (const [key, flagNames] of Object.entries(TLS_KEYS)) {
      const name = flagNames[index]
      if (name !== undefined) values.set(name, section?.[key])
    }
  }
  // A list becomes comma-separated, as on the command line.
  return new Map([...values].filter(([, value]) => isFlagValue(value)).map(([name, value]) => [name, String(value)]))
}

function isFlagValue (value: unknown): boolean {
  return Array.isArray(value) || (value !== undefined && typeof value !== 'object')
}
