/** Helpers for host names and IP addresses. IPv6 addresses are bracketed only inside URLs. */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { BlockList, createServer, isIP, isIPv4, isIPv6, SocketAddress } from 'node:net'
import type { AddressInfo } from 'node:net'
import { networkInterfaces } from 'node:os'

const LOOPBACK = new BlockList()
LOOPBACK.addSubnet('127.0.0.0', 8, 'ipv4')
LOOPBACK.addAddress('::1', 'ipv6')

/** Returns the host of a URL, without brackets. A Unix socket is on `localhost`. */
export function urlHost (url: string | URL): string {
  return isSocketUrl(String(url)) ? 'localhost' : stripBrackets(new URL(url).hostname)
}

/** Reports whether an etcd URL names a Unix socket, with or without TLS. */
export function isSocketUrl (url: string): boolean {
  return /^unixs?:/.test(url)
}

/** Reports whether an etcd URL has TLS, over TCP or over a Unix socket. */
export function isTlsUrl (url: string): boolean {
  return /^(https|unixs):/i.test(url)
}

interface TlsSocketAddress {
  readonly path: string
  /** The name that the server's certificate must have. As in etcd's client, that is the file name, without a port. */
  readonly host: string
}

/** Parses a URL such as `unixs:///run/etcd/localhost:2379`. Returns undefined for any other form. */
export function parseSocketUrl (url: string): TlsSocketAddress | undefined {
  const [, path, host] = /^unixs:\/\/((?:\/[\w.:@+-]+)*\/([\w.-]+)(?::\d+)?)$/.exec(url) ?? []
  return path === undefined || host === undefined ? undefined : { path, host }
}

/** Like {@link urlHost}, but for a URL from another party. etcd accepts URLs that Node cannot parse. */
export function hostOrUrl (url: string): string {
  return URL.canParse(url) ? urlHost(url) : url
}

/** Formats the distinct hosts of some URLs as a list for a message. */
export function formatHosts (urls: readonly string[]): string {
  return [...new Set(urls.map(hostOrUrl))].join(', ')
}

/** Returns the hosts of those URLs that are valid. */
export function listHosts (urls: readonly string[]): string[] {
  return urls.filter(url => URL.canParse(url)).map(urlHost)
}

/** Returns the port of an HTTP or HTTPS URL. Unlike `URL.port`, it also returns the scheme's default port. */
export function urlPort (url: string): number {
  const { port, protocol } = new URL(url)
  return Number(port || (protocol === 'https:' ? 443 : 80))
}

/**
 * Normalizes a host for comparison: lower case, no trailing dot, compressed IPv6, and plain IPv4 for an IPv4-mapped
 * address, which Go treats as the same address. Normalization must be idempotent, or a name could change after it has
 * been approved.
 * @param host a name, or an address without brackets
 */
export function normalizeHost (host: string): string {
  const name = host.toLowerCase().replace(/(?<!\.)\.+$/, '')
  if (!isIPv6(name)) return name
  const [address = ''] = name.split('%')
  return unmapIPv4(new SocketAddress({ address, family: 'ipv6' }).address)
}

/** Builds a URL, adding brackets around an IPv6 address. */
export function formatUrl (scheme: 'http' | 'https', host: string, port: number): string {
  return `${scheme}://${isIPv6(host) ? `[${host}]` : host}:${port}`
}

/** Returns an HTTP or HTTPS URL with the same scheme and port on another host. */
export function replaceHost (url: string, host: string): string {
  return formatUrl(url.startsWith('https:') ? 'https' : 'http', host, urlPort(url))
}

/**
 * Returns the URLs at which a TLS client reaches a member, given the client URLs that it advertises. etcd can serve
 * both protocols on one port, so if it advertises only plain HTTP, those ports are tried with TLS.
 */
export function toTlsUrls (clientUrls: readonly string[]): string[] {
  const tlsUrls = clientUrls.filter(url => url.startsWith('https:'))
  if (tlsUrls.length > 0) return tlsUrls
  return clientUrls.filter(url => url.startsWith('http:')).map(url => url.replace('http:', 'https:'))
}

/** Reports whether a host, with or without brackets, is `localhost` or a loopback address. */
export function isLoopback (host: string): boolean {
  // Every join request checks each member's address, and a BlockList lookup allocates a native object.
  if (isIPv4(host)) return host.startsWith('127.')
  const name = host.replace(/\.$/, '')
  return name === 'localhost' || name.endsWith('.localhost') || containsAddress(LOOPBACK, host)
}

/** Reports whether a host, without brackets, is the address that stands for all interfaces. */
export function isWildcard (host: string): boolean {
  return host === '0.0.0.0' || host === '::'
}

/** Translates an etcd listen address into Node's equivalent. In Go, 0.0.0.0 also covers IPv6. */
export function listenHost (host: string): string | undefined {
  return host === '0.0.0.0' ? undefined : host
}

/** Builds an address set from CIDR ranges or single addresses. An IPv4 range also matches its IPv4-mapped form. */
export function createAddressSet (ranges: readonly string[]): BlockList {
  const list = new BlockList()
  for (const range of ranges) {
    const [address = '', bits] = range.split('/')
    const family = address.includes(':') ? 'ipv6' : 'ipv4'
    list.addSubnet(address, Number(bits ?? (family === 'ipv6' ? 128 : 32)), family)
  }
  return list
}

/** Reports whether an address, with or without brackets, is in the set. Host names never match. */
export function containsAddress (list: BlockList, host: string): boolean {
  if (isIPv4(host)) return list.check(host, 'ipv4')
  const address = stripBrackets(host)
  return isIPv6(address) && list.check(address, 'ipv6')
}

