/** etcd's own metrics port, which a cluster setting opens. It serves `/metrics` and `/health` over plain HTTP. */
import { METRICS_PORT_OFF, METRICS_PORT_SETTING } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { parseListenUrls } from '../../etcd/access-flags.ts'
import { findBindError, formatUrl, isWildcard, listenHost, listHosts, urlHost, urlPort } from '../../lib/net.ts'
import type { ExtraFlags, MemberConfig } from './config.ts'

export const METRICS_FLAG = 'listen-metrics-urls'

/** Returns the URLs of a metrics port. It is on the addresses of the client port, and so on no other network. */
export function listMetricsUrls ({ listenClientUrls }: MemberConfig, port: number): string[] {
  const hosts = listHosts(parseListenUrls(listenClientUrls.join(',')))
  // The client URLs may differ in their ports, but one port cannot be bound twice. In Go, either wildcard covers all
  // addresses of both families, and `localhost` is bound on IPv4.
  const wildcard = hosts.find(isWildcard)
  const addresses = wildcard === undefined ? hosts.map(host => host === 'localhost' ? '127.0.0.1' : host) : [wildcard]
  return [...new Set(addresses)].map(address => formatUrl('http', address, port))
}

/** Explains why etcd could not listen at these URLs, in which case it would exit. Returns undefined if it could. */
export async function findMetricsBlocker (config: MemberConfig, urls: readonly string[]): Promise<string | undefined> {
  const ownUrls = [...config.listenPeerUrls, ...config.listenClientUrls, ...config.listenClientHttpUrls]
  const ownPorts = parseListenUrls(ownUrls.join(',')).map(urlPort)
  for (const url of urls) {
    const port = urlPort(url)
    if (ownPorts.includes(port)) return `this member serves its peers or clients on port ${port}`
    const error = await findBindError(listenHost(urlHost(url)), port)
    if (error === 'EADDRINUSE') return `port ${port} is in use (\`ss -ltnp\` shows by which program)`
    if (error !== undefined) return `cannot listen on ${url} (${error})`
  }
  return undefined
}

/**
 * Returns the value of the setting with which a member runs, for its state file and for `doctor`. A member whose
 * operator has given it the flag has none, because the setting does not apply to it.
 * @param urls the value of the flag with which etcd starts
 */
export function reportMetricsPort (ownFlags: ExtraFlags, urls = ''): Settings {
  if (ownFlags.values.has(METRICS_FLAG)) return {}
  const [url] = parseListenUrls(urls)
  return { [METRICS_PORT_SETTING]: url === undefined ? METRICS_PORT_OFF : String(urlPort(url)) }
}

/** Reports whether a restart would open, move or close a member's metrics port. */
export function isMetricsPortPending (
  port: number | undefined, runningFlags: Readonly<Record<string, string>>, ownFlags: ExtraFlags
): boolean {
  if (ownFlags.values.has(METRICS_FLAG)) return false
  // A member that an older version has started has no such entry.
  return String(port ?? METRICS_PORT_OFF) !== (runningFlags[METRICS_PORT_SETTING] ?? METRICS_PORT_OFF)
}
