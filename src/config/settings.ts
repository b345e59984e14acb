/**
 * Cluster settings: the etcd flags that must match on all members, the admission policy, the external URL and the
 * certificate lifetime. They are stored in etcd as text, under the names of the corresponding flags.
 */
import { InvalidArgumentError } from 'commander'
import { DEFAULT_POLICY } from '../admission/rules/policy.ts'
import type { Policy } from '../admission/rules/policy.ts'
import { formatDuration, parseDuration } from '../lib/duration.ts'
import { UsageError } from '../lib/errors.ts'
import { DEFAULT_CERT_TTL_MS } from '../pki/validity.ts'
import { addressRange, duration, hostName, httpsUrl, integer, listOf, oneOf, rejectValue } from './parse.ts'
import type { OptionParser } from './parse.ts'

interface Definition<T = unknown> {
  readonly parse: OptionParser<T>
  /** The value that applies if the setting is absent, in command-line syntax. */
  readonly fallback: string | undefined
}

const HOUR_MS = 3_600_000
/** Keeps the stored record far below the smallest max-request-bytes. */
const MAX_VALUE_LENGTH = 1_024
/** A shorter timeout can expire during every fsync. A longer one makes elections outlast Lockkeeper's own timeouts. */
const MIN_ELECTION_MS = 500
const MAX_ELECTION_MS = 10_000
/** etcd refuses to start if the election timeout is shorter. */
const MIN_HEARTBEATS_PER_ELECTION = 5
/** etcd maps the whole quota into memory at startup, and panics if it does not fit into the address space. */
const MIN_QUOTA_BYTES = 1_000_000
const MAX_QUOTA_BYTES = 128 * 1024 ** 3
/** The largest request size that etcd recommends. */
const MAX_REQUEST_BYTES = 10 * 1024 ** 2
/** etcd's default. With fewer operations, etcd could reject Lockkeeper's own transactions. */
const MIN_TXN_OPS = 128
/** In effect no limit, because max-request-bytes already limits a transaction. */
const MAX_TXN_OPS = 999_999_999
/** Thirty days. A larger number without a unit was probably meant as a number of revisions. */
const MAX_UNITLESS_RETENTION_HOURS = 720

/** A member has no privileges to bind a lower port. */
const MIN_PORT = 1_024
const MAX_PORT = 65_535
/** The default ports of etcd's clients, its peers and the join API. */
const RESERVED_PORTS: readonly number[] = [2_379, 2_380, 9_443]

export const METRICS_PORT_OFF = 'off'

/** The etcd flags with which a member rejects some of the certificates that its CA has issued. */
export const CERTIFICATE_RESTRICTIONS: readonly string[] = [
  'client-crl-file', 'client-cert-allowed-hostname', 'peer-crl-file', 'peer-cert-allowed-cn',
  'peer-cert-allowed-hostname'
]

/** Parses a certificate lifetime. No certificate outlives its CA, which is valid for ten years. */
export const certificateTtl = duration(60_000, 10 * DEFAULT_CERT_TTL_MS)

const quota: OptionParser<number> = text => {
  const bytes = Number(text)
  if (text === '-1' || text === '0') return bytes
  if (/^[1-9]\d*$/.test(text) && bytes >= MIN_QUOTA_BYTES && bytes <= MAX_QUOTA_BYTES) return bytes
  return rejectValue(`Expected a number of bytes between ${MIN_QUOTA_BYTES} and ${MAX_QUOTA_BYTES}, ` +
    'such as 8589934592 for 8 GiB.')
}

/** etcd divides by a tenth of the period, and panics if that is zero. */
const retention: OptionParser<string> = text => {
  if (/^(\d{1,9}|(0[smh])+)$/.test(text)) return text
  const parsed = parseDuration(text)
  // The text reaches etcd as it is, and etcd would not start with it.
  if (parsed.ok && text.includes('d')) return rejectValue('Expected a duration in hours, because etcd accepts no days.')
  if (parsed.ok && parsed.ms >= 1_000 && parsed.ms <= 365 * 24 * HOUR_MS) return text
  return rejectValue('Expected a duration between 1s and 8760h, a number of revisions, or 0 to disable compaction.')
}

