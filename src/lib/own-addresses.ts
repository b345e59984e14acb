/** Tells a host's own IP addresses from virtual ones, which move to another host in a failover. */
import { isIP, isIPv4 } from 'node:net'
import { isLocalAddress, isLoopback, listInterfaceAddresses, preferSubnets } from './net.ts'
import type { InterfaceAddress } from './net.ts'

type OwnAddresses =
  | { readonly kind: 'known', readonly addresses: readonly string[] }
  /** Each of the `addresses` may be the virtual one. */
  | { readonly kind: 'ambiguous', readonly addresses: readonly string[] }

/** The two ends of a connection from this host to a server. */
export interface Route {
  readonly sourceAddress: string
  readonly serverAddress: string
}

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

/**
 * Like {@link selectOwnAddresses}, but puts the source of the route to the cluster first, even if it has no subnet, as
 * with WireGuard. An IPv6 source may be temporary, and so gets no such preference.
 */
export function selectRoutedAddresses (
  all: readonly InterfaceAddress[], shared: readonly string[], { sourceAddress, serverAddress }: Route
): OwnAddresses {
  const own = selectOwnAddresses(all, shared)
  const source = all.find(({ address }) => address === sourceAddress)
  // A route can also start at a virtual /32 address, beside the interface's own.
  const isPrimary = source !== undefined && !source.isSecondary &&
    preferSubnets(all.filter(({ device }) => device === source.device)).includes(source)
  // If this host holds the server's virtual address, the route to it may start there.
  const mayBeVirtual = !isPrimary || sourceAddress === serverAddress || shared.includes(sourceAddress)
  if (!isIPv4(sourceAddress) || mayBeVirtual) return own
  const others = own.kind === 'known' ? own.addresses.filter(address => address !== sourceAddress) : []
  return { kind: 'known', addresses: [sourceAddress, ...others] }
}

function hasSameDeviceAndFamily (a: InterfaceAddress, b: InterfaceAddress): boolean {
  return a.device === b.device && isIP(a.address) === isIP(b.address)
}

/** Lists the addresses that a message may suggest for a peer URL. */
export function listAlternativeAddresses (): readonly string[] {
  return selectOwnAddresses(listInterfaceAddresses(), []).addresses
}

/** Returns an explanation if a host that was meant for the network is one of this machine's own IP addresses. */
export function explainOwnAddress (host: string): string | undefined {
  if (isIP(host) === 0 || isLoopback(host) || !isLocalAddress(host)) return undefined
  return `${host} is an address of this host, so it has dialed itself. If another host has that address too, as ` +
    'under Vagrant, give that node a different --peer-url, or its server another address, and create a new token'
}
