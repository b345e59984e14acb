/** Where the server listens, and where others reach it. */
import { once } from 'node:events'
import { createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import type { ServeFlags } from '../config/options.ts'
import { hostAddresses, urlHost } from '../lib/net.ts'
import { resolveHost } from '../lib/dns.ts'
import { UsageError } from '../lib/errors.ts'

/**
 * The host at which others reach the server and its own member: where it listens; or else, of its addresses, that in
 * `--external-url`, which may also be a balancer's, or the likeliest.
 */
export async function chooseAdvertiseHost ({ listen, externalUrl }: ServeFlags): Promise<string> {
  if (listen.host !== undefined) return listen.host
  const own = hostAddresses()
  const named = externalUrl === undefined ? [] : await resolveHost(urlHost(externalUrl))
  return named.find(address => own.includes(address)) ?? own[0] ?? '127.0.0.1'
}

/**
 * @returns where to listen: for all addresses those of IPv6 too, where the machine has any
 * @throws UsageError when nobody can listen there
 */
export async function checkListenAddress ({ listen: { host, port }, k0s }: ServeFlags): Promise<string> {
  const server = createServer()
  try {
    server.listen(port, host)
    await once(server, 'listening')
    const { address } = server.address() as AddressInfo
    server.close()
    return address
  } catch (error) {
    throw new UsageError(`--listen: ${whyNotThere(error as NodeJS.ErrnoException, port, k0s !== undefined)}`)
  }
}

function whyNotThere ({ code, message }: NodeJS.ErrnoException, port: number, isK0s: boolean): string {
  if (code === 'EACCES') return `port ${port} needs root; choose one above 1023`
  if (code !== 'EADDRINUSE') return message
  const remedy = isK0s
    ? 'if it is k0s\'s own join API, start k0s with `k0s controller --disable-components=control-api`'
    : `choose another one, such as --listen 127.0.0.1:${port + 1}`
  return `port ${port} is taken by another program; ${remedy}`
}
