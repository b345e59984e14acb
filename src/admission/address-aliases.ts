/**
 * Detects peer URLs that are aliases of each other, such as a host name and its IP address. etcd compares peer URLs as
 * strings, so it would accept two members for the same address and port.
 */
import { unmapIPv4, urlHost } from '../lib/net.ts'
import type { HostResolver } from './ports.ts'
import type { ClusterView, JoinRequest } from './rules/types.ts'

/**
 * Returns the request with `addresses` resolved. If its peer URL is an alias of a member's, `peerUrl` is replaced with
 * the member's URL so that the rules can compare strings.
 */
export async function resolvePeerUrl (
  request: JoinRequest, view: ClusterView | undefined, resolveHost: HostResolver
): Promise<JoinRequest> {
  const memberUrls = view?.members.flatMap(member => member.normalizedPeerUrls) ?? []
  const [addresses, memberUrl] = await Promise.all([
    resolveHost(urlHost(request.peerUrl)),
    findEquivalentUrl(memberUrls, request.peerUrl, resolveHost)
  ])
  return { ...request, addresses, peerUrl: memberUrl ?? request.peerUrl }
}

/** Reports whether the host of `peerUrl` resolves to a socket's remote address, which may be IPv4-mapped. */
export async function resolvesToAddress (
  peerUrl: string, remoteAddress: string, resolveHost: HostResolver
): Promise<boolean> {
  return URL.canParse(peerUrl) && (await resolveHost(urlHost(peerUrl))).includes(unmapIPv4(remoteAddress))
}

/** Finds the member URL that shares an IP address and a port with `peerUrl`. All URLs must be normalized. */
async function findEquivalentUrl (
  memberUrls: readonly string[], peerUrl: string, resolveHost: HostResolver
): Promise<string | undefined> {
  if (memberUrls.includes(peerUrl)) return peerUrl
  const { port } = new URL(peerUrl)
  // A manually added member may have an unparsable peer URL.
  const candidates = memberUrls.filter(url => URL.parse(url)?.port === port)
  if (candidates.length === 0) return undefined
  const [addresses = [], ...candidateAddresses] = await Promise.all(
    [peerUrl, ...candidates].map(async url => resolveHost(urlHost(url)))
  )
  return candidates.find((_, index) => candidateAddresses[index]?.some(address => addresses.includes(address)))
}