/** Reports whether an address is assigned to this host. Host names are not resolved, and are assumed to be local. */
export function isLocalAddress (host: string): boolean {
  if (isIP(host) === 0 || isLoopback(host)) return true
  return Object.values(networkInterfaces()).some(addresses => addresses?.some(({ address }) => address === host))
}

/**
 * Listens on a TCP address, stops again, and returns the address that was bound.
 * @throws the system's error, such as `EADDRINUSE`
 */
export async function bindBriefly (host: string | undefined, port: number): Promise<AddressInfo> {
  const server = createServer().listen({ port, host, exclusive: true })
  await once(server, 'listening')
  const address = server.address() as AddressInfo
  server.close()
  return address
}

/** Returns the error code with which {@link bindBriefly} fails, if it does. */
export async function findBindError (host: string | undefined, port: number): Promise<string | undefined> {
  return bindBriefly(host, port).then(() => undefined, (error: unknown) => (error as NodeJS.ErrnoException).code)
}

/** Interfaces that connect only to local containers and virtual machines. */
const VIRTUAL_INTERFACE = /^(docker|podman|br-[0-9a-f]{12}|veth|virbr|vnet|cni|flannel|cali|cilium|kube|lxc|lxd|weave)/
/** The interfaces that keepalived creates with `use_vmac`. */
const VRRP_INTERFACE = /^vrrp\./

/** An address of this host. */
export interface InterfaceAddress {
  readonly address: string
  /** The interface, without a label such as the `:1` in `eth0:1`. */
  readonly device: string
  /** True for an IPv4 address that was added to a subnet in which its interface already had one. */
  readonly isSecondary: boolean
  /** False for a /32 or /128 address. */
  readonly hasSubnet: boolean
}

/**
 * Returns the addresses at which other hosts can probably reach this host, IPv4 first. Addresses that expire are
 * returned only if there are no others.
 * @param ipv6Table the content of /proc/net/if_inet6
 */
export function listInterfaceAddresses (
  interfaces = networkInterfaces(), ipv6Table = readIpv6Table()
): InterfaceAddress[] {
  const external = Object.entries(interfaces)
    .filter(([name]) => !VIRTUAL_INTERFACE.test(name) && !VRRP_INTERFACE.test(name))
    .flatMap(([name, list = []]) => list.map(info => ({ ...info, device: name.replace(/:.*/, '') })))
    .filter(({ internal, address }) => !internal && !/^(fe80:|169\.254\.)/.test(address))
  const expiring = listExpiringAddresses(ipv6Table)
  const stable = external.filter(({ address }) => !expiring.includes(address))
  const usable = stable.length > 0 ? stable : external
  const all = usable.map(({ address, device, cidr }, index) => {
    // The kernel lists a primary address before its secondaries.
    const earlier = usable.slice(0, index).filter(other => other.device === device)
    const subnets = createAddressSet(earlier.flatMap(other => other.cidr ?? []))
    const isSecondary = isIPv4(address) && containsAddress(subnets, address)
    return { address, device, isSecondary, hasSubnet: !/\/(32|128)$/.test(cidr ?? '') }
  })
  return [...all.filter(({ address }) => isIPv4(address)), ...all.filter(({ address }) => isIPv6(address))]
}

/** Omits /32 and /128 addresses, which are often virtual, unless their family has no others, as on some clouds. */
export function preferSubnets (all: readonly InterfaceAddress[]): readonly InterfaceAddress[] {
  const familiesWithSubnet = all.filter(({ hasSubnet }) => hasSubnet).map(({ address }) => isIP(address))
  return all.filter(({ address, hasSubnet }) => hasSubnet || !familiesWithSubnet.includes(isIP(address)))
}

/** Returns the addresses from {@link listInterfaceAddresses} that {@link preferSubnets} keeps. */
export function hostAddresses (interfaces = networkInterfaces(), ipv6Table = readIpv6Table()): string[] {
  return preferSubnets(listInterfaceAddresses(interfaces, ipv6Table)).map(({ address }) => address)
}

function readIpv6Table (): string {
  try {
    return readFileSync('/proc/net/if_inet6', 'utf8')
  } catch {
    return '' // IPv6 is disabled, or this is not Linux.
  }
}

/** IFA_F_TEMPORARY and IFA_F_DEPRECATED. The kernel replaces a temporary address (RFC 8981) about once a day. */
const EXPIRING_FLAGS = 0x01 | 0x20

function listExpiringAddresses (ipv6Table: string): string[] {
  return [...ipv6Table.matchAll(/^([0-9a-f]{32}) \S+ \S+ \S+ (\S+)/gm)].flatMap(([, digits = '', flags = '']) => {
    const address = normalizeHost(digits.replace(/.{4}(?=.)/g, '$&:'))
    return (Number.parseInt(flags, 16) & EXPIRING_FLAGS) === 0 ? [] : [address]
  })
}

function stripBrackets (host: string): string {
  return host.replace(/^\[|\]$/g, '')
}

/** Converts an IPv4-mapped address (`::ffff:192.0.2.1`), as reported by dual-stack sockets, to plain IPv4. */
export function unmapIPv4 (address: string): string {
  return address.replace(/^::ffff:(?=\d+\.)/, '')
}

/** Reports whether the host of a URL is a name below a DNS domain. */
export function isInDomain (domain: string, url: string): boolean {
  return URL.canParse(url) && urlHost(url).endsWith(`.${domain.toLowerCase()}`)
}
