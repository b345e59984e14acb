/** Converts between an etcd member's settings and etcd's command-line flags. */
import { isLoopback } from '../lib/net.ts'
import type { KeyPairPaths } from '../pki/files.ts'

/** etcd flag values by flag name, without the leading dashes. */
export type EtcdFlags = ReadonlyMap<string, string>

/** Paths of the PEM files for mutual TLS on the client and peer ports. */
export interface MemberTls {
  readonly ca: string
  readonly server: KeyPairPaths
  readonly peer: KeyPairPaths
}

/** The inputs from which a member's default settings are derived. Both URLs are the advertised ones. */
interface EtcdMemberSpec {
  readonly name: string
  readonly dataDir: string
  readonly peerUrl: string
  readonly clientUrl: string
  /** If set, this host does not have the advertised addresses. */
  readonly isBehindNat?: boolean | undefined
  readonly tls: MemberTls | undefined
}

/** The TLS settings of one port. `ca`, `cert` and `key` are paths of PEM files. */
export interface PortTls {
  readonly clientCertAuth?: boolean | undefined
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: string | undefined
}

/** The settings that every member needs, whether it bootstraps a cluster or joins one. */
export interface MemberSettings {
  readonly name: string
  readonly etcdDataDir: string
  readonly peerUrl: string
  readonly listenPeerUrls: readonly string[]
  readonly listenClientUrls: readonly string[]
  readonly advertiseClientUrls: readonly string[]
  readonly clientTls: PortTls
  readonly peerTls: PortTls
}

/** Derives a member's listen URLs and per-port TLS settings. */
export function defaultMemberSettings (spec: EtcdMemberSpec): MemberSettings {
  const { name, dataDir, peerUrl, clientUrl, isBehindNat = false, tls } = spec
  return {
    name,
    etcdDataDir: dataDir,
    peerUrl,
    listenPeerUrls: [toListenUrl(peerUrl, isBehindNat)],
    listenClientUrls: withLoopback(toListenUrl(clientUrl, isBehindNat)),
    advertiseClientUrls: [clientUrl],
    clientTls: tls === undefined ? {} : { ...tls.server, ca: tls.ca, clientCertAuth: true },
    peerTls: tls === undefined ? {} : { ...tls.peer, ca: tls.ca, clientCertAuth: true }
  }
}

