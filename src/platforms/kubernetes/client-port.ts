/** The port on which a pod's etcd serves clients. Unlike on a host, it is fixed, because the Service names it. */
import { formatUrl } from '../../lib/net.ts'
import type { Pod } from './pod.ts'

export const CLIENT_PORT = 2379

/**
 * Returns the etcd flags for the client port.
 *
 * etcd serves TLS and plain HTTP on one port if it is given both URLs. Only the plain one is then advertised, because
 * a client that discovers the members may try any of their URLs, and every client can use that one.
 */
export function listClientFlags ({ name, peerDomain, servesPlainHttp }: Pod): string[] {
  // Lockkeeper's own connections use the first URL.
  const listenUrls = [`https://0.0.0.0:${CLIENT_PORT}`]
  if (servesPlainHttp) listenUrls.push(`http://0.0.0.0:${CLIENT_PORT}`)
  const advertisedUrl = formatUrl(servesPlainHttp ? 'http' : 'https', `${name}.${peerDomain}`, CLIENT_PORT)
  return [`--listen-client-urls=${listenUrls.join(',')}`, `--advertise-client-urls=${advertisedUrl}`]
}
