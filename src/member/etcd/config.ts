/**
 * The typed configuration of a member's etcd. The user's extra flags are parsed once and merged into it. Phases read
 * its fields, and it is rendered as flags only to be validated or passed to etcd.
 */
import type { Settings } from '../../config/settings.ts'
import { asksForCertificate, completeAccessFlags, hasWildcard, parseListenUrls } from '../../etcd/access-flags.ts'
import type { Port } from '../../etcd/access-flags.ts'
import { buildMemberFlags, defaultMemberSettings, formatFlags, isFlagSet, parseFlags } from '../../etcd/flags.ts'
import type { EtcdFlags, MemberSettings, MemberTls, PortTls } from '../../etcd/flags.ts'
import { isLoopback, listHosts, replaceHost, urlHost } from '../../lib/net.ts'
import { MemberUsageError } from '../errors.ts'
import type { MemberDir } from '../state/directory.ts'
import { isActive } from '../state/member-file.ts'
import type { MemberFile } from '../state/member-file.ts'

/** The etcd flags that the user passed after `--`. They take precedence over the joiner's settings. */
export interface ExtraFlags {
  /** The original arguments. They reach etcd verbatim, because only etcd knows which of its flags take a value. */
  readonly args: readonly string[]
  readonly values: EtcdFlags
}

/** A member's configuration. The URLs and TLS file paths include any overrides from `extraFlags`. */
export interface MemberConfig extends MemberSettings {
  /** The client URLs that serve HTTP, including /metrics. */
  readonly listenClientHttpUrls: readonly string[]
  /** The URLs that the cluster's metrics port adds. `extraFlags` may have others instead. */
  readonly listenMetricsUrls?: readonly string[] | undefined
  readonly peerAutoTls: boolean
  /** One `name=peerUrl` entry per member. Undefined if a WAL exists, since etcd then ignores the flag. */
  readonly initialCluster: readonly string[] | undefined
  /** The flags that come from the cluster settings or were inherited from another member. */
  readonly sharedFlags: Settings
  readonly extraFlags: ExtraFlags
}

type FlagRule = readonly [name: RegExp, explanation: string]

/** Settings that defeat the joiner's configuration, even if they come from the environment. */
const UNSAFE_FLAGS: readonly FlagRule[] = [
  [/^(force-new-cluster|discovery.*)$/, 'it would bootstrap a second cluster'],
  [/^config-file$/, 'etcd would ignore all other flags, and could bootstrap a second cluster'],
  [/^wal-dir$/, 'the joiner requires the WAL to be in the data directory']
]
const FORBIDDEN_FLAGS: readonly FlagRule[] = [
  ...UNSAFE_FLAGS,
  [/^(name|data-dir)$/, 'it is a lockkeeper option. Put it before the --'],
  [/^initial-(cluster|advertise-peer-urls)/, 'the joiner sets it from the server\'s response'],
  [/^log-outputs?$/, 'the joiner reads etcd\'s log and forwards it to stderr']
]
/** These levels suppress the warning "the member has been permanently removed". */
const FORBIDDEN_LOG_LEVELS = ['error', 'dpanic', 'panic', 'fatal']

/**
 * Parses the user's extra etcd flags. Unknown flags are left for etcd to validate.
 * @throws MemberUsageError if a flag is unsafe or is managed by the joiner
 */
export function parseExtraFlags (givenArgs: readonly string[]): ExtraFlags {
  // A remedy says to append `-- --flag`, and the command may already have had that separator.
  const args = givenArgs.filter(arg => arg !== '--')
  const values = parseFlags(args)
  for (const [name, value] of values) {
    if (name === 'log-level' && FORBIDDEN_LOG_LEVELS.includes(value)) {
      throw new MemberUsageError('EtcdFlagForbidden',
        `cannot pass --log-level=${value} to etcd: the joiner relies on the warnings in etcd's log`)
    }
    const [, explanation] = FORBIDDEN_FLAGS.find(([pattern]) => pattern.test(name)) ?? []
    if (explanation !== undefined) {
      throw new MemberUsageError('EtcdFlagForbidden', `cannot pass --${name} to etcd: ${explanation}`)
    }
  }
  return { args, values }
}

/** Describes an ETCD_* variable that would defeat the joiner's configuration. Returns undefined if there is none. */
export function findUnsafeVariable (environment: Readonly<Record<string, string | undefined>>): string | undefined {
  for (const [variable, value = ''] of Object.entries(environment)) {
    if (value === '' || (variable === 'ETCD_FORCE_NEW_CLUSTER' && /^(0|f|false)$/i.test(value))) continue
    const [name = ''] = parseFlags([], new Map([[variable, value]])).keys()
    const [, explanation] = UNSAFE_FLAGS.find(([pattern]) => pattern.test(name)) ?? []
    if (explanation !== undefined) return `${variable} is set (${explanation})`
  }
  return undefined
}

