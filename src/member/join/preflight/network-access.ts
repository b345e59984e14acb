/**
 * Observes from the joiner's host on which networks a cluster serves. A server usually shares its host with a member,
 * and there it also reaches a port that is bound to a local address, or that a firewall protects.
 */
import type { ObservedTerms } from '../../../etcd/client-terms.ts'
import type { ClientTermsReport } from '../../../etcd/probe/access.ts'
import { createEtcdHttpClient, unverifiedPayload } from '../../../etcd/probe/http-client.ts'
import { resolveHost } from '../../../lib/dns.ts'
import { isLocalAddress, isLoopback, isWildcard, listSubnetAddresses, urlHost } from '../../../lib/net.ts'
import { findSourceAddress, toLocalPeerUrl } from '../../etcd/urls.ts'
import type { PeerAddress } from '../../etcd/urls.ts'
import type { HostAddresses } from './comparison.ts'
import { REACHABILITY_TIMEOUT_MS } from './reachability.ts'

interface ConfirmedAccess {
  readonly terms: ObservedTerms
  /** The client URLs that serve this host without a certificate. */
  readonly openUrls: readonly string[]
}

/**
 * Returns the terms, but closed to the network if they let in clients without a certificate and no voter responds.
 * @param isServed reports whether another host serves a URL to this one
 */
export async function confirmNetworkAccess (
  { networkUrls, ...terms }: ClientTermsReport, isServed = isServedByOtherHost
): Promise<ConfirmedAccess> {
  const isProtected = terms.network === 'none' || (terms.network === 'https' && terms.requiresCertificate)
  if (isProtected) return { terms, openUrls: [] }
  const urls = networkUrls.filter(url => url.startsWith(`${terms.network}:`) && URL.canParse(url))
  const results = await Promise.all(urls.map(isServed))
  const openUrls = urls.filter((_url, index) => results[index])
  if (openUrls.length > 0) return { terms, openUrls }
  return { terms: { ...terms, network: 'none', unobserved: [...terms.unobserved, 'network'] }, openUrls }
}

async function isServedByOtherHost (url: string): Promise<boolean> {
  const addresses = await resolveHost(urlHost(url))
  const leadsHere = addresses.some(address => isWildcard(address) || isLocalAddress(address))
  if (leadsHere) return false
  const client = createEtcdHttpClient({})
  const response = await client.get(url, '/version', REACHABILITY_TIMEOUT_MS).finally(client.close)
  return unverifiedPayload(response)?.status === 200
}

/** Relates this host's addresses to its own peer URL, and to the other members' client and peer URLs. */
export async function surveyAddresses (
  member: PeerAddress, clientUrls: readonly string[], peerUrls: readonly string[]
): Promise<HostAddresses> {
  const resolved = await resolveHost(urlHost(toLocalPeerUrl(member)))
  return {
    ofPeerUrl: resolved.filter(isLocalAddress),
    client: await listFacingAddresses(clientUrls),
    peer: await listFacingAddresses(peerUrls)
  }
}

/** Returns this host's addresses in the subnets from which it connects to some URLs, apart from loopback. */
async function listFacingAddresses (urls: readonly string[]): Promise<string[]> {
  const addresses: string[] = []
  for (const url of urls.filter(text => URL.canParse(text))) {
    for (const target of await resolveHost(urlHost(url))) {
      // A name may have an address to which there is no route.
      const source = await findSourceAddress(url, target).catch(() => undefined)
      if (source !== undefined && !isLoopback(source)) addresses.push(...listSubnetAddresses(source))
    }
  }
  return [...new Set(addresses)]
}
