/**
 * Option definitions. Each one covers a flag, a LOCKKEEPER_* environment variable and a key in the --config file.
 * commander handles the first two, and src/cli/config-file.ts the third. Their groups in the help are in
 * option-groups.ts.
 */
import { homedir } from 'node:os'
import { join, resolve } from 'node:path'
import { Option } from 'commander'
import {
  addressRange, anyText, duration, etcdEndpoint, hostName, integer, listenAddress, listOf, oneOf, parseBoolean, path,
  pathOrStdin, peerName, peerUrl, rejectValue
} from './parse.ts'
import type { ListenAddress, OptionParser, PeerName } from './parse.ts'
import { fallbackValue, normalizeSetting } from './settings.ts'
import type { LockkeeperSettingName, Settings } from './settings.ts'

/** Flags that locate a server's state and its etcd cluster, shared by `serve` and the operator commands. */
export interface ClusterFlags {
  readonly dataDir: string
  readonly externalUrl?: string | undefined
  readonly etcdEndpoints?: readonly string[]
  readonly etcdCa?: string
  readonly etcdCert?: string
  readonly etcdKey?: string
  readonly etcdUsername?: string
  readonly etcdPasswordFile?: string
  readonly kubeconfig?: string
}

/** Flags of `lockkeeper serve`. Use {@link settingsFromFlags} to read those that are cluster settings. */
export interface ServeFlags extends ClusterFlags {
  readonly listen: ListenAddress
  /** The k0s data directory. src/cli/k0s.ts has already applied the options that it implies. */
  readonly k0s?: string
  readonly pkiDir?: string
  readonly tlsCert?: string
  readonly tlsKey?: string
  readonly san?: readonly string[]
  readonly trustProxy?: readonly string[]
  /** In milliseconds. */
  readonly hold: number
  readonly logLevel: string
  readonly logFormat?: string
  readonly etcdPeerCert?: string
  readonly etcdPeerKey?: string
  readonly memberDir?: string
}

/** Flags of a node that runs its own member. */
export interface NodeFlags extends ServeFlags, Pick<JoinFlags, 'name' | 'peerUrl'> {
  readonly etcdFlags: readonly string[]
}

/** Flags of the hosts that elect the founder of their cluster. */
export interface GroupFlags {
  readonly bootstrapExpect?: number
  readonly peers?: readonly PeerName[]
}

/** Flags of `lockkeeper init`, besides the cluster settings. */
export type InitFlags = Pick<GroupFlags, 'peers'> &
  Pick<NodeFlags, 'dataDir' | 'listen' | 'name' | 'peerUrl' | 'pkiDir' | 'externalUrl' | 'etcdFlags'>

/** Flags of `lockkeeper run`. */
export interface RunFlags extends NodeFlags, GroupFlags, Pick<JoinFlags, 'tokenFile' | 'moveAside'> {
  readonly dev?: true
}

/** Flags of `lockkeeper join`. */
export interface JoinFlags {
  readonly name?: string
  readonly peerUrl?: string
  /** The member's data directory, not the server's. */
  readonly dataDir?: string
  readonly tokenFile?: string
  /** In milliseconds. */
  readonly timeout: number
  readonly certDir?: string
  readonly moveAside?: string
  readonly etcdBinary?: string
  /** The etcd flags from the --config file. */
  readonly etcdFlags?: readonly string[]
  readonly etcdEnvFile?: string
  readonly check?: true
  readonly json?: true
}

/** The default of --listen with `run --dev`. */
export const DEV_LISTEN = '127.0.0.1:9443'
const NODE_LISTEN = ':9443'

const HOUR_MS = 3_600_000
const MAX_BOOTSTRAP_EXPECT = 9
const MAX_PEER_NAMES = 32
const SETTINGS_HEADING = 'Cluster settings (overrides for this server; see also `lockkeeper settings`):'

/** Returns the --config option. */
export function configOption (): Option {
  return option('--config <file>',
    'YAML file of options, keyed by flag name; flags and environment variables take precedence', path)
}

/** Returns the server's --data-dir option. */
export function dataDirOption (): Option {
  return option('--data-dir <dir>', 'directory for the server\'s state and certificates', path,
    defaultDataDir(process.env))
}

