/** Parsers for option values. commander prefixes their error messages with the option name and the rejected value. */
import { isIP } from 'node:net'
import { resolve } from 'node:path'
import { InvalidArgumentError } from 'commander'
import { isPlainUrl, parsePeerUrl } from '../admission/rules/peer-url.ts'
import { formatDuration, parseDuration } from '../lib/duration.ts'
import { isSocketUrl, isWildcard, parseSocketUrl, urlHost } from '../lib/net.ts'

/** Converts the text of an option to its value, or throws InvalidArgumentError. */
export type OptionParser<T> = (text: string) => T

export interface ListenAddress {
  /** Undefined means all interfaces. */
  readonly host: string | undefined
  readonly port: number
}

/** Throws InvalidArgumentError. The message should be a sentence that describes the expected format. */
export function rejectValue (message: string): never {
  throw new InvalidArgumentError(message)
}

/** Accepts any text unchanged. */
export const anyText: OptionParser<string> = text => text

/** The limit for the reason of a pause and the description of a token, in characters. */
export const MAX_NOTE_LENGTH = 500

/** Accepts text within {@link MAX_NOTE_LENGTH}. Like JSON Schema, it counts code points. */
export const note: OptionParser<string> = text =>
  Array.from(text).length <= MAX_NOTE_LENGTH ? text : rejectValue(`Expected at most ${MAX_NOTE_LENGTH} characters.`)

/** Makes a path absolute, because the server records paths for commands that run in other working directories. */
export const path: OptionParser<string> = text => resolve(text)

/** Like {@link path}, but preserves `-`, which stands for stdin. */
export const pathOrStdin: OptionParser<string> = text => text === '-' ? text : path(text)

/** Parses the usual spellings of true and false. Returns undefined for any other text. */
export function parseBoolean (text: string): boolean | undefined {
  if (/^(true|yes|on|1)$/i.test(text)) return true
  return /^(false|no|off|0)$/i.test(text) ? false : undefined
}

/** Returns a parser for a non-empty, comma-separated list. */
export function listOf<T> (parseItem: OptionParser<T>): OptionParser<readonly T[]> {
  return text => {
    const items = text.split(',').map(item => item.trim()).filter(item => item !== '')
    return items.length === 0 ? rejectValue('Expected at least one value.') : items.map(parseItem)
  }
}

/** Parses a cluster ID, as etcd prints it. */
export function hexClusterId (text: string): string {
  return /^[0-9a-f]{1,16}$/i.test(text) ? text.toLowerCase() : rejectValue('Expected a cluster ID in hexadecimal.')
}

/** Returns a parser that converts a duration to milliseconds. Both bounds are inclusive. */
export function duration (minMs: number, maxMs: number): OptionParser<number> {
  return text => {
    const parsed = parseDuration(text)
    if (!parsed.ok) return rejectValue(`${parsed.message}.`)
    if (parsed.ms >= minMs && parsed.ms <= maxMs) return parsed.ms
    return rejectValue(`Expected a duration between ${formatDuration(minMs)} and ${formatDuration(maxMs)}.`)
  }
}

/** Returns a parser for a non-negative integer. Both bounds are inclusive. */
export function integer (min: number, max: number): OptionParser<number> {
  return text => {
    const value = Number(text)
    if (/^\d{1,9}$/.test(text) && value >= min && value <= max) return value
    return rejectValue(`Expected an integer between ${min} and ${max}.`)
  }
}

/** Returns a parser that accepts only the given choices. */
export function oneOf (...choices: readonly string[]): OptionParser<string> {
  return text => choices.includes(text) ? text : rejectValue(`Expected one of: ${choices.join(', ')}.`)
}

/** Parses `host:port`, `[IPv6]:port` or `:port`. */
export const listenAddress: OptionParser<ListenAddress> = text => {
  const [, ipv6Host, plainHost, port] = /^(?:\[([^\]]*)\]|([^:[\]]*)):(\d{1,5})$/.exec(text) ?? []
  if (port === undefined || Number(port) > 65_535) {
    return rejectValue('Expected host:port, [IPv6]:port, or :port for all interfaces.')
  }
  if (ipv6Host !== undefined && isIP(ipv6Host) !== 6) return rejectValue(`${ipv6Host} is not an IPv6 address.`)
  const host = ipv6Host ?? plainHost ?? ''
  const isAllInterfaces = host === '' || isWildcard(host)
  return { host: isAllInterfaces ? undefined : host, port: Number(port) }
}

