/** Tells a host's own IP addresses from virtual ones, which move to another host in a failover. */
import { isIP, isIPv4 } from 'node:net'
import { listInterfaceAddresses, preferSubnets } from './net.ts'
import type { InterfaceAddress } from './net.ts'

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

/** Lists the addresses that a message may suggest for a peer URL. */
export function listAlternativeAddresses (): readonly string[] {
  return selectOwnAddresses(listInterfaceAddresses(), []).addresses
}
