/** The ports on which a pod's etcd serves clients. Unlike on a host, they are fixed, because the Service names them. */
import { formatUrl } from '../../lib/net.ts'
import type { Pod } from './pod.ts'

export const CLIENT_PORT = 2379
/** The plain port behind the password port. */
export const LOOPBACK_PORT = 2378
export const LOOPBACK_URL = `http://127.0.0.1:${LOOPBACK_PORT}`

/**
 * Returns the etcd flags for the client ports.
 *
 * etcd serves TLS and plain HTTP on one port if it is given both URLs. Only the plain one is then advertised, because
 * a client that discovers the members may try any of their URLs, and every client can use that one.
 */
export function listClientFlags ({ name, peerDomain, passwordFile, servesPlainHttp }: Pod): string[] {
  // Lockkeeper's own connections use the first URL.
  const listenUrls = [`https://0.0.0.0:${CLIENT_PORT}`]
  if (servesPlainHttp) listenUrls.push(`http://0.0.0.0:${CLIENT_PORT}`)
  if (passwordFile !== undefined) listenUrls.push(LOOPBACK_URL)
  const advertisedUrl = formatUrl(servesPlainHttp ? 'http' : 'https', `${name}.${peerDomain}`, CLIENT_PORT)
  return [`--listen-client-urls=${listenUrls.join(',')}`, `--advertise-client-urls=${advertisedUrl}`]
}