/** Accepts an https URL with a valid host and without a login, query or fragment, and strips trailing slashes. */
export const httpsUrl: OptionParser<string> = text => {
  // After a path, the rest of a list would pass for more of that path.
  if (/[,;]\s*https?:\/\//i.test(text)) return rejectValue('Expected one https URL, not a list.')
  const url = URL.canParse(text) ? new URL(text) : undefined
  const isValid = url?.protocol === 'https:' && url.href === url.origin + url.pathname &&
    /^[^\s\p{Cc}]{1,255}$/u.test(text) && /^([\w-]+(\.[\w-]+)*\.?|\[.*\])$/.test(url.hostname)
  if (!isValid) return rejectValue('Expected an https URL, such as https://join.example:9443.')
  return text.replace(/(?<!\/)\/+$/, '')
}

/** Accepts an etcd peer URL. Strips surrounding whitespace and a trailing slash, but does not normalize the rest. */
export const peerUrl: OptionParser<string> = text => {
  const url = text.trim().replace(/\/$/, '')
  const parsed = parsePeerUrl(url)
  return parsed.ok ? url : rejectValue(`${parsed.message}.`)
}

/** Linux has 108 bytes for the path of a Unix socket, including the terminator. */
const MAX_SOCKET_PATH_LENGTH = 107

function socketEndpoint (text: string): string {
  const path = parseSocketUrl(text)?.path
  if (path !== undefined && path.length <= MAX_SOCKET_PATH_LENGTH) return text
  return rejectValue(`Expected a TLS socket with an absolute path of at most ${MAX_SOCKET_PATH_LENGTH} characters, ` +
    `such as unixs:///run/etcd/localhost:2379, but got ${text}.`)
}

/** Accepts an etcd client URL with an explicit port or a TLS socket, and strips a trailing slash. */
export const etcdEndpoint: OptionParser<string> = text => {
  if (isSocketUrl(text)) return socketEndpoint(text)
  const isValid = /^https?:\/\/[^/?#@]+:\d+\/?$/.test(text) && isPlainUrl(text) && URL.canParse(text)
  if (!isValid) return rejectValue(`Expected an etcd client URL, such as https://192.0.2.1:2379, but got ${text}.`)
  return text.replace(/\/$/, '')
}

/** Accepts a DNS name, a wildcard name or an IP address. */
export const hostName: OptionParser<string> = text => {
  const isDnsName = /^(\*\.)?[a-z0-9]([a-z0-9.-]*[a-z0-9])?$/i.test(text)
  return isDnsName || isIP(text) !== 0 ? text : rejectValue(`Expected a host name or IP address, but got ${text}.`)
}

/** A name or an address at which other hosts serve the API. */
export interface PeerName {
  readonly host: string
  readonly port?: number
}

/** Parses a DNS name or an IP address, alone or as `host:port` or `[IPv6]:port`. */
export const peerName: OptionParser<PeerName> = text => {
  if (isIP(text) !== 0 && !text.includes('%')) return { host: text }
  const [, host, port] = /^([\w.-]{1,253}|\[[\da-f:.]+\])(?::([1-9]\d*))?$/i.exec(text) ?? []
  if (host === undefined || !URL.canParse(`https://${text}`)) {
    return rejectValue(`Expected a host name or IP address, with or without a port, but got ${text}.`)
  }
  return { host: urlHost(`https://${host}`), ...port !== undefined && { port: Number(port) } }
}

/** Accepts an IP address or a CIDR range. */
export const addressRange: OptionParser<string> = text => {
  const [address = '', bits = '0', ...extra] = text.split('/')
  const maxBits = isIP(address) === 4 ? 32 : 128
  const isValid = isIP(address) !== 0 && extra.length === 0 && /^\d{1,3}$/.test(bits) && Number(bits) <= maxBits
  return isValid ? text : rejectValue(`Expected an IP address or CIDR range, such as 10.0.0.0/8, but got ${text}.`)
}

/** Accepts a minor version of etcd. */
export const minorVersion: OptionParser<string> = text =>
  /^3\.[1-9]\d?$/.test(text) ? text : rejectValue('Expected a minor version, such as 3.6.')