const peerCidr: OptionParser<readonly string[]> = text => text === 'any' ? [] : listOf(addressRange)(text)

const restrictions: OptionParser<readonly string[]> = text =>
  text === 'none' ? [] : listOf(oneOf(...CERTIFICATE_RESTRICTIONS))(text)

/** A wildcard could match the name of a member. */
const serverName: OptionParser<string> = text =>
  text.startsWith('*') ? rejectValue('Wildcards are not allowed. List each name.') : hostName(text)

/** Members check for a due backup when they sync, which is every five minutes. */
const backupInterval: OptionParser<number> = text => /^0[smh]?$/.test(text)
  ? 0
  : duration(5 * 60_000, 30 * 24 * HOUR_MS)(text)

const deadMemberTimeout: OptionParser<number> = text =>
  /^(off|0)$/.test(text) ? 0 : duration(10_000, 720 * HOUR_MS)(text)

const turnTimeout: OptionParser<number> = text => /^(off|0[smh]?)$/.test(text) ? 0 : duration(1_000, 24 * HOUR_MS)(text)

const metricsPort: OptionParser<string> = text => {
  if (text === METRICS_PORT_OFF) return text
  const port = Number(text)
  if (/^[1-9]\d*$/.test(text) && port >= MIN_PORT && port <= MAX_PORT && !RESERVED_PORTS.includes(port)) return text
  return rejectValue(`Expected ${METRICS_PORT_OFF}, or a port between ${MIN_PORT} and ${MAX_PORT} such as 2381, but ` +
    `none of ${RESERVED_PORTS.join(', ')}.`)
}

function durationSetting (defaultMs: number, parse = duration(1_000, 24 * HOUR_MS)): Definition<number> {
  return { parse, fallback: formatDuration(defaultMs) }
}

/** The etcd flags that must match on all members. The fallbacks are etcd's defaults. */
const ETCD_SETTINGS = {
  'quota-backend-bytes': { parse: quota, fallback: String(2 * 1024 ** 3) },
  'auto-compaction-mode': { parse: oneOf('periodic', 'revision'), fallback: 'periodic' },
  'auto-compaction-retention': { parse: retention, fallback: '0' },
  'heartbeat-interval': { parse: integer(10, MAX_ELECTION_MS / MIN_HEARTBEATS_PER_ELECTION), fallback: '100' },
  'election-timeout': { parse: integer(MIN_ELECTION_MS, MAX_ELECTION_MS), fallback: '1000' },
  'max-request-bytes': { parse: integer(64 * 1024, MAX_REQUEST_BYTES), fallback: String(1.5 * 1024 ** 2) },
  'max-txn-ops': { parse: integer(MIN_TXN_OPS, MAX_TXN_OPS), fallback: '128' }
} as const satisfies Record<string, Definition>

/** The settings that Lockkeeper applies without a restart. */
const LOCKKEEPER_SETTINGS = {
  'external-url': { parse: httpsUrl, fallback: undefined },
  'cert-ttl': durationSetting(DEFAULT_CERT_TTL_MS, certificateTtl),
  'max-members': { parse: integer(1, 50), fallback: String(DEFAULT_POLICY.maxMembers) },
  'peer-cidr': { parse: peerCidr, fallback: 'any' },
  'start-timeout': durationSetting(DEFAULT_POLICY.startTimeoutMs),
  'replace-after': durationSetting(DEFAULT_POLICY.replaceAfterMs),
  'dead-member-timeout': { parse: deadMemberTimeout, fallback: 'off' },
  'min-voters': { parse: integer(1, 50), fallback: String(DEFAULT_POLICY.minVoters) },
  'lock-ttl': durationSetting(DEFAULT_POLICY.lockTtlMs, duration(3_000, 5 * 60_000)),
  'stall-timeout': durationSetting(DEFAULT_POLICY.stallTimeoutMs),
  'catch-up-timeout': durationSetting(DEFAULT_POLICY.catchUpTimeoutMs)
} as const satisfies Record<string, Definition>

