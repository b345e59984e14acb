/** One address, spelt as a name or as a number: etcd compares strings, and would take two members for one node. */
import { urlHost, unmapIPv4 } from '../lib/net.ts'
import type { HostResolver } from './ports.ts'
import type { ClusterView, JoinRequest } from './rules/types.ts'

/**
 * @param known peer URLs of members, in the form in which they are compared
 * @param url canonical
 * @returns the one that leads to the same port of the same host; `url` itself where there is none
 */
async function spellingAmong (known: readonly string[], url: string, addressesOf: HostResolver): Promise<string> {
  if (known.includes(url)) return url
  const { port } = new URL(url)
  // Somebody may have added what is no URL by hand.
  const onSamePort = known.filter(other => URL.canParse(other) && new URL(other).port === port)
  if (onSamePort.length === 0) return url
  const [own = [], ...theirs] = await Promise.all([url, ...onSamePort].map(async each => addressesOf(urlHost(each))))
  return onSamePort.find((_, at) => theirs[at]?.some(address => own.includes(address))) ?? url
}

/** @returns the request with where its peer URL leads, and that spelt as in the member list, if it is there */
export async function resolvePeerUrl (
  request: JoinRequest, view: ClusterView | undefined, addressesOf: HostResolver
): Promise<JoinRequest> {
  const known = view?.members.flatMap(member => member.normalizedPeerUrls) ?? []
  const [addresses, peerUrl] = await Promise.all([
    addressesOf(urlHost(request.peerUrl)),
    spellingAmong(known, request.peerUrl, addressesOf)
  ])
  return { ...request, addresses, peerUrl }
}

/** @param address of whoever asks, as a socket shows it */
export async function resolvesToAddress (address: string, peerUrl: string, addressesOf: HostResolver): Promise<boolean> {
  return URL.canParse(peerUrl) && (await addressesOf(urlHost(peerUrl))).includes(unmapIPv4(address))
}
