/** The flags of an etcd member that both the embedded default and the joiner start. */
import { isLoopback } from '../../lib/net.ts'

/** PEM files. */
export interface KeyFiles {
  readonly cert: string
  readonly key: string
}

/** Mutual TLS on both ports. */
export interface MemberTls {
  readonly ca: string
  readonly server: KeyFiles
  readonly peer: KeyFiles
}

export interface MemberSpec {
  readonly name: string
  readonly dataDir: string
  /** Where the other members reach it. */
  readonly peerUrl: string
  readonly clientUrl: string
  readonly tls: MemberTls | undefined
}

export function buildMemberArgs ({ name, dataDir, peerUrl, clientUrl, tls }: MemberSpec): string[] {
  return [
    `--name=${name}`,
    `--data-dir=${dataDir}`,
    `--listen-peer-urls=${listenUrl(peerUrl)}`,
    `--initial-advertise-peer-urls=${peerUrl}`,
    `--listen-client-urls=${clientListenUrls(clientUrl)}`,
    `--advertise-client-urls=${clientUrl}`,
    ...tls === undefined ? [] : [...tlsFlags('', tls.ca, tls.server), ...tlsFlags('peer-', tls.ca, tls.peer)]
  ]
}

/** @param port the prefix that etcd uses for the flags of the client port or the peer port */
function tlsFlags (port: '' | 'peer-', ca: string, { cert, key }: KeyFiles): string[] {
  return [
    `--${port}client-cert-auth`,
    `--${port}trusted-ca-file=${ca}`,
    `--${port}cert-file=${cert}`,
    `--${port}key-file=${key}`
  ]
}

/** Adds loopback, where programs on the member's own host expect it, such as kubeadm's kube-apiserver. */
function clientListenUrls (clientUrl: string): string {
  const url = listenUrl(clientUrl)
  const { protocol, hostname, port } = new URL(url)
  return hostname === '0.0.0.0' || isLoopback(hostname) ? url : `${url},${protocol}//127.0.0.1:${port}`
}

/** etcd listens on addresses only, not on names. */
function listenUrl (url: string): string {
  const { protocol, hostname, port } = new URL(url)
  return /^[\d.]+$|^\[/.test(hostname) ? url : `${protocol}//0.0.0.0:${port}`
}

/**
 * Reads flags as Go does: `-a`, `--a`, `--a=b` and `--a b`. The last one wins; a flag without a value is `true`.
 * @param environment its `ETCD_*` variables are flags too; those in `args` take precedence
 */
export function parseFlags (
  args: readonly string[],
  environment: ReadonlyMap<string, string> = new Map()
): ReadonlyMap<string, string> {
  const flags = new Map<string, string>()
  for (const [variable, value] of environment) {
    const [, name] = /^ETCD_(.+)/.exec(variable) ?? []
    if (name !== undefined) flags.set(name.toLowerCase().replaceAll('_', '-'), value)
  }
  for (let at = 0; at < args.length; at++) {
    const [, name, value] = /^--?([^=-][^=]*)(?:=(.*))?$/s.exec(args[at] ?? '') ?? []
    if (name === undefined) continue
    const next = args[at + 1]
    const isSeparate = value === undefined && next !== undefined && !next.startsWith('-')
    if (isSeparate) at++
    flags.set(name, value ?? (isSeparate ? next : 'true'))
  }
  return flags
}