/** Returns the listen URL for an advertised one. A host that etcd cannot bind becomes the wildcard address. */
export function toListenUrl (url: string, isBehindNat: boolean): string {
  const { protocol, hostname, port } = new URL(url)
  const canBind = /^[\d.]+$|^\[/.test(hostname) && (!isBehindNat || isLoopback(hostname))
  return canBind ? url : `${protocol}//0.0.0.0:${port}`
}

/** Local clients, such as kubeadm's kube-apiserver, expect etcd on loopback. */
function withLoopback (listenUrl: string): string[] {
  const { protocol, hostname, port } = new URL(listenUrl)
  return hostname === '0.0.0.0' || isLoopback(hostname) ? [listenUrl] : [listenUrl, `${protocol}//127.0.0.1:${port}`]
}

type FlagValues = Readonly<Record<string, string | number | boolean | undefined>>

/** Returns the flags for a member's settings, followed by `additional`. Undefined values are omitted. */
export function buildMemberFlags (settings: MemberSettings, additional: FlagValues = {}): EtcdFlags {
  const values: FlagValues = {
    'name': settings.name,
    'data-dir': settings.etcdDataDir,
    'listen-peer-urls': settings.listenPeerUrls.join(','),
    'initial-advertise-peer-urls': settings.peerUrl,
    'listen-client-urls': settings.listenClientUrls.join(','),
    'advertise-client-urls': settings.advertiseClientUrls.join(','),
    ...buildTlsFlags('', settings.clientTls),
    ...buildTlsFlags('peer-', settings.peerTls),
    ...additional
  }
  return new Map(Object.entries(values).flatMap(([name, value]) => value === undefined ? [] : [[name, String(value)]]))
}

function buildTlsFlags (prefix: '' | 'peer-', { clientCertAuth, ca, cert, key }: PortTls): FlagValues {
  return {
    [`${prefix}client-cert-auth`]: clientCertAuth,
    [`${prefix}trusted-ca-file`]: ca,
    [`${prefix}cert-file`]: cert,
    [`${prefix}key-file`]: key
  }
}

/** Reports whether a Boolean flag is set to true. */
export function isFlagSet (flags: EtcdFlags, name: string): boolean {
  return isTrue(flags.get(name) ?? '')
}

/** Reports whether Go's flag package parses a value as true. */
export function isTrue (value: string): boolean {
  return /^(1|t|T|true|TRUE|True)$/.test(value)
}

/** Reports whether a command line seems to hold all of a member's flags, because it has even the peer URL. */
export function isWholeConfiguration (commandLine: EtcdFlags): boolean {
  return commandLine.has('initial-advertise-peer-urls')
}

/** Returns the files that etcd reads because of some flags. */
export function listFlagFiles (flags: EtcdFlags): Array<{ readonly flag: string, readonly path: string }> {
  return [...flags].flatMap(([flag, value]) => {
    if (flag === 'auth-token') return [...value.matchAll(/-key=([^,]+)/g)].map(([, path = '']) => ({ flag, path }))
    return flag.endsWith('-file') && value !== '' ? [{ flag, path: value }] : []
  })
}

/** Names some flags, for a message. */
export function nameFlags (names: readonly string[]): string {
  return names.map(name => `--${name}`).join(', ')
}

/** Formats flags as `--name=value` arguments. */
export function formatFlags (flags: EtcdFlags): string[] {
  return [...flags].map(([name, value]) => `--${name}=${value}`)
}

/** Returns the command-line arguments for a member with default settings. */
export function buildMemberArgs (spec: EtcdMemberSpec): string[] {
  return formatFlags(buildMemberFlags(defaultMemberSettings(spec)))
}

/**
 * Parses arguments in the syntax of Go's flag package: `-a`, `--a`, `--a=b` and `--a b`. The last occurrence of a flag
 * wins, except that --feature-gates accumulates. A flag without a value is `true`.
 * @param environment `ETCD_*` variables also set flags, but `args` take precedence
 */
export function parseFlags (args: readonly string[], environment: ReadonlyMap<string, string> = new Map()): EtcdFlags {
  return new Map([...parseEnvironment(environment), ...parseArgs(args)])
}

function parseEnvironment (environment: ReadonlyMap<string, string>): EtcdFlags {
  const flags = new Map<string, string>()
  for (const [variable, value] of environment) {
    const [, name] = /^ETCD_(.+)/.exec(variable) ?? []
    if (name !== undefined) flags.set(name.toLowerCase().replaceAll('_', '-'), value)
  }
  return flags
}

function parseArgs (args: readonly string[]): EtcdFlags {
  const flags = new Map<string, string>()
  for (const [index, arg] of args.entries()) {
    const [, name, inlineValue] = /^--?([^\d=-][^=]*)(?:=(.*))?$/s.exec(arg) ?? []
    if (name === undefined) continue
    const nextArg = args[index + 1]
    const isNextValue = nextArg !== undefined && !/^-(?!\d)/.test(nextArg) // A negative number is not a flag.
    const value = inlineValue ?? (isNextValue ? nextArg : 'true')
    flags.set(name, name === 'feature-gates' ? mergeFeatureGates(flags.get(name) ?? '', value) : value)
  }
  return flags
}

/** Merges two lists of `Gate=value` entries. The later value of a gate wins (`featureGate.Set`). */
function mergeFeatureGates (earlier: string, later: string): string {
  const entries = `${earlier},${later}`.split(',').filter(entry => entry !== '')
  return [...new Map(entries.map(entry => [entry.split('=')[0]?.trim(), entry])).values()].join(',')
}
