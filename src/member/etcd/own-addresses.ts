/** Keeps virtual IP addresses out of default peer URLs. After a failover, such a URL would lead to another host. */
import { isIP, isIPv4 } from 'node:net'
import { resolveHost } from '../../lib/dns.ts'
import { listInterfaceAddresses, normalizeHost, preferSubnets, urlHost } from '../../lib/net.ts'
import type { InterfaceAddress } from '../../lib/net.ts'
import { MemberUsageError } from '../errors.ts'

export type OwnAddresses =
  | { readonly kind: 'known', readonly addresses: readonly string[] }
  /** Each of the `addresses` may be the virtual one. */
  | { readonly kind: 'ambiguous', readonly addresses: readonly string[] }

/**
 * Omits the addresses that may be virtual: secondary ones, and those of the external URL. VRRP needs a fixed address on
 * its interface, so the only address of an interface is normally its own.
 * @param shared the addresses of the external URL
 */
export function selectOwnAddresses (all: readonly InterfaceAddress[], shared: readonly string[]): OwnAddresses {
  const candidates = preferSubnets(all)
  const mayBeVirtual = (each: InterfaceAddress): boolean =>
    each.isSecondary || shared.includes(each.address) || !candidates.includes(each)
  // Some clouds give a host a /32 address. An address with a subnet may then be virtual on any interface.
  const passedOver = all.filter(each => !candidates.includes(each) && isIPv4(each.address))
  const addresses: string[] = []
  for (const candidate of candidates) {
    const group = all.filter(other => hasSameDeviceAndFamily(other, candidate) || passedOver.includes(other))
    if (group.length === 1 || !mayBeVirtual(candidate)) addresses.push(candidate.address)
    else if (group.every(mayBeVirtual)) return { kind: 'ambiguous', addresses: group.map(({ address }) => address) }
  }
  return { kind: 'known', addresses }
}

function hasSameDeviceAndFamily (a: InterfaceAddress, b: InterfaceAddress): boolean {
  return a.device === b.device && isIP(a.address) === isIP(b.address)
}

/**
 * Lists the addresses that a default peer URL may have, best first.
 * @throws MemberUsageError if this host's own address cannot be told from a virtual one
 */
export async function listOwnAddresses (externalUrl: string | undefined): Promise<readonly string[]> {
  const shared = externalUrl === undefined ? [] : await resolveHost(urlHost(externalUrl))
  const { kind, addresses } = selectOwnAddresses(listInterfaceAddresses(), shared.map(normalizeHost))
  if (kind === 'known') return addresses
  throw new MemberUsageError('PeerURLRequired', `cannot choose a peer URL: any of ${addresses.join(', ')} may be a ` +
    'virtual address. Set --peer-url to https://ADDRESS:2380, with the address that always stays on this host')
}

/** Lists the addresses that a message may suggest for a peer URL. */
export function listAlternativeAddresses (): readonly string[] {
  return selectOwnAddresses(listInterfaceAddresses(), []).addresses
}

/** Returns the best of {@link listOwnAddresses}, or loopback on a host without a network. */
export async function chooseOwnAddress (externalUrl: string | undefined): Promise<string> {
  const [address = '127.0.0.1'] = await listOwnAddresses(externalUrl)
  return address
}
