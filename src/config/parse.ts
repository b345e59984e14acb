/** Reads the text of an option into its value. commander tells what is wrong in one line that names the option. */
import { isIP } from 'node:net'
import { resolve } from 'node:path'
import { InvalidArgumentError } from 'commander'
import { parsePeerUrl } from '../admission/rules/peer-url.ts'
import { formatDuration, parseDuration } from '../lib/duration.ts'

/** @throws InvalidArgumentError with a sentence that says what is expected */
export type OptionParser<T> = (text: string) => T

/** A host to listen on, undefined for all addresses, and a port. */
export interface ListenAddress {
  readonly host: string | undefined
  readonly port: number
}

export function rejectValue (why: string): never {
  throw new InvalidArgumentError(why)
}

export const anyText: OptionParser<string> = text => text

/** Absolute: a server tells other commands, which run elsewhere, where its files are. */
export const path: OptionParser<string> = text => resolve(text)

export function listOf<T> (parse: OptionParser<T>): OptionParser<readonly T[]> {
  return text => {
    const parts = text.split(',').map(part => part.trim()).filter(part => part !== '')
    return parts.length === 0 ? rejectValue('It must not be empty.') : parts.map(parse)
  }
}

/** Both ends allowed. Milliseconds. */
export function duration (leastMs: number, mostMs: number): OptionParser<number> {
  return text => {
    const parsed = parseDuration(text)
    if (!parsed.ok) return rejectValue(`${parsed.message}.`)
    if (parsed.ms >= leastMs && parsed.ms <= mostMs) return parsed.ms
    return rejectValue(`It must be from ${formatDuration(leastMs)} to ${formatDuration(mostMs)}.`)
  }
}

export function integer (least: number, most: number): OptionParser<number> {
  return text => {
    const value = /^\d{1,9}$/.test(text) ? Number(text) : NaN
    return value >= least && value <= most ? value : rejectValue(`It must be a whole number from ${least} to ${most}.`)
  }
}

export function oneOf (...choices: readonly string[]): OptionParser<string> {
  return text => choices.includes(text) ? text : rejectValue(`It must be one of ${choices.join(', ')}.`)
}

export const listenAddress: OptionParser<ListenAddress> = text => {
  const [, bracketed, bare, port] = /^(?:\[([^\]]*)\]|([^:[\]]*)):(\d{1,5})$/.exec(text) ?? []
  if (port === undefined || Number(port) > 65_535) {
    return rejectValue('Write host:port, [IPv6]:port, or :port for all addresses.')
  }
  if (bracketed !== undefined && isIP(bracketed) !== 6) return rejectValue(`${bracketed} is not an IPv6 address.`)
  const host = bracketed ?? bare ?? ''
  const isAny = host === '' || host === '0.0.0.0' || host === '::'
  return { host: isAny ? undefined : host, port: Number(port) }
}

export const httpsUrl: OptionParser<string> = text => {
  const url = URL.canParse(text) ? new URL(text) : undefined
  const isSound = url?.protocol === 'https:' && url.username === '' && url.search === '' && url.hash === ''
  return isSound ? text.replace(/(?<!\/)\/+$/, '') : rejectValue('It must be an https URL such as https://join.example:9443.')
}

export const peerUrl: OptionParser<string> = text => {
  const canonical = parsePeerUrl(text)
  return canonical.ok ? text : rejectValue(`${canonical.message}.`)
}

export const etcdEndpoint: OptionParser<string> = text => {
  const isSound = /^https?:\/\/[^/?#@]+:\d+\/?$/.test(text) && URL.canParse(text)
  return isSound ? text.replace(/\/$/, '') : rejectValue(`${text} is not an etcd client URL (https://192.0.2.1:2379).`)
}

export const hostName: OptionParser<string> = text => {
  const isName = /^(\*\.)?[a-z0-9]([a-z0-9.-]*[a-z0-9])?$/i.test(text)
  return isName || isIP(text) !== 0 ? text : rejectValue(`${text} is neither a host name nor an IP address.`)
}

export const addressRange: OptionParser<string> = text => {
  const [address = '', bits = '0', ...more] = text.split('/')
  const mostBits = isIP(address) === 4 ? 32 : 128
  const isSound = isIP(address) !== 0 && more.length === 0 && /^\d{1,3}$/.test(bits) && Number(bits) <= mostBits
  return isSound ? text : rejectValue(`${text} is neither an IP address nor a range such as 10.0.0.0/8.`)
}