/** Rejects unsafe ETCD_* variables. Unless the joiner starts etcd itself, it cannot unset them. */
export function checkServiceEnvironment (): void {
  const problem = findUnsafeVariable(process.env)
  if (problem === undefined) return
  throw new MemberUsageError('EtcdFlagForbidden', `refusing to configure etcd: ${problem}`,
    { hint: 'Unset the variable' })
}

/** Builds a member's configuration from its state, its certificates and the user's extra flags. */
export function buildMemberConfig (
  { memberDir, extraFlags }: { readonly memberDir: MemberDir, readonly extraFlags: ExtraFlags },
  member: MemberFile,
  tls: MemberTls | undefined,
  { sharedFlags = {}, initialCluster }: Partial<Pick<MemberConfig, 'sharedFlags' | 'initialCluster'>> = {}
): MemberConfig {
  const defaults = defaultMemberSettings({ ...member, name: member.node, dataDir: memberDir.findEtcdDir(), tls })
  const overrides = extraFlags.values
  const getUrls = (flag: string): string[] | undefined => overrides.get(flag)?.split(',')
  const customListenUrls = getUrls('listen-client-urls')
  const listenClientUrls = customListenUrls ?? defaults.listenClientUrls
  const peerAutoTls = isFlagSet(overrides, 'peer-auto-tls')
  const config = {
    ...defaults,
    listenPeerUrls: getUrls('listen-peer-urls') ?? defaults.listenPeerUrls,
    listenClientUrls,
    listenClientHttpUrls: getUrls('listen-client-http-urls') ?? listenClientUrls,
    advertiseClientUrls: getUrls('advertise-client-urls') ??
      (customListenUrls && toAdvertisedUrls(customListenUrls, member.peerUrl)) ??
      defaults.advertiseClientUrls,
    clientTls: overrideTlsFiles(defaults.clientTls, overrides, ''),
    // etcd ignores --peer-auto-tls if it also has a certificate.
    peerTls: overrideTlsFiles(peerAutoTls ? {} : defaults.peerTls, overrides, 'peer-'),
    peerAutoTls,
    initialCluster,
    sharedFlags,
    extraFlags
  }
  // An adopted member is joined before it is active.
  return isActive(member) || member.phase === 'joined' ? keepPreviousListeners(config, member) : config
}

/** Returns the default listen URLs of a port, unless it asks for a certificate or the operator has chosen others. */
function findUnprotectedDefault (config: MemberConfig, port: Port): readonly string[] {
  const isExplicit = config.extraFlags.values.has(`listen-${port}-urls`)
  if (isExplicit || asksForCertificate(completeAccessFlags(renderFlags(config)), port)) return []
  return port === 'peer' ? config.listenPeerUrls : config.listenClientUrls
}

/**
 * Keeps the ports that ask for no certificate on the specific addresses of the last start. A restart has no preflight,
 * and may lack the flags with which the join avoided a public network.
 */
function keepPreviousListeners (config: MemberConfig, { runningFlags = {} }: MemberFile): MemberConfig {
  const readPrevious = (name: string): string[] => {
    const urls = runningFlags[name] ?? ''
    return hasWildcard(urls) ? [] : parseListenUrls(urls)
  }
  const peerUrls = readPrevious('listen-peer-urls')
  const keepsPeerUrls = peerUrls.length > 0 && findUnprotectedDefault(config, 'peer').some(hasWildcard)
  const listenPeerUrls = keepsPeerUrls ? peerUrls : config.listenPeerUrls

  const clientUrls = readPrevious('listen-client-urls')
  const defaultUrls = findUnprotectedDefault(config, 'client')
  const addsAddress = listHosts(defaultUrls).some(host => !isLoopback(host) && !listHosts(clientUrls).includes(host))
  if (clientUrls.length === 0 || !addsAddress) return { ...config, listenPeerUrls }
  const { values } = config.extraFlags
  const keepsAdvertisedUrls = defaultUrls.some(hasWildcard) || values.has('advertise-client-urls')
  return {
    ...config,
    listenPeerUrls,
    listenClientUrls: clientUrls,
    listenClientHttpUrls: values.has('listen-client-http-urls') ? config.listenClientHttpUrls : clientUrls,
    advertiseClientUrls: keepsAdvertisedUrls ? config.advertiseClientUrls : toAdvertisedUrls(clientUrls, config.peerUrl)
  }
}

/** Describes the ports that are on all interfaces by default although they ask for no certificate, with the remedy. */
export function describeOpenWildcards (config: MemberConfig): string | undefined {
  const flags = (['client', 'peer'] as const).flatMap(port => {
    return findUnprotectedDefault(config, port).filter(hasWildcard).map(url => formatListenFlag(port, url))
  })
  if (flags.length === 0) return undefined
  // Otherwise the member would advertise its listen address, which its certificate may lack.
  flags.push(`--advertise-client-urls=${config.advertiseClientUrls.join(',')}`)
  return 'with these flags, etcd listens on all interfaces, and does not ask every caller for a certificate. ' +
    `Put this host's IP address on a trusted network in place of ADDRESS, and append: -- ${flags.join(' ')}`
}

