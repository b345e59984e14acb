/**
 * Confirms from the joiner's host that a cluster serves other hosts. A server usually shares its host with a member,
 * and there it also reaches a port that is bound to a local address, or that a firewall protects.
 */
import type { ObservedTerms } from '../../../etcd/client-terms.ts'
import type { ClientTermsReport } from '../../../etcd/probe/access.ts'
import { createEtcdHttpClient, unverifiedPayload } from '../../../etcd/probe/http-client.ts'
import { resolveHost } from '../../../lib/dns.ts'
import { isLocalAddress, isWildcard, urlHost } from '../../../lib/net.ts'
import { REACHABILITY_TIMEOUT_MS } from './reachability.ts'

/**
 * Returns the terms, but closed to the network if they let in clients without a certificate and no voter responds.
 * @param isServed reports whether another host serves a URL to this one
 */
export async function confirmNetworkAccess (
  { networkUrls, ...terms }: ClientTermsReport, isServed = isServedByOtherHost
): Promise<ObservedTerms> {
  const isProtected = terms.network === 'none' || (terms.network === 'https' && terms.requiresCertificate)
  if (isProtected) return terms
  const urls = networkUrls.filter(url => url.startsWith(`${terms.network}:`) && URL.canParse(url))
  const results = await Promise.all(urls.map(isServed))
  if (results.includes(true)) return terms
  return { ...terms, network: 'none', unobserved: [...terms.unobserved, 'network'] }
}

async function isServedByOtherHost (url: string): Promise<boolean> {
  const addresses = await resolveHost(urlHost(url))
  const leadsHere = addresses.some(address => isWildcard(address) || isLocalAddress(address))
  if (leadsHere) return false
  const client = createEtcdHttpClient({})
  const response = await client.get(url, '/version', REACHABILITY_TIMEOUT_MS).finally(client.close)
  return unverifiedPayload(response)?.status === 200
}
