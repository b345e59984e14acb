/**
 * The etcd flags that decide who can use a member: those under Security and Auth in `etcd --help` (3.4 to 3.7), and the
 * listen URLs. A test fails if etcd has such a flag that is missing here.
 */
import { isText } from '../lib/json.ts'
import { isTlsUrl, isWildcard, listHosts } from '../lib/net.ts'
import { isTrue } from './flags.ts'
import type { EtcdFlags } from './flags.ts'

/** The access flags of one member, by name. A flag that is missing is unknown. */
export type AccessFlags = Readonly<Record<string, string>>

export interface MemberAccessFlags {
  /** The member's name. */
  readonly member: string
  readonly flags: AccessFlags
  /** Whether some of the flags come from a record in etcd, which any etcd client may have written. */
  readonly isRecorded: boolean
  /** False if the member may have restarted since that record was made. */
  readonly isCurrent: boolean
}

export type Port = 'client' | 'peer'

interface ComparedFlag {
  /**
   * - equal: the values must be the same.
   * - presence: the value is specific to a host, so the flag must be set on both members or on neither.
   * - wildcard: a new member must not listen on the wildcard address unless the others do.
   */
  readonly rule: 'equal' | 'presence' | 'wildcard'
  /** etcd's default, unless that is empty. */
  readonly defaultValue?: string
  /** Reports whether the flag has any effect on a member. By default, it does. */
  readonly appliesTo?: (flags: AccessFlags) => boolean
  /** Returns the same text for all values that have the same effect. */
  readonly normalize?: (value: string, flags: AccessFlags) => string
}

interface IgnoredFlag {
  readonly rule: 'ignored'
  readonly reason: string
}

/** Stands for `allowed-cn` under `client-transport-security` in a YAML file. etcd has no such flag. */
export const CLIENT_ALLOWED_CN = 'client-cert-allowed-cn'

const BOOLEAN = { rule: 'equal', defaultValue: 'false', normalize: (value: string) => String(isTrue(value)) } as const
const LIST = { rule: 'equal', normalize: sortList } as const
const CLIENT_TLS = { appliesTo: (flags: AccessFlags) => usesTlsFiles(flags, 'client') }
const PEER_TLS = { appliesTo: (flags: AccessFlags) => usesTlsFiles(flags, 'peer') }
const ANY_TLS = { appliesTo: (flags: AccessFlags) => mayUseTls(flags, 'client') || mayUseTls(flags, 'peer') }
const OWN_KEY_PAIR = { rule: 'ignored', reason: 'Each member has its own key pairs' } as const
const SELF_SIGNED = { rule: 'ignored', reason: 'A caller that accepts a self-signed certificate accepts any' } as const

export const ACCESS_FLAGS: ReadonlyMap<string, ComparedFlag | IgnoredFlag> = new Map(Object.entries({
  'listen-client-urls': { rule: 'wildcard', defaultValue: 'http://localhost:2379' },
  'listen-client-http-urls': { rule: 'wildcard' },
  'listen-peer-urls': { rule: 'wildcard', defaultValue: 'http://localhost:2380' },

  'cert-file': OWN_KEY_PAIR,
  'key-file': OWN_KEY_PAIR,
  'client-cert-file': OWN_KEY_PAIR,
  'client-key-file': OWN_KEY_PAIR,
  'auto-tls': SELF_SIGNED,
  // Unlike a trusted CA alone, this also makes a certificate's common name log the client in.
  'client-cert-auth': { ...BOOLEAN, ...CLIENT_TLS },
  'trusted-ca-file': { rule: 'presence', ...CLIENT_TLS },
  'client-crl-file': { rule: 'presence', ...CLIENT_TLS },
  'client-cert-allowed-hostname': { ...LIST, ...CLIENT_TLS },
  [CLIENT_ALLOWED_CN]: { rule: 'ignored', reason: 'Only a YAML file can set it, so an operator must decide' },

  'peer-cert-file': OWN_KEY_PAIR,
  'peer-key-file': OWN_KEY_PAIR,
  'peer-client-cert-file': OWN_KEY_PAIR,
  'peer-client-key-file': OWN_KEY_PAIR,
  'peer-auto-tls': {
    ...BOOLEAN,
    appliesTo: flags => mayUseTls(flags, 'peer'),
    normalize: (_value, flags) => String(isSelfSigned(flags, 'peer'))
  },
  // Peers do not log in, so a trusted CA has the same effect.
  'peer-client-cert-auth': {
    ...BOOLEAN,
    ...PEER_TLS,
    normalize: (_value, flags) => String(asksForCertificate(flags, 'peer'))
  },
  'peer-trusted-ca-file': { rule: 'presence', ...PEER_TLS },
  'peer-crl-file': { rule: 'presence', ...PEER_TLS },
  'peer-cert-allowed-cn': { ...LIST, ...PEER_TLS },
  'peer-cert-allowed-hostname': { ...LIST, ...PEER_TLS },

  'self-signed-cert-validity': SELF_SIGNED,
  'cipher-suites': { ...LIST, ...ANY_TLS },
  'tls-min-version': { rule: 'equal', defaultValue: 'TLS1.2', ...ANY_TLS },
  // The default is the highest version that Go supports.
  'tls-max-version': { rule: 'equal', defaultValue: 'TLS1.3', ...ANY_TLS },
  'cors': { ...LIST, defaultValue: '*' },
  'host-whitelist': { rule: 'presence', defaultValue: '*', appliesTo: mayServePlainHttp },

  'auth-token': { rule: 'equal', defaultValue: 'simple', normalize: omitKeyPaths },
  'auth-token-ttl': { rule: 'equal', defaultValue: '300' },
  'bcrypt-cost': { rule: 'equal', defaultValue: '10' }
} satisfies Record<string, ComparedFlag | IgnoredFlag>))