/** Returns the options for {@link ClusterFlags}. */
export function clusterOptions (): Option[] {
  return [
    dataDirOption(),
    settingOptions()['external-url'],
    option('--etcd-endpoints <urls>', 'comma-separated list of etcd client URLs or unixs:// sockets', listOf(etcdEndpoint)),
    option('--etcd-ca <file>', 'CA certificate used to verify etcd', path),
    option('--etcd-cert <file>', 'client certificate for etcd', path),
    option('--etcd-key <file>', 'private key for --etcd-cert', path),
    option('--etcd-username <name>', 'username for etcd authentication', anyText),
    option('--etcd-password-file <file>', 'file containing the password for --etcd-username', path),
    option('--kubeconfig <file>',
      'store tokens in this Kubernetes cluster, like `k0s token create` (default: store them in etcd)', path)
  ]
}

/** Returns the options of `lockkeeper serve`. */
export function serveOptions (): Option[] {
  const { 'external-url': externalUrl, ...settings } = settingOptions()
  return [
    option('--k0s [dir]', 'replace the join API of the local k0s controller, using its etcd and the certificates ' +
    'in its data directory (default: detected); see docs/k0s.md', parseK0sDir),
    option('--listen <host:port>', 'listen address of the HTTPS API; use :9443 for all interfaces', listenAddress,
      process.env['LOCKKEEPER_DEFAULT_LISTEN'] ?? '127.0.0.1:9443'),
    ...clusterOptions().filter(option => option.name() !== externalUrl.name()),
    option('--pki-dir <dir>', 'directory containing the CA files for joiners, in k0s layout (ca.{crt,key}, ' +
    'sa.{key,pub}, etcd/ca.{crt,key}) or in cfssl or cert-manager layout ' +
    '(default: the local member\'s CAs)', path),
    option('--tls-cert <file>', 'certificate for the HTTPS API (default: issued automatically)', path),
    option('--tls-key <file>', 'private key for --tls-cert', path),
    option('--san <names>', 'extra host names and IP addresses for the automatically issued certificate',
      listOf(hostName)),
    option('--trust-proxy <addresses>',
      'IP addresses or CIDR ranges of proxies trusted to set X-Forwarded-For (default: none)', listOf(addressRange)),
    option('--hold <duration>', 'maximum time to hold a waiting joiner\'s request open; k0s times out after 10s',
      duration(0, 60_000), '8s'),
    option('--log-level <level>', 'log level: debug, info, warn or error', oneOf('debug', 'info', 'warn', 'error'),
      'info'),
    option('--log-format <format>', 'log format: pretty or json (default: pretty on a terminal, otherwise json)',
      oneOf('pretty', 'json')),
    option('--etcd-peer-cert <file>', 'client certificate for etcd peer ports (default: --etcd-cert)', path),
    option('--etcd-peer-key <file>', 'private key for --etcd-peer-cert', path),
    option('--member-dir <dir>', 'serve the member in this directory (default: detected)', path),
    ...helpGroup(SETTINGS_HEADING, [externalUrl, ...Object.values(settings)])
  ]
}

/** Returns the options for Lockkeeper's cluster settings. Their values are text, and are set only if given. */
export function settingOptions (): Readonly<Record<LockkeeperSettingName, Option>> {
  return {
    'external-url': settingOption('external-url', '<url>',
      'URL of a load balancer or DNS name to advertise to joiners (default: the address of each server)'),
    'cert-ttl': settingOption('cert-ttl', '<duration>', 'lifetime of member and API certificates'),
    'max-members': settingOption('max-members', '<n>', 'maximum number of members in the cluster'),
    'peer-cidr': settingOption('peer-cidr', '<ranges>',
      'admit only joiners whose peer URL resolves to these IP addresses or CIDR ranges'),
    'start-timeout': settingOption('start-timeout', '<duration>',
      'evict a joiner that is down, or unreachable from the other members, for this long'),
    'replace-after': settingOption('replace-after', '<duration>',
      'time a voter must be unreachable before a joiner with the same name and address can replace it without ' +
      'proof that it owns the voter or runs on its host'),
    'dead-member-timeout': settingOption('dead-member-timeout', '<duration>',
      'remove a voter that is unreachable from both the server and the leader for this long; allow time for a reboot'),
    'min-voters': settingOption('min-voters', '<n>',
      'number of voters that --dead-member-timeout keeps, unless a joiner is waiting to take the place'),
    'lock-ttl': settingOption('lock-ttl', '<duration>',
      'TTL of the join lock; if a server fails during a join, another takes over after this long'),
    'stall-timeout': settingOption('stall-timeout', '<duration>',
      'evict a learner that is reachable but makes no progress for this long'),
    'catch-up-timeout': settingOption('catch-up-timeout', '<duration>',
      'maximum time for a learner to catch up if its progress cannot be measured')
  }
}

