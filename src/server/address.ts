/** The server's listen address and advertised address. */
import { isIPv6 } from 'node:net'
import type { ServeFlags } from '../config/options.ts'
import { errorMessage, hasErrorCode, UsageError } from '../lib/errors.ts'
import { bindBriefly, hostAddresses, isLoopback, urlHost } from '../lib/net.ts'

/**
 * Returns the host to advertise for the server. In order of preference: the --listen host, the host of the local
 * member, or the first local address. The external URL plays no part, because it is shared with other hosts.
 */
export function chooseAdvertiseHost ({ listen }: Pick<ServeFlags, 'listen'>, memberPeerUrl?: string): string {
  if (listen.host !== undefined) return listen.host
  if (memberPeerUrl !== undefined && !isLoopback(urlHost(memberPeerUrl))) return urlHost(memberPeerUrl)
  return hostAddresses()[0] ?? '127.0.0.1'
}

/**
 * Checks that the --listen address is available by binding it briefly.
 * @returns the IP address to bind. For all interfaces, this is `::` if the host supports IPv6.
 * @throws UsageError if the address cannot be bound
 */
export async function checkListenAddress (
  { listen: { host, port }, k0s }: Pick<ServeFlags, 'listen' | 'k0s'>
): Promise<string> {
  try {
    return (await bindBriefly(host, port)).address
  } catch (error) {
    throw toListenError(error, { host, port }, k0s !== undefined)
  }
}

function toListenError (cause: unknown, { host = '', port }: ServeFlags['listen'], isK0s: boolean): UsageError {
  const prefix = `cannot listen on port ${port}`
  if (hasErrorCode(cause, 'EACCES')) {
    return new UsageError(`${prefix}: permission denied`,
      { code: 'InsufficientPrivileges', cause, hint: 'Run as root, or set --listen to a port above 1023' })
  }
  if (hasErrorCode(cause, 'EADDRINUSE')) {
    const remediation = isK0s
      ? 'If the built-in k0s join API is using it, run `lockkeeper install server --k0s`, ' +
      'or start k0s with --disable-components=control-api'
      : `Choose a different port, such as --listen ${isIPv6(host) ? `[${host}]` : host}:${port + 1}. ` +
        'A second server on this host also needs its own --data-dir'
    return new UsageError(`${prefix}: address already in use`, { cause, hint: remediation })
  }
  return new UsageError(`${prefix}: ${errorMessage(cause)}`, { cause, hint: 'Check --listen' })
}
