/** Determines whether a request's source address can serve as evidence of the client's host. */
import fp from 'fastify-plugin'
import { containsAddress, createAddressSet, unmapIPv4 } from '../../lib/net.ts'
import { requireToken } from './auth.ts'

const PROXY_HEADERS = ['forwarded', 'x-forwarded-for', 'via']

declare module 'fastify' {
  interface FastifyRequest {
    /**
     * Returns the remote address of the TCP connection, or undefined if it may belong to a proxy. Never returns an
     * address from a header.
     *
     * A TCP proxy on another host is undetectable unless it is in `trustProxy`. The address therefore counts only if
     * the token grants the CA keys, as every k0s token does: its holder gains no privilege by impersonating a host.
     */
    directAddress: () => string | undefined
  }
}

export interface SourceAddressOptions {
  /** Addresses or ranges of the proxies whose X-Forwarded-For is trusted. */
  readonly trustProxy: readonly string[]
}

export default fp<SourceAddressOptions>(async (app, { trustProxy }) => {
  const proxies = createAddressSet(trustProxy)
  app.decorateRequest('directAddress', function () {
    const { headers, socket: { remoteAddress, localAddress } } = this
    if (remoteAddress === undefined || !requireToken(this).caKeys) return undefined
    const mayBeProxy = remoteAddress === localAddress ||
      PROXY_HEADERS.some(name => name in headers) ||
      containsAddress(proxies, remoteAddress)
    return mayBeProxy ? undefined : unmapIPv4(remoteAddress)
  })
}, { name: 'source-address', dependencies: ['lockkeeper-auth'] })
