/** Determines whether a request's source address can serve as evidence of the client's host. */
import type { FastifyRequest } from 'fastify'
import { containsAddress, createAddressSet, unmapIPv4 } from '../lib/net.ts'
import { requireToken } from './auth.ts'

const PROXY_HEADERS = ['forwarded', 'x-forwarded-for', 'via']

/**
 * Returns the remote address of the TCP connection, or undefined if it may belong to a proxy. Never returns an address
 * from a header.
 *
 * A TCP proxy on another host is undetectable unless it is in `trustProxy`. The address therefore counts only if the
 * token grants the CA keys, as every k0s token does: its holder gains no privilege by impersonating a host.
 */
export function getDirectSourceAddress (request: FastifyRequest, trustProxy: readonly string[]): string | undefined {
  const { headers, socket: { remoteAddress, localAddress } } = request
  if (remoteAddress === undefined || !requireToken(request).caKeys) return undefined
  const mayBeProxy = remoteAddress === localAddress ||
    PROXY_HEADERS.some(name => name in headers) ||
    containsAddress(createAddressSet(trustProxy), remoteAddress)
  return mayBeProxy ? undefined : unmapIPv4(remoteAddress)
}