/** The settings that the members apply. They are not options of `serve`, which could not override them. */
const MEMBER_SETTINGS = {
  'etcd-san': { parse: listOf(serverName), fallback: undefined },
  'etcd-metrics-port': { parse: metricsPort, fallback: METRICS_PORT_OFF },
  'required-access-flags': { parse: restrictions, fallback: undefined },
  'backup-interval': { parse: backupInterval, fallback: '0' },
  'backup-keep': { parse: integer(1, 1_000), fallback: '4' },
  'turn-timeout': durationSetting(DEFAULT_POLICY.turnTimeoutMs, turnTimeout)
} as const satisfies Record<string, Definition>

const DEFINITIONS = { ...ETCD_SETTINGS, ...LOCKKEEPER_SETTINGS, ...MEMBER_SETTINGS }

export type EtcdSettingName = keyof typeof ETCD_SETTINGS
export type LockkeeperSettingName = keyof typeof LOCKKEEPER_SETTINGS
export type SettingName = EtcdSettingName | LockkeeperSettingName | keyof typeof MEMBER_SETTINGS

/** Validated values by setting name, in command-line syntax. */
export type Settings = Readonly<Partial<Record<SettingName, string>>>

export const QUOTA_FLAG = 'quota-backend-bytes' satisfies EtcdSettingName
export const METRICS_PORT_SETTING = 'etcd-metrics-port' satisfies SettingName
export const ETCD_SETTING_NAMES = Object.keys(ETCD_SETTINGS) as readonly EtcdSettingName[]
/** The settings that take effect when etcd restarts. */
export const RESTART_SETTING_NAMES: readonly SettingName[] = [...ETCD_SETTING_NAMES, METRICS_PORT_SETTING]
export const SETTING_NAMES = Object.keys(DEFINITIONS) as readonly SettingName[]

const STANDALONE_DEFAULTS: Settings = {
  // By default etcd never compacts, so a cluster without kube-apiserver would eventually fill its database.
  'auto-compaction-mode': 'periodic',
  'auto-compaction-retention': '1h',
  'backup-interval': '6h'
}

/** Reports whether this version of Lockkeeper knows a setting. */
export function isSettingName (name: string): name is SettingName {
  return Object.hasOwn(DEFINITIONS, name)
}

/** Reports whether a name is that of an etcd flag that must match on all members. */
export function isEtcdSettingName (name: string): name is EtcdSettingName {
  return Object.hasOwn(ETCD_SETTINGS, name)
}

/** Returns the value that applies if a setting is absent. */
export function fallbackValue (name: SettingName): string | undefined {
  return DEFINITIONS[name].fallback
}

/**
 * Validates one value, and returns its canonical text.
 * @throws InvalidArgumentError
 */
export function normalizeSetting (name: SettingName, text: string): string {
  if (text.length > MAX_VALUE_LENGTH) rejectValue(`Expected at most ${MAX_VALUE_LENGTH} characters.`)
  const value = DEFINITIONS[name].parse(text)
  // In etcd, a quota of 0 selects the default.
  if (name === 'quota-backend-bytes' && value === 0) return ETCD_SETTINGS[name].fallback
  // Go parses an integer with a leading zero as octal.
  return typeof value === 'string' || isEtcdSettingName(name) ? String(value) : text
}

/**
 * Validates settings from an operator, individually and in combination.
 * @throws UsageError with the code `InvalidSetting`
 */
