/**
 * What can be configured: one table for flags, environment variables and the --config file. commander reads flags and
 * LOCKKEEPER_* variables by it; src/cli/main.ts adds the file.
 */
import { homedir } from 'node:os'
import { join, resolve } from 'node:path'
import { Option } from 'commander'
import { DEFAULT_POLICY } from '../admission/rules/policy.ts'
import type { Policy } from '../admission/rules/policy.ts'
import { formatDuration } from '../lib/duration.ts'
import {
  addressRange, anyText, duration, etcdEndpoint, hostName, httpsUrl, rejectValue, listenAddress, listOf, oneOf, path,
  peerUrl, integer
} from './parse.ts'
import type { ListenAddress, OptionParser } from './parse.ts'

/** Where a server's data and its etcd are: what the commands that need a running server's etcd take too. */
export interface ClusterFlags {
  readonly dataDir: string
  readonly externalUrl?: string
  readonly etcdEndpoints?: readonly string[]
  readonly etcdCa?: string
  readonly etcdCert?: string
  readonly etcdKey?: string
  readonly etcdUsername?: string
  readonly etcdPasswordFile?: string
  readonly kubeconfig?: string
}

/** The options of the policy are read by {@link policyFromFlags}. */
export interface ServeFlags extends ClusterFlags {
  readonly listen: ListenAddress
  /** The options that it stands for are set already (src/cli/k0s.ts). */
  readonly k0s?: string
  readonly pkiDir?: string
  readonly tlsCert?: string
  readonly tlsKey?: string
  readonly san?: readonly string[]
  readonly trustProxy?: readonly string[]
  readonly hold: number
  readonly logLevel: string
  readonly logFormat?: string
  readonly etcdPeerCert?: string
  readonly etcdPeerKey?: string
}

export interface JoinFlags {
  readonly name?: string
  readonly peerUrl?: string
  /** Of this member. */
  readonly dataDir?: string
  readonly tokenFile?: string
  readonly timeout: number
  readonly certDir?: string
  readonly moveAside?: string
  readonly etcdEnvFile?: string
  readonly check?: true
  readonly json?: true
}

type Environment = Readonly<Record<string, string | undefined>>

const HOUR_MS = 3_600_000
const ATTACH = 'For an existing etcd cluster:'
const RARE = 'Rarely needed:'
export const K0S_DIR = '/var/lib/k0s'

export function configOption (): Option {
  return option('--config <file>',
    'YAML file with options, named without the dashes; flags and variables win', path)
}

/** @param env where HOME and XDG_STATE_HOME are looked up */
export function dataDirOption (env: Environment = process.env): Option {
  return option('--data-dir <dir>', 'directory for the embedded etcd, its PKI and the server\'s certificates', path,
    defaultDataDir(env))
}

export function clusterOptions (env: Environment = process.env): Option[] {
  return [
    dataDirOption(env),
    option('--external-url <url>',
      'URL at which joiners reach the server or its balancer (default: from --listen)', httpsUrl),
    ...grouped(ATTACH, [
      option('--etcd-endpoints <urls>', 'client URLs of an existing cluster, comma-separated', listOf(etcdEndpoint)),
      option('--etcd-ca <file>', 'CA of etcd\'s certificates', path),
      option('--etcd-cert <file>', 'client certificate for etcd', path),
      option('--etcd-key <file>', 'key of --etcd-cert', path),
      option('--etcd-username <name>', 'etcd user, if etcd has authentication enabled', anyText),
      option('--etcd-password-file <file>', 'file with that user\'s password', path),
      option('--kubeconfig <file>', 'keep tokens in this Kubernetes cluster, as `k0s token create` does ' +
      '(default: in etcd)', path)
    ])
  ]
}

