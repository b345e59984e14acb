/**
 * Validates a joiner's peer URL and node name.
 *
 * etcd detects duplicate peer URLs by string comparison, so it treats `https://HOST:2380` and `https://host:2380` as
 * different members. Every URL is therefore normalized before it is compared or passed to MemberAdd.
 */
import { isIPv4, isIPv6 } from 'node:net'
import { containsAddress, createAddressSet, isLoopback } from '../../lib/net.ts'
import type { Result } from '../../lib/result.ts'

/** RFC 1035, 2.3.4 */
const MAX_HOST_LENGTH = 253
/** Member names are usually host names. etcd itself has no limit. */
export const MAX_NODE_LENGTH = 255
const MAX_PORT = 65_535

const URL_PARTS = /^(?<scheme>https?):\/\/(?<host>\[[^\]]*\]|[^[\]:]+):(?<port>\d{1,5})$/i
const HOST_LABEL = /^[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?$/

/** Enough for host names, IP addresses without a zone, and the paths of Unix sockets. */
const PLAIN_URL = /^[\w.:/@+[\]-]+$/

/** Characters that would break a `name=url` list or a log line, and lone surrogates, which UTF-8 cannot encode. */
const INVALID_NAME_CHARACTER = /[=,\p{Cc}\p{Cs}\p{Zl}\p{Zp}]/u

/** Unspecified, link-local, multicast and broadcast addresses, and cloud metadata services. */
const FORBIDDEN_ADDRESSES = createAddressSet([
  '0.0.0.0/8', '169.254.0.0/16', '224.0.0.0/4', '255.255.255.255',
  '::', 'fe80::/10', 'ff00::/8', 'fd00:ec2::254', 'fd20:ce::254',
  // Alibaba, Azure, Oracle
  '100.100.100.200', '168.63.129.16', '192.0.0.192'
])
const FORBIDDEN_ADDRESS_HINT = 'link-local, multicast, unspecified and cloud metadata addresses cannot be peers'

/**
 * Validates a peer URL and normalizes it to a lowercase scheme and host, compressed IPv6 and an explicit port. Like
 * etcd, it requires a port and rejects a path (client/pkg/types/urls.go).
 *
 * Addresses that cannot belong to a peer are rejected, because the server sends requests to this URL.
 */
export function parsePeerUrl (text: string): Result<{ url: string }> {
  const parts = URL_PARTS.exec(text)?.groups
  if (parts === undefined) return { ok: false, message: explainMalformedUrl(text) }
  const { scheme = '', host: rawHost = '', port: rawPort = '' } = parts

  const port = Number(rawPort)
  if (port < 1 || port > MAX_PORT) return { ok: false, message: `port ${rawPort} is not between 1 and ${MAX_PORT}` }

  const host = parsePeerHost(rawHost)
  if (host === undefined) return { ok: false, message: `"${rawHost}" is neither a host name nor an IP address` }
  if (containsAddress(FORBIDDEN_ADDRESSES, host)) {
    return { ok: false, message: `${host} is a forbidden address: ${FORBIDDEN_ADDRESS_HINT}` }
  }

  return { ok: true, url: `${scheme.toLowerCase()}://${host}:${port}` }
}

/**
 * Returns an error message if a joiner at `url` and the existing members could not connect to each other.
 *
 * @param url a normalized URL from {@link parsePeerUrl}
 * @param clusterPeerUrls the members' peer URLs in any form; unparsable URLs are ignored
 */
export function validatePeerUrlForCluster (url: string, clusterPeerUrls: readonly string[]): string | undefined {
  const peers = clusterPeerUrls.map(parseSchemeAndHost).filter(peer => peer !== undefined)
  const joiner = parseSchemeAndHost(url)
  if (joiner === undefined || peers.length === 0) return undefined

  const schemes = [...new Set(peers.map(peer => peer.scheme))]
  const remotePeer = peers.find(peer => !isLoopback(peer.host))
  if (isLoopback(joiner.host) && remotePeer !== undefined) {
    return `${joiner.host} is a loopback address, so the member at ${remotePeer.host} cannot reach the joiner`
  }
  if (!isLoopback(joiner.host) && remotePeer === undefined) {
    const scheme = schemes.includes('https') ? 'https' : 'http'
    // etcd would add the member, but the member would fail to start (tested on 3.5.30 and 3.6.17).
    return 'the members use loopback addresses, and the joiner does not. ' +
      `To join on their host, add \`--peer-url ${scheme}://127.0.0.1:PORT\`, with a free port. ` +
      'See "The members are on loopback" in docs/runbooks.md'
  }
  // During a rolling migration to TLS the cluster uses both schemes, and either is acceptable.
  if (!schemes.includes(joiner.scheme)) {
    return `peer URLs in this cluster use ${schemes.join(' and ')}, not ${joiner.scheme}. If the members ` +
      `do listen with ${joiner.scheme}, correct their URLs with \`etcdctl member update ID --peer-urls=URL\``
  }
  return undefined
}

/**
 * Returns an error message if any of the addresses that `url` resolves to is forbidden or outside `ranges`.
 *
 * @param ranges the `--peer-cidr` ranges; an empty list imposes no restriction
 */
export function validatePeerAddresses (
  url: string, addresses: readonly string[], ranges: readonly string[]
): string | undefined {
  const isForbidden = addresses.some(address => containsAddress(FORBIDDEN_ADDRESSES, address))
  if (isForbidden) return `${url} resolves to a forbidden address: ${FORBIDDEN_ADDRESS_HINT}`
  if (ranges.length === 0) return undefined
  const allowed = createAddressSet(ranges)
  const isAllowed = addresses.every(address => containsAddress(allowed, address))
  return isAllowed ? undefined : `${url} resolves to an address outside --peer-cidr (${ranges.join(', ')})`
}

/** Normalizes a peer URL for comparison. Invalid URLs, which manually added members may have, are returned as is. */
export function normalizePeerUrl (text: string): string {
  const parsed = parsePeerUrl(text)
  return parsed.ok ? parsed.url : text
}

/**
 * Reports whether a member's URL has no character that could end or expand a value in a list, a shell or an
 * environment file. Any etcd client can set a peer URL, and etcd accepts almost anything in its query.
 */
export function isPlainUrl (url: string): boolean {
  return PLAIN_URL.test(url)
}

/** Returns the plain peer URLs of each member that has any. See {@link isPlainUrl}. */
export function selectPlainUrls (urlsByMember: ReadonlyArray<readonly string[]>): string[][] {
  return urlsByMember.map(urls => urls.filter(isPlainUrl)).filter(urls => urls.length > 0)
}

/** Returns an error message if `node` is not a valid member name. */
export function validateNodeName (node: string): string | undefined {
  if (node === '') return 'node cannot be empty'
  if (node.length > MAX_NODE_LENGTH) return `node is longer than ${MAX_NODE_LENGTH} characters`
  if (INVALID_NAME_CHARACTER.test(node)) return 'node must not contain "=", "," or control characters'
  return undefined
}

function parsePeerHost (raw: string): string | undefined {
  if (raw.startsWith('[')) {
    const address = raw.slice(1, -1)
    // A zone ID, as in "fe80::1%eth0", is meaningless on other hosts.
    if (!isIPv6(address) || address.includes('%')) return undefined
    // The URL class produces the RFC 5952 form: compressed and lowercase.
    return new URL(`http://[${address}]`).hostname
  }
  if (isIPv4(raw)) return raw
  const name = raw.toLowerCase()
  // A trailing dot marks an absolute name. It is preserved because it affects DNS and certificate matching.
  const labels = name.replace(/\.$/, '').split('.')
  const hasNumericTld = /^(?:\d+|0x[0-9a-f]*)$/.test(labels.at(-1) ?? '')
  if (name.length > MAX_HOST_LENGTH || hasNumericTld) return undefined
  // URL.canParse also rejects invalid Punycode, such as `xn--a`.
  return labels.every(label => HOST_LABEL.test(label)) && URL.canParse(`http://${name}`) ? name : undefined
}

function explainMalformedUrl (text: string): string {
  const rest = /^https?:\/\/(.*)$/is.exec(text)?.[1]
  if (rest === undefined) return 'URL must begin with https:// or http://'
  if (/[/?#]/.test(rest)) return 'URL must not contain a path, query or fragment'
  if (rest.includes('@')) return 'URL must not contain a username or password'
  if (/:.*:/.test(rest) && !rest.startsWith('[')) {
    return 'an IPv6 address must be in brackets, as in https://[2001:db8::1]:2380'
  }
  if (!/:\d+$/.test(rest)) return 'URL must include a port, as in https://host:2380'
  return 'URL must have the form https://host:port'
}

/** Returns the scheme and host of a peer URL, or undefined for other URL forms such as `unix://`. */
function parseSchemeAndHost (text: string): { readonly scheme: string; readonly host: string } | undefined {
  const parts = URL_PARTS.exec(text)?.groups
  if (parts?.['scheme'] === undefined || parts['host'] === undefined) return undefined
  return { scheme: parts['scheme'].toLowerCase(), host: parts['host'].toLowerCase() }
}
