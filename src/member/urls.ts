/** Default URLs for a member, whether it shares the server's host (`npm start`) or has its own. */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, isIPv6 } from 'node:net'
import { findFreePort, preferPort } from '../lib/free-port.ts'
import { hostAddresses, urlHost, isLoopback, formatUrl } from '../lib/net.ts'
import { UsageError } from '../lib/errors.ts'

const PEER_PORT = 2380
const CLIENT_PORT = 2379
/** Ample for a connection to this host itself. */
const LOOK_TIMEOUT_MS = 1_000

/** Whether any program accepts connections there. */
export async function isListening (url: string): Promise<boolean> {
  const socket = connect({ host: urlHost(url), port: Number(new URL(url).port), timeout: LOOK_TIMEOUT_MS })
  try {
    return await Promise.race([once(socket, 'connect').then(() => true), once(socket, 'timeout').then(() => false)])
  } catch {
    return false
  } finally {
    socket.destroy()
  }
}

/**
 * Keeps a client URL that other hosts may know. With TLS it is on the member's address, so that clients elsewhere can
 * use it; without, on loopback.
 * @param before the member's client URL so far
 */
export async function chooseClientUrl (peerUrl: string, before: string | undefined): Promise<string> {
  if (before !== undefined && !isLoopback(urlHost(before))) return before
  const host = urlHost(peerUrl)
  const port = await preferPort(before === undefined ? CLIENT_PORT : Number(new URL(before).port))
  if (peerUrl.startsWith('http:')) return formatUrl('http', '127.0.0.1', port)
  return formatUrl('https', isLoopback(host) ? '127.0.0.1' : host, port)
}

/**
 * @param server the join server's URL; the other members are reached the same way
 * @param before what was tried before: the server may have let it in, and its answer been lost
 * @returns peer URLs that may lead here, the likeliest first
 */
export async function possiblePeerUrls (server: string, before: string | undefined): Promise<readonly string[]> {
  const address = await addressTowards(server)
  if (isLoopback(address)) {
    return [before !== undefined && isLoopback(urlHost(before)) ? before : formatUrl('https', address, await findFreePort())]
  }
  // Firewalls are open for the usual port. On the server's own host, which is for trying it out, that may be taken.
  const port = address === urlHost(server) ? await preferPort(PEER_PORT) : PEER_PORT
  const own = hostAddresses()
  const hosts = own.includes(address) ? [address, ...own] : [...own, address]
  const urls = hosts.map(host => formatUrl('https', host, port))
  return [...new Set(before === undefined ? urls : [before, ...urls])]
}

/** This host's address on the route to another host. Connecting a UDP socket finds it, and sends nothing. */
async function addressTowards (url: string): Promise<string> {
  const host = urlHost(url)
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
  try {
    socket.connect(Number(new URL(url).port || 443), host)
    await once(socket, 'connect')
    return socket.address().address
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error)
    throw new UsageError(`--peer-url: found no address of this host towards ${host} (${why}): ` +
      'give one, such as https://10.0.0.2:2380')
  } finally {
    socket.close()
  }
}