function settingOption (name: LockkeeperSettingName, placeholder: string, help: string): Option {
  const fallback = fallbackValue(name)
  const description = fallback === undefined ? help : `${help} (default: ${fallback})`
  const parse: OptionParser<unknown> = text => normalizeSetting(name, text)
  // A list accumulates if the option is repeated.
  return option(`--${name} ${placeholder}`, description, name === 'peer-cidr' ? text => [parse(text)] : parse)
}

/** Returns the cluster settings that a command's parsed flags specify. */
export function settingsFromFlags (flags: object): Settings {
  const values = new Map<string, unknown>(Object.entries(flags))
  return Object.fromEntries(Object.entries(settingOptions()).flatMap(([name, option]) => {
    const value = values.get(option.attributeName()) as string | string[] | undefined
    return value === undefined ? [] : [[name, [value].flat().join(',')]]
  }))
}

/** Returns the options that select a local member. */
export function memberOptions (): Option[] {
  return [
    option('--name <name>', 'member name (default: the host name)', anyText),
    // LOCKKEEPER_DATA_DIR already sets the server's data directory.
    option('--data-dir <dir>', 'directory for the member\'s data and certificates ' +
    '(default: members/NAME in the server\'s data directory)', path).env('LOCKKEEPER_JOIN_DATA_DIR')
  ]
}

/** Returns the options of `lockkeeper join`. */
export function joinOptions (): Option[] {
  return [
    ...memberOptions(),
    option('--peer-url <url>',
      'peer URL to advertise to the other members (default: this host\'s address, port 2380 if available)', peerUrl),
    option('--token-file <file>', 'file containing the join token; - reads stdin or prompts', pathOrStdin),
    option('--timeout <duration>', 'maximum time to wait for admission', duration(1_000, 7 * 24 * HOUR_MS), '30m'),
    option('--cert-dir <dir>', 'directory containing the member\'s certificates (ca.crt, server.{crt,key}, ' +
    'peer.{crt,key}); cfssl and cert-manager layouts are also supported ' +
    '(default: issued automatically by the server\'s CA)', path),
    option('--etcd-binary <file>', 'etcd binary to run (default: the first suitable one on the PATH)', path),
    // This cannot be named --env-file, which Node 20 intercepts anywhere on the command line.
    option('--etcd-env-file <file>', 'write the etcd configuration to this environment file and exit, so that ' +
    'a service manager can start etcd (see deploy/systemd/)', path),
    option('--move-aside <member>', 'move the data of the member with this ID aside, and join as a new member; ' +
    'the error message that suggests this flag gives the ID', anyText),
    new Option('--check', 'check whether this host can join, without making changes'),
    new Option('--json', 'print progress events as JSON, one per line')
  ]
}

/** Returns the options for {@link GroupFlags}. */
export function groupOptions (): Readonly<Record<keyof GroupFlags, Option>> {
  const parsePeers: OptionParser<readonly PeerName[]> = text => {
    const names = listOf(peerName)(text)
    return names.length <= MAX_PEER_NAMES ? names : rejectValue(`Expected at most ${MAX_PEER_NAMES} names.`)
  }
  return {
    bootstrapExpect: option('--bootstrap-expect <n>', 'join the cluster, or create it once this many empty hosts ' +
    'agree; requires the --pki-dir and the token from `lockkeeper token pre-shared`', integer(1, MAX_BOOTSTRAP_EXPECT)),
    peers: option('--peers <names>', 'names or addresses of the other hosts, as HOST or HOST:PORT, if the ' +
    'pre-shared URL is a load balancer (default: every address of that URL\'s name)', parsePeers)
  }
}