export function parseSettings (values: Readonly<Record<string, string>>): Settings {
  const settings = Object.fromEntries(Object.entries(values).map(([name, text]) => {
    try {
      return [name, normalizeSetting(requireSettingName(name), text)]
    } catch (cause) {
      if (!(cause instanceof InvalidArgumentError)) throw cause
      throw invalidSetting(`invalid value ${JSON.stringify(text)} for ${name}. ${cause.message}`)
    }
  }))
  const conflict = findTimingConflict(settings) ?? findCompactionConflict(settings)
  if (conflict !== undefined) throw invalidSetting(conflict)
  return settings
}

/**
 * Checks that a name is that of a cluster setting.
 * @throws UsageError with the code `InvalidSetting`
 */
export function requireSettingName (name: string): SettingName {
  if (isSettingName(name)) return name
  throw invalidSetting(`unknown setting ${JSON.stringify(name)}. The settings are: ${SETTING_NAMES.join(', ')}`)
}

function invalidSetting (message: string): UsageError {
  return new UsageError(message, { code: 'InvalidSetting' })
}

function findTimingConflict (settings: Settings): string | undefined {
  const heartbeatMs = settings['heartbeat-interval'] ?? ETCD_SETTINGS['heartbeat-interval'].fallback
  const electionMs = settings['election-timeout'] ?? ETCD_SETTINGS['election-timeout'].fallback
  if (Number(electionMs) >= MIN_HEARTBEATS_PER_ELECTION * Number(heartbeatMs)) return undefined
  return `election-timeout (${electionMs}) must be at least ${MIN_HEARTBEATS_PER_ELECTION} times ` +
    `heartbeat-interval (${heartbeatMs}), or etcd will not start. Set both together`
}

/** Checks that the retention has the unit of its mode. etcd accepts either in both modes, and misinterprets it. */
function findCompactionConflict (settings: Settings): string | undefined {
  const { 'auto-compaction-mode': mode, 'auto-compaction-retention': text = '' } = settings
  const isNumber = /^\d+$/.test(text)
  if (mode === 'revision') {
    return isNumber ? undefined : 'in revision mode, auto-compaction-retention must be a number of revisions'
  }
  if (!isNumber || Number(text) <= MAX_UNITLESS_RETENTION_HOURS) return undefined
  return `in periodic mode, etcd reads auto-compaction-retention=${text} as hours. Specify a duration such as 1h, ` +
    'or set auto-compaction-mode=revision'
}

/**
 * Returns the usable subset of untrusted settings. Any etcd client can write them, and they must neither pass arbitrary
 * flags to etcd nor prevent it from starting.
 */
export function filterSettings (values: Readonly<Record<string, unknown>>): Settings {
  const valid = listValidSettings(values)
  const settings = Object.fromEntries(valid)
  const omitted: SettingName[] = []
  if (hasTimingConflict(settings)) omitted.push('heartbeat-interval', 'election-timeout')
  if (findCompactionConflict(settings) !== undefined) omitted.push('auto-compaction-mode', 'auto-compaction-retention')
  return Object.fromEntries(valid.filter(([name]) => !omitted.includes(name)))
}

/** Reports whether etcd would reject the election timeout as too short for the heartbeat interval. */
export function hasTimingConflict (values: Readonly<Record<string, unknown>>): boolean {
  return findTimingConflict(pickEtcdSettings(values)) !== undefined
}

function listValidSettings (values: Readonly<Record<string, unknown>>): Array<[SettingName, string]> {
  return Object.entries(values).flatMap(([name, text]): Array<[SettingName, string]> => {
    try {
      return isSettingName(name) && typeof text === 'string' ? [[name, normalizeSetting(name, text)]] : []
    } catch (error) {
      if (error instanceof InvalidArgumentError) return []
      throw error
    }
  })
}

/**
 * Returns the settings among the flags that an etcd is running with. Values that are out of bounds are kept, so that
 * they can be compared and reported. Apply {@link filterSettings} before passing them to another etcd.
 */
