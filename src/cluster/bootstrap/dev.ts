/**
 * The limits of `run --dev`. That command line bootstraps again whenever it finds the node empty, which is safe
 * only as long as no other host can reach the cluster.
 */
import { isIP } from 'node:net'
import { parseFlags } from '../../etcd/flags.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'

export interface DevFacts {
  /** The host of --listen. Undefined means all interfaces. */
  readonly listenHost: string | undefined
  /** The value of --peer-url. */
  readonly peerUrl: string | undefined
  /** The peer URL of the node's member, if it has one. */
  readonly memberPeerUrl: string | undefined
  readonly etcdFlags: readonly string[]
}

/** Describes the first address that other hosts could reach. Returns undefined if the node stays on loopback. */
export function findExposedAddress ({ listenHost, peerUrl, memberPeerUrl, etcdFlags }: DevFacts): string | undefined {
  if (!isLoopbackAddress(listenHost)) return `--listen is on ${listenHost ?? 'all interfaces'}`
  if (peerUrl !== undefined && !isLoopbackUrl(peerUrl)) return `--peer-url is ${peerUrl}`
  if (memberPeerUrl !== undefined && !isLoopbackUrl(memberPeerUrl)) return `this node's member is at ${memberPeerUrl}`
  for (const [name, urls] of parseFlags(etcdFlags)) {
    const isExposed = /^listen-.*urls$/.test(name) && !urls.split(',').every(isLoopbackUrl)
    if (isExposed) return `etcd's --${name} is ${urls}`
  }
  return undefined
}

function isLoopbackUrl (url: string): boolean {
  return /^unixs?:/.test(url) || (URL.canParse(url) && isLoopbackAddress(urlHost(url)))
}

/** Not even `localhost` counts: a member whose peer URL has a name listens on all interfaces. */
function isLoopbackAddress (host = ''): boolean {
  return isIP(host) !== 0 && isLoopback(host)
}
