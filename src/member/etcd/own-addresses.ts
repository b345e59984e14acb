/** Keeps virtual IP addresses out of default peer URLs. After a failover, such a URL would lead to another host. */
import { isIP } from 'node:net'
import { resolveHost } from '../../lib/dns.ts'
import { listInterfaceAddresses, normalizeHost, urlHost } from '../../lib/net.ts'
import { listAlternativeAddresses, selectOwnAddresses, selectRoutedAddresses } from '../../lib/own-addresses.ts'
import type { Route } from '../../lib/own-addresses.ts'
import { MemberUsageError } from '../errors.ts'
import type { Remedies } from '../remedies.ts'

/**
 * Lists the addresses that a default peer URL may have, best first.
 * @param route the route to the cluster, unless this host bootstraps it
 * @throws MemberUsageError if this host's own address cannot be told from a virtual one
 */
export async function listOwnAddresses (externalUrl: string | undefined, route?: Route): Promise<readonly string[]> {
  const shared = (externalUrl === undefined ? [] : await resolveHost(urlHost(externalUrl))).map(normalizeHost)
  const all = listInterfaceAddresses()
  const { kind, addresses } = route === undefined
    ? selectOwnAddresses(all, shared)
    : selectRoutedAddresses(all, shared, route)
  if (kind === 'known') return addresses
  throw new MemberUsageError('PeerURLRequired', `cannot choose a peer URL: any of ${addresses.join(', ')} may be a ` +
    'virtual address',
  { hint: 'Set --peer-url to https://ADDRESS:2380, with the address that always stays on this host' })
}

/** Returns the best of {@link listOwnAddresses}, or loopback on a host without a network. */
export async function chooseOwnAddress (externalUrl: string | undefined): Promise<string> {
  const [address = '127.0.0.1'] = await listOwnAddresses(externalUrl)
  return address
}

/**
 * Names the addresses that a default peer URL has passed over, if there are any. The default can be wrong: under
 * Vagrant, every host has the same first address.
 */
export function describeOtherAddresses (
  peerUrl: string, { move }: Pick<Remedies, 'move'>, all = listAlternativeAddresses()
): string | undefined {
  const chosen = urlHost(peerUrl)
  const others = all.filter(address => address !== chosen && isIP(address) === isIP(chosen))
  if (others.length === 0) return undefined
  return `chose the address ${chosen}, but this host also has ${others.join(', ')}. If the other hosts cannot reach ` +
    `${chosen}, ${move} before you create a token`
}