/** Returns the options of `lockkeeper init`. `run` has them all, so one environment or config file serves both. */
export function initOptions (): Option[] {
  return [
    dataDirOption(),
    option('--listen <host:port>', 'address on which `run` will serve the HTTPS API', listenAddress, NODE_LISTEN),
    option('--name <name>', 'name of the first member (default: the host name, or "lockkeeper" on loopback)', anyText),
    option('--peer-url <url>', 'peer URL of the first member (default: the address of --listen, or of this host)',
      peerUrl),
    option('--pki-dir <dir>', 'directory with existing CAs, and with any tokens from `lockkeeper token pre-shared` ' +
    '(default: generate the CAs)', path),
    groupOptions().peers,
    ...helpGroup('Cluster settings (stored in etcd; see also `lockkeeper settings`):', Object.values(settingOptions()))
  ]
}

/** Returns the options of `lockkeeper run`: those of `serve` and `join` that apply to a standalone node. */
export function runOptions (): Option[] {
  const attachedOnly = /^(k0s|etcd-.*|kubeconfig|member-dir|listen)$/
  return [
    new Option('--dev', `for development: stay on loopback (${DEV_LISTEN}), and create a cluster if there is none`),
    ...joinOptions().filter(option => ['name', 'peer-url', 'token-file', 'move-aside'].includes(option.name())),
    ...Object.values(groupOptions()),
    option('--listen <host:port>', 'listen address of the HTTPS API', listenAddress, NODE_LISTEN),
    ...serveOptions().filter(option => !attachedOnly.test(option.name()))
  ]
}

/** Returns the --timeout option of the commands that remove a member. */
export function removalTimeoutOption (): Option {
  return option('--timeout <duration>', 'maximum time to wait until the member can be removed safely',
    duration(1_000, HOUR_MS), '1m')
}

/** Returns the --timeout option of `lockkeeper maintenance`. In a parallel run, the last host waits for all others. */
export function maintenanceTimeoutOption (awaited: string): Option {
  return option('--timeout <duration>', `maximum time to wait for ${awaited}`, duration(1_000, 24 * HOUR_MS), '30m')
}

/** Returns the --timeout option of `lockkeeper defrag`. */
export function defragTimeoutOption (): Option {
  return option('--timeout <duration>', 'maximum time for each step, such as defragmenting one member',
    duration(2_000, HOUR_MS), '2m')
}

/** Returns `/var/lib/lockkeeper` for root, and a subdirectory of the XDG state directory for other users. */
export function defaultDataDir (env: NodeJS.ProcessEnv, isRoot = process.getuid?.() === 0): string {
  if (isRoot) return '/var/lib/lockkeeper'
  const stateHome = env['XDG_STATE_HOME'] ?? ''
  return join(stateHome.startsWith('/') ? stateHome : join(env['HOME'] ?? homedir(), '.local', 'state'), 'lockkeeper')
}

/** Returns the parent directory for members that have no --data-dir. Each subdirectory is named after its member. */
export function membersDir (env: NodeJS.ProcessEnv): string {
  return join(resolve(env['LOCKKEEPER_DATA_DIR'] ?? defaultDataDir(env)), 'members')
}

/** Returns the environment variable that corresponds to an option's flag. */
export function variableName (definition: Option): string {
  return `LOCKKEEPER_${definition.name().replaceAll('-', '_').toUpperCase()}`
}

/**
 * Defines an option and its environment variable.
 * @param defaultText the default value, in command-line syntax
 */
function option<T> (flags: string, help: string, parse: OptionParser<T>, defaultText?: string): Option {
  const definition = new Option(flags, help)
  definition.env(variableName(definition))
  definition.argParser((text, previous: unknown) => {
    if (text.trim() === '') return rejectValue('Expected a non-empty value.')
    const value = parse(text)
    // Repeating a list option appends to the list.
    return Array.isArray(value) && Array.isArray(previous) ? [...previous as unknown[], ...value as unknown[]] : value
  })
  return defaultText === undefined ? definition : definition.default(parse(defaultText), defaultText)
}

function helpGroup (heading: string, options: readonly Option[]): Option[] {
  return options.map(option => option.helpGroup(heading))
}

/**
 * Parses --k0s, which also accepts a boolean for use in the environment and the config file. False becomes an empty
 * string, because commander would turn undefined into true.
 */
function parseK0sDir (text: string): string | true {
  const isOn = parseBoolean(text)
  if (isOn === undefined) return path(text)
  return isOn || ''
}