/** The names of the flags that are compared. */
export const COMPARED_FLAGS = [...ACCESS_FLAGS].filter(([, { rule }]) => rule !== 'ignored').map(([name]) => name)

/** Selects the access flags from a part of a member's flags. A value that is not one printable line stays unknown. */
export function pickAccessFlags (flags: EtcdFlags): AccessFlags {
  const picked = [...flags].filter(([name, value]) => ACCESS_FLAGS.has(name) && isText(value))
  return Object.fromEntries(picked.map(([name, value]) => [name, value === '' ? getDefault(name) : value]))
}

/** Selects the access flags from all of a member's flags. Those that it does not set have etcd's defaults. */
export function completeAccessFlags (flags: EtcdFlags): AccessFlags {
  return pickAccessFlags(new Map([...ACCESS_FLAGS.keys()].map(name => [name, flags.get(name) ?? ''])))
}

/**
 * Returns a text that is the same for two members if they agree in a flag.
 * @returns undefined if the flag is unknown, or has no effect on this member
 */
export function toComparable (flags: AccessFlags, name: string): string | undefined {
  const row = ACCESS_FLAGS.get(name)
  const value = flags[name]
  if (row === undefined || row.rule === 'ignored' || value === undefined) return undefined
  if (row.appliesTo?.(flags) === false) return undefined
  switch (row.rule) {
    case 'equal': return row.normalize?.(value, flags) ?? value
    case 'presence': return String(value !== getDefault(name))
    case 'wildcard': return String(hasWildcard(value))
  }
}

/** Reports whether any two members are known to differ in a flag. */
export function isDisputed (members: readonly MemberAccessFlags[], name: string): boolean {
  return new Set(members.flatMap(({ flags }) => toComparable(flags, name) ?? [])).size > 1
}

/** Reports whether a flag restricts access to a member. Apart from the listen URLs, etcd's defaults restrict none. */
export function isRestrictive (flags: AccessFlags, name: string): boolean {
  if (isListenFlag(name)) return !hasWildcard(flags[name] ?? '')
  return toComparable(flags, name) !== toComparable({ [name]: getDefault(name) }, name)
}

/** Reports whether a flag is one of the lists of listen URLs. */
export function isListenFlag (name: string): boolean {
  return ACCESS_FLAGS.get(name)?.rule === 'wildcard'
}

/** Reports whether a comma-separated list of listen URLs has the wildcard address. */
export function hasWildcard (urls: string): boolean {
  return listHosts(parseListenUrls(urls)).some(isWildcard)
}

/** Returns the HTTP and HTTPS URLs of a comma-separated list. */
export function parseListenUrls (urls: string): string[] {
  return urls.split(',').map(url => url.trim()).filter(url => /^https?:/.test(url) && URL.canParse(url))
}

/** Reports whether a port has a TLS listener, or its listeners are unknown. */
export function mayUseTls (flags: AccessFlags, port: Port): boolean {
  return flags[`listen-${port}-urls`]?.split(',').some(url => isTlsUrl(url.trim())) ?? true
}

/** Reports whether a port's TLS needs a client certificate. A trusted CA is enough (`TLSInfo.ServerConfig`). */
export function asksForCertificate (flags: AccessFlags, port: Port): boolean {
  const hasTrustedCa = getPortFlag(flags, port, 'trusted-ca-file') !== ''
  return usesTlsFiles(flags, port) && (hasTrustedCa || isTrue(getPortFlag(flags, port, 'client-cert-auth')))
}

/** Reports whether etcd generates a port's certificate. It then ignores that port's other TLS flags. */
export function isSelfSigned (flags: AccessFlags, port: Port): boolean {
  return isTrue(getPortFlag(flags, port, 'auto-tls')) && getPortFlag(flags, port, 'cert-file') === ''
}

function mayServePlainHttp (flags: AccessFlags): boolean {
  return flags['listen-client-urls']?.includes('http:') ?? true
}

function usesTlsFiles (flags: AccessFlags, port: Port): boolean {
  return mayUseTls(flags, port) && !isSelfSigned(flags, port)
}

function getPortFlag (flags: AccessFlags, port: Port, name: string): string {
  return flags[port === 'peer' ? `peer-${name}` : name] ?? ''
}

function getDefault (name: string): string {
  const row = ACCESS_FLAGS.get(name)
  return row?.rule === 'ignored' ? '' : row?.defaultValue ?? ''
}

function sortList (value: string): string {
  return [...new Set(value.split(','))].sort().join(',')
}

/** For example, `jwt,priv-key=/etc/jwt.key,sign-method=RS256` becomes `jwt,priv-key,sign-method=RS256`. */
function omitKeyPaths (value: string): string {
  return sortList(value.replace(/-key=[^,]*/g, '-key'))
}