export function serveOptions (): Option[] {
  const { maxMembers, peerCidr, startTimeoutMs, replaceAfterMs, ...rare } = policyOptions()
  return [
    option('--k0s [dir]', 'replace the join API of the k0s controller on this host; finds its etcd, CA and ' +
    `certificates in k0s\'s data directory (default: ${K0S_DIR}); see docs/k0s.md`,
    k0sDir),
    option('--listen <host:port>', 'address of the HTTPS API; :9443 listens on all addresses', listenAddress,
      '127.0.0.1:9443'),
    ...clusterOptions(),
    option('--pki-dir <dir>', 'directory with the CA files for joiners, as in k0s: ca.{crt,key}, sa.{key,pub}, ' +
    'etcd/ca.{crt,key}; the layouts of cfssl and cert-manager also work ' +
    '(default: created for an embedded etcd, none for an existing one)', path),
    option('--tls-cert <file>', 'certificate of the HTTPS API (default: issued automatically)', path),
    option('--tls-key <file>', 'key of --tls-cert', path),
    option('--san <names>', 'additional names and addresses for the automatic certificate', listOf(hostName)),
    option('--trust-proxy <addresses>',
      'addresses or ranges of proxies whose X-Forwarded-For is trusted (default: none)', listOf(addressRange)),
    option('--hold <duration>', 'how long to hold the request of a joiner that must wait (k0s gives up after 10s)',
      duration(0, 60_000), '8s'),
    maxMembers, peerCidr, startTimeoutMs, replaceAfterMs,
    option('--log-level <level>', 'debug, info, warn or error', oneOf('debug', 'info', 'warn', 'error'), 'info'),
    option('--log-format <format>', 'pretty or json (default: pretty on a terminal)', oneOf('pretty', 'json')),
    ...grouped(ATTACH, [
      option('--etcd-peer-cert <file>', 'certificate for etcd\'s peer ports (default: --etcd-cert)',
        path),
      option('--etcd-peer-key <file>', 'key of --etcd-peer-cert', path)
    ]),
    ...grouped(RARE, Object.values(rare))
  ]
}

/** What an operator can change of the policy. */
type Adjustable = Exclude<keyof Policy, 'maxQueueLength' | 'queueTtlMs'>

function policyOptions (): Readonly<Record<Adjustable, Option>> {
  const read = duration(1_000, 24 * HOUR_MS)
  const time = (flags: string, help: string, of: Exclude<Adjustable, 'peerCidr'>, parse = read): Option =>
    option(flags, help, parse, formatDuration(DEFAULT_POLICY[of]))
  return {
    maxMembers: option('--max-members <n>', 'let nobody in once the cluster has this many members', integer(1, 50),
      String(DEFAULT_POLICY.maxMembers)),
    peerCidr: option('--peer-cidr <ranges>', 'let in only joiners whose peer URL leads to these addresses or ranges',
      listOf(addressRange)).default(DEFAULT_POLICY.peerCidr, 'any'),
    startTimeoutMs: time('--start-timeout <duration>',
      'remove a joiner that is silent, or that the other members cannot reach, for this long',
      'startTimeoutMs'),
    replaceAfterMs: time('--replace-after <duration>',
      'replace a silent voter after this time by a joiner with its name and address that cannot prove to be the same ' +
      'node',
      'replaceAfterMs'),
    lockTtlMs: time('--lock-ttl <duration>',
      'how soon another server takes over from one that died', 'lockTtlMs', duration(3_000, 5 * 60_000)),
    stallTimeoutMs: time('--stall-timeout <duration>',
      'remove a learner that answers but makes no progress for this long', 'stallTimeoutMs'),
    catchUpTimeoutMs: time('--catch-up-timeout <duration>',
      'how long a learner may take to catch up if its progress cannot be read', 'catchUpTimeoutMs')
  }
}

export function policyFromFlags (flags: ServeFlags): Policy {
  const values = new Map<string, unknown>(Object.entries(flags))
  const chosen = Object.entries(policyOptions()).map(([field, option]) => [field, values.get(option.attributeName())])
  return { ...DEFAULT_POLICY, ...Object.fromEntries(chosen) as Pick<Policy, Adjustable> }
}