/**
 * Checks that a member with data would open no port without a certificate on all interfaces by default.
 * @param operation completes "cannot", as in "adopt m2"
 * @throws MemberUsageError with the listen URLs to pass
 */
export function rejectOpenWildcards (config: MemberConfig, operation: string): void {
  const exposure = describeOpenWildcards(config)
  if (exposure !== undefined) throw new MemberUsageError('AccessFlagsDiffer', `cannot ${operation}: ${exposure}`)
}

/** Formats the flag that puts a listener on a placeholder address and on loopback. */
export function formatListenFlag (port: Port, url: string): string {
  return `--listen-${port}-urls=${replaceHost(url, 'ADDRESS')},${replaceHost(url, '127.0.0.1')}`
}

/** Omits loopback if there are other URLs, because it would lead each client to its own host. */
function toAdvertisedUrls (listenUrls: readonly string[], peerUrl: string): string[] {
  const urls = listenUrls.map(url => replaceWildcardHost(url, new URL(peerUrl).hostname))
  const remoteUrls = urls.filter(url => !URL.canParse(url) || !isLoopback(urlHost(url)))
  return remoteUrls.length > 0 ? remoteUrls : urls
}

function replaceWildcardHost (url: string, host: string): string {
  return url.replace(/\/\/(0\.0\.0\.0|\[::\]):/, `//${host}:`)
}

/** Converts listen URLs to those at which this host can reach them, loopback first. Omits Unix sockets. */
export function toLocalUrls (listenUrls: readonly string[]): string[] {
  const urls = listenUrls.filter(url => /^https?:/.test(url) && URL.canParse(url))
    .map(url => replaceWildcardHost(url, '127.0.0.1'))
  return [...urls.filter(url => isLoopback(urlHost(url))), ...urls.filter(url => !isLoopback(urlHost(url)))]
}

function overrideTlsFiles (defaults: PortTls, overrides: EtcdFlags, prefix: '' | 'peer-'): PortTls {
  function choosePath (flag: string, defaultPath: string | undefined): string | undefined {
    const path = overrides.get(prefix + flag) ?? defaultPath
    // An empty value turns the default off.
    return path === '' ? undefined : path
  }
  return {
    clientCertAuth: defaults.clientCertAuth,
    ca: choosePath('trusted-ca-file', defaults.ca),
    cert: choosePath('cert-file', defaults.cert),
    key: choosePath('key-file', defaults.key)
  }
}

/** Returns the files with which a member connects to a port. etcd has separate flags for a client key pair. */
export function selectOutgoingTls (flags: EtcdFlags, port: Port): PortTls {
  function getPath (name: string): string | undefined {
    const path = flags.get(port === 'peer' ? `peer-${name}` : name)
    return path === '' ? undefined : path
  }
  const pair = getPath('client-cert-file') === undefined ? '' : 'client-'
  return { ca: getPath('trusted-ca-file'), cert: getPath(`${pair}cert-file`), key: getPath(`${pair}key-file`) }
}

/** Returns the files with which a member connects to its peers. */
export function toPeerClientTls (config: MemberConfig): PortTls {
  return selectOutgoingTls(renderFlags(config), 'peer')
}

/** Renders etcd's command line. The extra flags come last, because etcd uses the last occurrence of a flag. */
export function renderArgs (config: MemberConfig): string[] {
  return [...formatFlags(buildManagedFlags(config)), ...omitEmptyNameLists(config.extraFlags)]
}

/**
 * Omits a list of allowed names that the operator has emptied. On its command line, etcd would read that as one empty
 * name, and reject every certificate (`StringsValue.Set`).
 */
function omitEmptyNameLists ({ args, values }: ExtraFlags): string[] {
  function isEmptied (arg = ''): boolean {
    const [, name = ''] = /^--?((?:client|peer)-cert-allowed-\w+)(=|$)/.exec(arg) ?? []
    return values.get(name) === ''
  }
  return args.filter((arg, index) => {
    const previous = args[index - 1] ?? ''
    const isSeparateValue = isEmptied(previous) && !previous.includes('=')
    return !isEmptied(arg) && !isSeparateValue
  })
}

/** Returns the effective value of every flag that {@link renderArgs} sets. */
export function renderFlags (config: MemberConfig): EtcdFlags {
  return new Map([...buildManagedFlags(config), ...config.extraFlags.values])
}

function buildManagedFlags (config: MemberConfig): EtcdFlags {
  return buildMemberFlags(config, {
    // Set even if a WAL exists. Otherwise etcd would bootstrap a second cluster if it found its data directory empty.
    'initial-cluster-state': 'existing',
    'initial-cluster': config.initialCluster?.join(','),
    'listen-metrics-urls': config.listenMetricsUrls?.join(','),
    ...config.sharedFlags
  })
}
