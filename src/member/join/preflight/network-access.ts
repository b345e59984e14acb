/**
 * Observes from the joiner's host on which networks a cluster serves. A server usually shares its host with a member,
 * and there it also reaches a port that is bound to a local address, or that a firewall protects.
 */
import { isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'
import type { ObservedTerms } from '../../../etcd/client-terms.ts'
import type { ClientTermsReport } from '../../../etcd/probe/access.ts'
import { createEtcdHttpClient, unverifiedPayload } from '../../../etcd/probe/http-client.ts'
import { dial } from '../../../lib/dial.ts'
import { resolveHost } from '../../../lib/dns.ts'
import {
  containsAddress, createAddressSet, isLocalAddress, isLoopback, isWildcard, replaceHost, urlHost
} from '../../../lib/net.ts'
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
 * Returns the terms, but closed to the network if they accept clients without a certificate and no voter responds.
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

/** Returns this host's addresses on the networks where some URLs are served, apart from loopback. */
async function listFacingAddresses (urls: readonly string[]): Promise<string[]> {
  const cidrs = Object.values(networkInterfaces()).flat().flatMap(address => address?.cidr ?? [])
  const lists = await Promise.all(urls.filter(url => URL.canParse(url)).map(async url => {
    const addresses: string[] = []
    for (const target of await resolveListeners(url)) {
      // A later check reports a member to which there is no route.
      const source = await findSourceAddress(url, target).catch(() => undefined)
      if (source !== undefined && !isLoopback(source)) addresses.push(...selectFacingAddresses(cidrs, source, target))
    }
    return addresses
  }))
  return [...new Set(lists.flat())]
}

/** Returns the addresses of a URL. If its name has several, a member need not listen on all of them. */
async function resolveListeners (url: string): Promise<readonly string[]> {
  const addresses = await resolveHost(urlHost(url))
  if (addresses.length === 1) return addresses
  const results = await Promise.all(addresses.map(async host => dial(replaceHost(url, host), REACHABILITY_TIMEOUT_MS)))
  return addresses.filter((_address, index) => results[index]?.port === 'open')
}

/**
 * Selects this host's addresses that are on the same network as a member, best first. Those are normally the ones in
 * the subnet of the route's source. But hosts may route single private addresses over a public uplink, so for a member
 * beyond that subnet, addresses from the member's own block take precedence.
 * @param cidrs this host's addresses, such as `10.0.0.2/24`
 * @param source the source address of the route to `target`
 */
export function selectFacingAddresses (cidrs: readonly string[], source: string, target: string): string[] {
  const own = [...new Set([source, ...cidrs.map(cidr => cidr.replace(/\/.*/, ''))])]
  const subnet = createAddressSet([source, ...cidrs.filter(cidr => cidr.startsWith(`${source}/`))])
  const block = createAddressSet([`${target}/${isIPv6(target) ? 64 : 24}`])
  const inBlock = own.filter(address => containsAddress(block, address))
  const isRouted = !containsAddress(subnet, target)
  return isRouted && inBlock.length > 0 ? inBlock : own.filter(address => containsAddress(subnet, address))
}