/** Which member of this host is meant. */
function memberOptions (): Option[] {
  return [
    option('--name <name>', 'name of the member (default: this host\'s name)', anyText),
    // LOCKKEEPER_DATA_DIR is the server's.
    option('--data-dir <dir>', 'directory for the member\'s data and certificates ' +
    '(default: members/NAME in the server\'s data directory)', path).env('LOCKKEEPER_JOIN_DATA_DIR')
  ]
}

export function joinOptions (): Option[] {
  return [
    ...memberOptions(),
    option('--peer-url <url>',
      'URL at which the other members reach it (default: this host\'s address, port 2380)', peerUrl),
    option('--token-file <file>', 'file with the join token', path),
    option('--timeout <duration>', 'how long to keep asking', duration(1_000, 7 * 24 * HOUR_MS), '30m'),
    option('--cert-dir <dir>', 'directory with the member\'s certificates: ca.crt, server.{crt,key}, ' +
    'peer.{crt,key}; the layouts of cfssl and cert-manager also work ' +
    '(default: issued automatically from the server\'s CA)', path),
    // Not --env-file: Node 20 takes that for its own wherever it stands.
    option('--etcd-env-file <file>', 'write etcd\'s settings to this file and exit, for a service manager ' +
    'that starts etcd itself (see deploy/systemd/)', path),
    option('--move-aside <member>', 'rename the data of this member (its ID is in the error message), ' +
    'and join as a new one', anyText),
    new Option('--check', 'find out whether this host can join, and change nothing'),
    new Option('--json', 'print each step as one line of JSON')
  ]
}

export function leaveOptions (): Option[] {
  return [...memberOptions(), removalTimeoutOption('1m')]
}

/** For removing a member. */
export function removalTimeoutOption (fallback: string): Option {
  return option('--timeout <duration>', 'how long to retry while the others cannot spare the member',
    duration(1_000, HOUR_MS), fallback)
}

/** `/var/lib/lockkeeper` for root, else under the user's state directory (XDG base directory specification). */
export function defaultDataDir (env: Environment, isRoot: boolean = process.getuid?.() === 0): string {
  if (isRoot) return '/var/lib/lockkeeper'
  const xdg = env['XDG_STATE_HOME'] ?? ''
  return join(xdg.startsWith('/') ? xdg : join(env['HOME'] ?? homedir(), '.local', 'state'), 'lockkeeper')
}

/** Where members without a --data-dir live, each in a folder of its name. */
export function membersDir (env: Environment): string {
  return join(resolve(env['LOCKKEEPER_DATA_DIR'] ?? defaultDataDir(env)), 'members')
}

/** @param fallback as one would write it */
function option<T> (flags: string, help: string, parse: OptionParser<T>, fallback?: string): Option {
  const made = new Option(flags, help)
  made.env(`LOCKKEEPER_${made.name().replaceAll('-', '_').toUpperCase()}`).argParser((text, before: unknown) => {
    if (text.trim() === '') return rejectValue('It must not be empty.')
    const value = parse(text)
    // A list may be given piece by piece.
    return Array.isArray(value) && Array.isArray(before) ? [...before as unknown[], ...value as unknown[]] : value
  })
  return fallback === undefined ? made : made.default(parse(fallback), fallback)
}

/** Under a heading of its own in the help. */
function grouped (heading: string, options: readonly Option[]): Option[] {
  return options.map(each => each.helpGroup(heading))
}

/** In a variable, or in the file, one may write `true` or `false`. Not undefined: commander makes that true. */
const k0sDir: OptionParser<string> = text => {
  if (/^(false|no|off|0)$/i.test(text)) return ''
  return path(/^(true|yes|on|1)$/i.test(text) ? K0S_DIR : text)
}
