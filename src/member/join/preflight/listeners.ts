/** Chooses the addresses on which a new member listens, so that it is on the same networks as the others. */
import { asksForCertificate, parseListenUrls } from '../../../etcd/access-flags.ts'
import type { AccessFlags, Port } from '../../../etcd/access-flags.ts'
import type { Scheme } from '../../../etcd/client-terms.ts'
import type { EtcdFlags } from '../../../etcd/flags.ts'
import { formatUrl, isLoopback, isWildcard, listHosts, replaceHost, urlHost, urlPort } from '../../../lib/net.ts'
import type { ProspectiveMember } from './comparison.ts'

/** Stands in a remedy for an address that cannot be determined. */
const ADDRESS_PLACEHOLDER = 'ADDRESS'

/**
 * Returns the addresses at which a port that asks for no certificate would be open to another network than the other
 * members' are, such as a public one.
 */
export function listExposedAddresses ({ addresses }: ProspectiveMember, own: AccessFlags, port: Port): string[] {
  const name = `listen-${port}-urls`
  const shared = addresses[port]
  if (asksForCertificate(own, port) || shared.length === 0) return []
  const specific = listHosts(parseListenUrls(own[name] ?? '')).filter(host => !isLoopback(host) && !isWildcard(host))
  return specific.filter(host => !shared.includes(host))
}

/** Returns the flag that makes the peer port listen on specific addresses. */
export function choosePeerListeners (member: ProspectiveMember): EtcdFlags {
  const urls = choosePeerAddresses(member).map(address => replaceHost(member.peerUrl, address))
  return new Map([['listen-peer-urls', urls.join(',')]])
}

/** Returns the flags that make the client port listen on specific addresses, and on loopback. */
export function chooseClientListeners (member: ProspectiveMember, network: Scheme, loopback: Scheme): EtcdFlags {
  const { addresses: { client }, clientUrl, peerUrl, config } = member
  const port = urlPort(clientUrl)
  const peerAddresses = choosePeerAddresses(member)
  const clientAddresses = client.length > 0 ? chooseAddresses(member, client) : peerAddresses
  const chosen = clientAddresses.filter(address => address !== '127.0.0.1')
  const toUrl = (address: string): string => formatUrl(isLoopback(address) ? loopback : network, address, port)
  const flags = new Map([['listen-client-urls', [...chosen, '127.0.0.1'].map(toUrl).join(',')]])

  // By default, the member advertises its listen addresses, but its certificate may have only the peer URL's host.
  const host = urlHost(peerUrl)
  const isReachedAtHost = peerAddresses.some(address => !isLoopback(address) && chosen.includes(address))
  const isAdvertised = chosen.includes(host) || config.extraFlags.values.has('advertise-client-urls')
  if (isReachedAtHost && !isAdvertised) flags.set('advertise-client-urls', formatUrl(network, host, port))
  return flags
}

/** The peers dial the peer URL, so the member must listen there even if that is on no shared network. */
function choosePeerAddresses (member: ProspectiveMember): string[] {
  const { ofPeerUrl, peer } = member.addresses
  const isElsewhere = !ofPeerUrl.every(isLoopback) && !ofPeerUrl.some(address => peer.includes(address))
  return isElsewhere ? [...ofPeerUrl] : chooseAddresses(member, peer)
}

/**
 * Prefers the addresses of the peer URL that are on a shared network. There are none behind NAT, or if the host's own
 * name resolves to loopback, as on Debian. The host then needs loopback too, in order to reach its own member.
 */
function chooseAddresses ({ addresses, peerUrl }: ProspectiveMember, shared: readonly string[]): string[] {
  const { ofPeerUrl } = addresses
  const local = ofPeerUrl.filter(isLoopback)
  if (isLoopback(urlHost(peerUrl))) return local
  const isShared = (address: string): boolean => shared.length === 0 || shared.includes(address)
  const remote = ofPeerUrl.filter(address => !isLoopback(address) && isShared(address))
  return remote.length > 0 ? [...remote, ...local] : [shared[0] ?? ADDRESS_PLACEHOLDER, ...local]
}
