/**
 * Checks what a joiner says about itself: its peer URL and its name.
 *
 * etcd finds duplicate peer URLs by comparing strings, so `https://HOST:2380` and `https://host:2380` would be two
 * members to it. Therefore every URL is in one canonical form before it is compared or given to MemberAdd.
 */
import { isIPv4, isIPv6 } from 'node:net'
import { createAddressSet, containsAddress, isLoopback } from '../../lib/net.ts'

export type PeerUrlResult =
  | { readonly ok: true; readonly url: string }
  | { readonly ok: false; readonly message: string }

/** RFC 1035, 2.3.4 */
const MAX_HOST_LENGTH = 253
/** Member names are usually host names. etcd itself has no limit. */
const MAX_NODE_LENGTH = 255
const MAX_PORT = 65_535

const URL_PARTS = /^(?<scheme>https?):\/\/(?<host>\[[^\]]*\]|[^[\]:]+):(?<port>\d{1,5})$/i
const HOST_LABEL = /^[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?$/

/** What would break `name=url,name=url` or a log line, and unpaired surrogates, which UTF-8 cannot encode. */
const NOT_IN_A_NODE_NAME = /[=,\p{Cc}\p{Cs}\p{Zl}\p{Zp}]/u

/** Unspecified, link-local, multicast and broadcast addresses, and those where clouds tell a host its secrets. */
const NEVER_A_PEER = createAddressSet([
  '0.0.0.0/8', '169.254.0.0/16', '224.0.0.0/4', '255.255.255.255',
  '::', 'fe80::/10', 'ff00::/8', 'fd00:ec2::254', 'fd20:ce::254',
  // Alibaba, Azure, Oracle
  '100.100.100.200', '168.63.129.16', '192.0.0.192'
])
const WHY_NEVER = 'link-local, multicast and unspecified addresses, and those of cloud metadata, are refused'

/**
 * The canonical form of a peer URL: lower-case scheme and host, bracketed and compressed IPv6, explicit port. etcd also
 * requires the port and allows no path (client/pkg/types/urls.go).
 *
 * Addresses at which no peer can be are refused: the server would call whatever is there.
 */
export function parsePeerUrl (text: string): PeerUrlResult {
  const parts = URL_PARTS.exec(text)?.groups
  if (parts === undefined) return { ok: false, message: whyMalformed(text) }
  const { scheme = '', host: rawHost = '', port: rawPort = '' } = parts

  const port = Number(rawPort)
  if (port < 1 || port > MAX_PORT) return { ok: false, message: `port ${rawPort} is not between 1 and ${MAX_PORT}` }

  const host = canonicalHost(rawHost)
  if (host === undefined) return { ok: false, message: `"${rawHost}" is neither a host name nor an IP address` }
  if (containsAddress(NEVER_A_PEER, host)) return { ok: false, message: `${host} is no address of a peer: ${WHY_NEVER}` }

  return { ok: true, url: `${scheme.toLowerCase()}://${host}:${port}` }
}

/**
 * Why a joiner at `url` cannot join a cluster whose members are at `clusterPeerUrls`; undefined if it can.
 *
 * @param url in canonical form, from {@link parsePeerUrl}
 * @param clusterPeerUrls as they are in etcd, in any form; those that cannot be parsed are ignored
 */
export function validatePeerUrlForCluster (url: string, clusterPeerUrls: readonly string[]): string | undefined {
  const peers = clusterPeerUrls.map(split).filter(peer => peer !== undefined)
  const joiner = split(url)
  if (joiner === undefined || peers.length === 0) return undefined

  // While a cluster moves to TLS member by member, it has both schemes, and either will do.
  const schemes = new Set(peers.map(peer => peer.scheme))
  if (!schemes.has(joiner.scheme)) {
    return `the members of this cluster use ${[...schemes].join(' and ')} between them, not ${joiner.scheme}`
  }
  const elsewhere = peers.find(peer => !isLoopback(peer.host))
  if (isLoopback(joiner.host) && elsewhere !== undefined) {
    return `${joiner.host} is a loopback address, and the member at ${elsewhere.host} cannot reach the joiner there`
  }
  if (!isLoopback(joiner.host) && elsewhere === undefined) {
    // etcd itself would let the joiner in, which then could not start (tried on 3.5.30 and 3.6.17).
    return 'the members of this cluster use loopback addresses, ' +
      `so a joiner at ${joiner.host} cannot reach them. ` +
      'If Lockkeeper runs the etcd, restart it with `lockkeeper serve --listen :9443`. ' +
      'Otherwise, set `--listen-peer-urls` of each etcd to its host\'s address, ' +
      `then run \`etcdctl member update ID --peer-urls=${joiner.scheme}://HOST:2380\``
  }
  return undefined
}

/**
 * Why a joiner whose peer URL leads to `addresses` may not join; undefined if it may.
 *
 * @param ranges `--peer-cidr`; none for any address
 */
export function validatePeerAddresses (
  url: string, addresses: readonly string[], ranges: readonly string[]
): string | undefined {
  const isRefused = addresses.some(address => containsAddress(NEVER_A_PEER, address))
  if (isRefused) return `${url} leads to no address of a peer: ${WHY_NEVER}`
  if (ranges.length === 0) return undefined
  const allowed = createAddressSet(ranges)
  const isAllowed = addresses.every(address => containsAddress(allowed, address))
  return isAllowed ? undefined : `${url} does not lead to the addresses that may join (${ranges.join(', ')})`
}

/**
 * A peer URL from etcd, for comparison with canonical ones. One that we would not accept (somebody may have added it by
 * hand) is returned as it is.
 */
export function normalizePeerUrl (text: string): string {
  const canonical = parsePeerUrl(text)
  return canonical.ok ? canonical.url : text
}

/** Why `node` cannot be a member's name; undefined if it can. */
export function validateNodeName (node: string): string | undefined {
  if (node === '') return 'node cannot be empty'
  if (node.length > MAX_NODE_LENGTH) return `node is longer than ${MAX_NODE_LENGTH} characters`
  if (NOT_IN_A_NODE_NAME.test(node)) return 'node must not contain "=", "," or control characters'
  return undefined
}

function canonicalHost (raw: string): string | undefined {
  if (raw.startsWith('[')) {
    const address = raw.slice(1, -1)
    // A zone, as in "fe80::1%eth0", has a meaning on one host only.
    if (!isIPv6(address) || address.includes('%')) return undefined
    // URL writes IPv6 as RFC 5952 asks: compressed, in lower case.
    return new URL(`http://[${address}]`).hostname
  }
  if (isIPv4(raw)) return raw
  const name = raw.toLowerCase()
  // A dot at the end makes a name absolute. It matters to resolvers and certificates, so it is kept.
  const labels = name.replace(/\.$/, '').split('.')
  const endsInANumber = /^(?:\d+|0x[0-9a-f]*)$/.test(labels.at(-1) ?? '')
  if (name.length > MAX_HOST_LENGTH || endsInANumber) return undefined
  // URL also rejects invalid Punycode, such as `xn--a`.
  return labels.every(label => HOST_LABEL.test(label)) && URL.canParse(`http://${name}`) ? name : undefined
}

function whyMalformed (text: string): string {
  const rest = /^https?:\/\/(.*)$/is.exec(text)?.[1]
  if (rest === undefined) return 'it must begin with https:// or http://'
  if (/[/?#]/.test(rest)) return 'it must have no path, query or fragment'
  if (rest.includes('@')) return 'it must have no user or password'
  if (/:.*:/.test(rest) && !rest.startsWith('[')) {
    return 'an IPv6 address must be in brackets, as in https://[2001:db8::1]:2380'
  }
  if (!/:\d+$/.test(rest)) return 'it must name a port, as in https://host:2380'
  return 'it is not a URL of the form https://host:port'
}

/** Scheme and host of a peer URL from etcd; undefined if it has another form, e.g. `unix://…`. */
function split (text: string): { readonly scheme: string; readonly host: string } | undefined {
  const parts = URL_PARTS.exec(text)?.groups
  if (parts?.['scheme'] === undefined || parts['host'] === undefined) return undefined
  return { scheme: parts['scheme'].toLowerCase(), host: parts['host'].toLowerCase() }
}