export function pickEtcdSettings (values: Readonly<Record<string, unknown>>): Settings {
  const flags = Object.entries(values).filter((entry): entry is [EtcdSettingName, string] => {
    return isEtcdSettingName(entry[0]) && typeof entry[1] === 'string' && /^[\w.-]{1,32}$/.test(entry[1])
  })
  return Object.fromEntries([...flags, ...listValidSettings(Object.fromEntries(flags))])
}

/** Returns a value for each etcd setting, using etcd's default for those that are absent. */
export function completeEtcdSettings (settings: Settings): Settings {
  return Object.fromEntries(ETCD_SETTING_NAMES.map(name => [name, settings[name] ?? fallbackValue(name)]))
}

/** Returns the values that etcd uses, given its flags, for the settings that must match on all members. */
export function selectSettings (flags: ReadonlyMap<string, string>): Settings {
  return completeEtcdSettings(pickEtcdSettings(Object.fromEntries(flags)))
}

/**
 * Returns the settings that are in effect, given those stored in etcd.
 * @param isStandalone must come from local state. An attached server ignores a stored external URL, because its members
 *   can write to etcd but must not be able to redirect tokens that grant the CA keys.
 */
export function resolveSettings (stored: Readonly<Record<string, unknown>>, isStandalone: boolean): Settings {
  return isStandalone
    ? { ...STANDALONE_DEFAULTS, ...filterSettings(stored) }
    : filterSettings({ ...stored, 'external-url': undefined })
}

/** Returns the lifetime of member and API certificates, in milliseconds. */
export function certTtlMs (settings: Settings): number {
  return readValue(settings, 'cert-ttl')
}

/** Returns the extra names and addresses for the certificates of the members' client ports. */
export function listEtcdSans (settings: Settings): readonly string[] {
  return settings['etcd-san'] === undefined ? [] : readValue(settings, 'etcd-san')
}

/** Returns the port on which each member's etcd serves its metrics, or undefined if it has none. */
export function etcdMetricsPort (settings: Settings): number | undefined {
  const value = readValue(settings, METRICS_PORT_SETTING)
  return value === METRICS_PORT_OFF ? undefined : Number(value)
}

/** Returns the {@link CERTIFICATE_RESTRICTIONS} that a new member needs, or undefined if no operator has said. */
export function listRequiredAccessFlags (settings: Settings): readonly string[] | undefined {
  return settings['required-access-flags'] === undefined ? undefined : readValue(settings, 'required-access-flags')
}

/** Returns the time between scheduled backups, which is 0 if they are disabled, and the number to keep. */
export function backupPolicy (settings: Settings): { readonly intervalMs: number, readonly keep: number } {
  return { intervalMs: readValue(settings, 'backup-interval'), keep: readValue(settings, 'backup-keep') }
}

/** Returns the admission policy that the settings describe. */
export function toPolicy (settings: Settings): Policy {
  return {
    maxMembers: readValue(settings, 'max-members'),
    peerCidr: readValue(settings, 'peer-cidr'),
    startTimeoutMs: readValue(settings, 'start-timeout'),
    replaceAfterMs: readValue(settings, 'replace-after'),
    deadMemberTimeoutMs: readValue(settings, 'dead-member-timeout'),
    minVoters: readValue(settings, 'min-voters'),
    lockTtlMs: readValue(settings, 'lock-ttl'),
    stallTimeoutMs: readValue(settings, 'stall-timeout'),
    catchUpTimeoutMs: readValue(settings, 'catch-up-timeout'),
    turnTimeoutMs: readValue(settings, 'turn-timeout'),
    // These are not settings.
    maxQueueLength: DEFAULT_POLICY.maxQueueLength,
    queueTtlMs: DEFAULT_POLICY.queueTtlMs
  }
}

type Value<Name extends SettingName> = ReturnType<typeof DEFINITIONS[Name]['parse']>

function readValue<Name extends Exclude<SettingName, 'external-url'>> (settings: Settings, name: Name): Value<Name> {
  return DEFINITIONS[name].parse(settings[name] ?? fallbackValue(name) ?? '') as Value<Name>
}
