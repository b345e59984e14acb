/** Chooses a member's default URLs, either on a dedicated host or on the server's host (`npm start`). */
import { createSocket } from 'node:dgram'
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { isIPv6 } from 'node:net'
import { resolve } from 'node:path'
import { dial } from '../../lib/dial.ts'
import { errorMessage } from '../../lib/errors.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { formatUrl, isLocalAddress, isLoopback, replaceHost, urlHost, urlPort } from '../../lib/net.ts'
import { JoinError, MemberUsageError } from '../errors.ts'
import type { MemberDir } from '../state/directory.ts'
import type { MemberFile } from '../state/member-file.ts'
import { derivePort, findFreePort, preferPort } from './free-port.ts'
import { listOwnAddresses } from './own-addresses.ts'

const CLIENT_PORT = 2379
const LOCAL_CONNECT_TIMEOUT_MS = 1_000

export type PeerAddress = Pick<MemberFile, 'peerUrl' | 'isBehindNat'>

/** Determines how this host relates to a peer URL that has just been chosen for it. */
export function toPeerAddress (peerUrl: string): PeerAddress {
  return { peerUrl, isBehindNat: isLocalAddress(urlHost(peerUrl)) ? undefined : true }
}

/** Returns the URL at which this host reaches its own member's peer port. Few routers support hairpin NAT. */
export function toLocalPeerUrl ({ peerUrl, isBehindNat }: PeerAddress): string {
  return isBehindNat === true ? replaceHost(peerUrl, '127.0.0.1') : peerUrl
}

/** Reports whether any process accepts TCP connections at a local URL. */
export async function isListening (url: string): Promise<boolean> {
  return (await dial(url, LOCAL_CONNECT_TIMEOUT_MS)).port === 'open'
}

/** Chooses the default client URL. Other hosts can connect to it only if it has TLS. */
export async function chooseClientUrl (peerUrl: string): Promise<string> {
  return formatClientUrl(peerUrl, peerUrl.startsWith('https:'), await preferPort(CLIENT_PORT))
}

/** Returns a client URL with the scheme of the peer URL, either on its host or on loopback. */
export function formatClientUrl (peerUrl: string, servesNetwork: boolean, port: number): string {
  const host = urlHost(peerUrl)
  const scheme = peerUrl.startsWith('http:') ? 'http' : 'https'
  return formatUrl(scheme, servesNetwork && !isLoopback(host) ? host : '127.0.0.1', port)
}

/** Moves a client URL on loopback to a free port if necessary. Other hosts may depend on any other URL. */
export async function renewClientUrl (url: string): Promise<string> {
  if (!isLoopback(urlHost(url))) return url
  const scheme = url.startsWith('http:') ? 'http' : 'https'
  return formatUrl(scheme, '127.0.0.1', await preferPort(urlPort(url)))
}

/** Returns the default peer URL of a cluster's first member. On loopback, the port need not be the standard one. */
export async function chooseFirstPeerUrl (host: string, memberDir: MemberDir): Promise<string> {
  if (!isLoopback(host)) return formatUrl('https', host, PEER_PORT)
  return formatUrl('https', host, await preferPort(PEER_PORT, fallbackPeerPort(memberDir)))
}

/**
 * Returns the peer port of a first member on loopback if the standard port is in use. It depends only on the path of
 * the member directory, so a member that has lost that directory still knows which port its former peers dial.
 */
export function fallbackPeerPort (memberDir: MemberDir): number {
  return derivePort(resolve(memberDir.path))
}

/**
 * Lists the possible peer URLs of this host, best candidate first.
 * @param serverUrls the join servers' URLs. The route to a server is assumed to reach the other members too.
 * @param externalUrl a URL that may be shared with other hosts
 * @param previousUrl the URL from an earlier attempt, preferred in case that attempt succeeded but its response was
 *   lost
 * @throws JoinError with the code `ServerUnreachable` if no server's name resolves
 * @throws MemberUsageError if there is no route to any server, or this host's own address is ambiguous
 */
export async function listCandidatePeerUrls (
  serverUrls: readonly string[], externalUrl: string | undefined, previousUrl?: string
): Promise<readonly string[]> {
  const { serverUrl, serverAddress, sourceAddress } = await findRoute(serverUrls)
  if (isLoopback(sourceAddress)) {
    if (previousUrl !== undefined && isLoopback(urlHost(previousUrl))) return [previousUrl]
    return [formatUrl('https', sourceAddress, await findFreePort())]
  }
  const isSameFamily = (address: string): boolean => isIPv6(address) === isIPv6(sourceAddress)
  const hosts = (await listOwnAddresses(externalUrl, { sourceAddress, serverAddress }))
    .toSorted((a, b) => Number(isSameFamily(b)) - Number(isSameFamily(a)))
  const isOwnSource = hosts.includes(sourceAddress)
  if (isOwnSource) hosts.unshift(sourceAddress)
  // If this host holds the server's virtual address, the route to it may start there.
  const isVirtualSource = !isOwnSource && sourceAddress === serverAddress && hosts.length > 0
  // Any other source address, such as a temporary one, is the last resort.
  if (!isVirtualSource) hosts.push(sourceAddress)
  // Firewall rules expect the standard port. Another port is acceptable only in a test setup on the server's host.
  const isOnServerHost = isOwnSource && sourceAddress === urlHost(serverUrl)
  const port = isOnServerHost ? await preferPort(PEER_PORT) : PEER_PORT
  const urls = hosts.map(host => formatUrl('https', host, port))
  if (previousUrl !== undefined) urls.unshift(previousUrl)
  return [...new Set(urls)]
}

/** Returns the first server to which there is a route. The name of a server that is gone may no longer resolve. */
async function findRoute (
  [serverUrl = '', ...rest]: readonly string[]
): Promise<{ readonly serverUrl: string, readonly serverAddress: string, readonly sourceAddress: string }> {
  try {
    const serverAddress = await resolveServer(urlHost(serverUrl))
    return { serverUrl, serverAddress, sourceAddress: await findSourceAddress(serverUrl, serverAddress) }
  } catch (error) {
    if (rest.length === 0) throw error
    return findRoute(rest)
  }
}

/** Returns the local address of the route to a URL. Connecting a UDP socket selects a route without sending packets. */
export async function findSourceAddress (url: string, address: string): Promise<string> {
  const host = urlHost(url)
  const socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4')
  try {
    socket.connect(Number(new URL(url).port || 443), address)
    await once(socket, 'connect')
    return socket.address().address
  } catch (cause) {
    throw new MemberUsageError('PeerURLRequired', `cannot find a local address with a route to ${host}: ` +
      errorMessage(cause), { cause, hint: 'Set --peer-url, for example https://10.0.0.2:2380' })
  } finally {
    socket.close()
  }
}

/** Returns an address of a server, preferably of IPv4. Its name may be published only after this host has booted. */
async function resolveServer (host: string): Promise<string> {
  try {
    const records = await lookup(host, { all: true })
    return (records.find(({ family }) => family === 4) ?? records[0])?.address ?? host
  } catch (cause) {
    throw new JoinError('ServerUnreachable', `cannot resolve the server's name: ${errorMessage(cause)}`, { cause })
  }
}
