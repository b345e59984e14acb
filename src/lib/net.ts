/** Hosts: in a URL an IPv6 address has brackets, and nowhere else. */
import { BlockList, isIP, isIPv4, isIPv6, SocketAddress } from 'node:net'
import { networkInterfaces } from 'node:os'

const LOOPBACK = new BlockList()
LOOPBACK.addSubnet('127.0.0.0', 8, 'ipv4')
LOOPBACK.addAddress('::1', 'ipv6')

/** The host of a URL: a name, or an address without brackets. */
export function urlHost (url: string | URL): string {
  return withoutBrackets(new URL(url).hostname)
}

/**
 * A name as TLS has it. The dot at the end, which makes it absolute for resolvers, is refused by Go's servers.
 * @param host a name, or an address without brackets
 */
export function stripTrailingDot (host: string): string {
  return host.replace(/\.$/, '')
}

/**
 * Normalizes a host for comparison: lower case, no trailing dot, compressed IPv6, and plain IPv4 for an IPv4-mapped
 * address, which Go treats as the same address. It must be idempotent, or a name could change after approval.
 * @param host a name, or an address without brackets
 */
export function normalizeHost (host: string): string {
  const name = host.toLowerCase().replace(/(?<!\.)\.+$/, '')
  if (!isIPv6(name)) return name
  const [address = ''] = name.split('%')
  return unmapIPv4(new SocketAddress({ address, family: 'ipv6' }).address)
}

/** @param host a name, or an address without brackets */
export function formatUrl (scheme: 'http' | 'https', host: string, port: number): string {
  return `${scheme}://${isIPv6(host) ? `[${host}]` : host}:${port}`
}

/** @param host with or without brackets */
export function isLoopback (host: string): boolean {
  const name = stripTrailingDot(host)
  return name === 'localhost' || name.endsWith('.localhost') || containsAddress(LOOPBACK, host)
}

/**
 * Where Node has to listen for an address that etcd listens at: Go takes 0.0.0.0 for all addresses, IPv6 included.
 * @param host without brackets
 */
export function listenHost (host: string): string | undefined {
  return host === '0.0.0.0' ? undefined : host
}

/** Builds an address set from CIDR ranges or single addresses. An IPv4 range also matches its IPv4-mapped form. */
export function createAddressSet (ranges: readonly string[]): BlockList {
  const list = new BlockList()
  for (const range of ranges) {
    const [address = '', bits] = range.split('/')
    const family = isIPv6(address) ? 'ipv6' : 'ipv4'
    list.addSubnet(address, Number(bits ?? (family === 'ipv6' ? 128 : 32)), family)
  }
  return list
}

/** @param host with or without brackets; a name is in no list */
export function containsAddress (list: BlockList, host: string): boolean {
  if (isIPv4(host)) return list.check(host, 'ipv4')
  const address = withoutBrackets(host)
  return isIPv6(address) && list.check(address, 'ipv6')
}

/** @param host without brackets; a name counts as ours, for nobody knows where it will lead */
export function isLocalAddress (host: string): boolean {
  if (isIP(host) === 0 || isLoopback(host)) return true
  return Object.values(networkInterfaces()).some(addresses => addresses?.some(({ address }) => address === host))
}

/** Interfaces that lead only to containers and virtual machines of this host. */
const INNER = /^(docker|podman|br-[0-9a-f]{12}|veth|virbr|vnet|cni|flannel|cali|cilium|kube|lxc|lxd|weave)/

/**
 * The addresses at which other hosts may reach this one, the likeliest first.
 *
 * A virtual one, which keepalived gives the longest prefix, may lead to another host tomorrow. It is here only where
 * there is no other: some clouds give a host nothing else.
 */
export function hostAddresses (interfaces = networkInterfaces()): string[] {
  const all = Object.entries(interfaces).flatMap(([name, list = []]) => INNER.test(name) ? [] : list)
    .filter(({ internal, address }) => !internal && !address.startsWith('fe80:'))
  const lasting = all.filter(({ cidr }) => !/\/(32|128)$/.test(cidr ?? ''))
  const usable = lasting.length > 0 ? lasting : all
  return [...usable.filter(({ family }) => family === 'IPv4'), ...usable.filter(({ family }) => family === 'IPv6')]
    .map(({ address }) => address)
}

function withoutBrackets (host: string): string {
  return host.replace(/^\[|\]$/g, '')
}

/** @param address as a socket shows it, which writes IPv4 as `::ffff:192.0.2.1` where it listens for IPv6 too */
export function unmapIPv4 (address: string): string {
  return address.replace(/^::ffff:(?=\d+\.)/, '')
}
