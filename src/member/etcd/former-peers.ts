/**
 * Detects former peers: members of an existing cluster that still list this host as a member. They redial a missing
 * member 100 ms after each failure (etcd 3.4 to 3.7), so even a host that has lost its disk can discover that it
 * belongs to a cluster.
 */
import { once } from 'node:events'
import { createServer } from 'node:net'
import type { Server } from 'node:net'
import { systemClock } from '../../lib/clock.ts'
import { isLoopback, unmapIPv4, urlHost } from '../../lib/net.ts'

/** Dials over loopback fail immediately, so a local peer retries about ten times in this period. */
const LOOPBACK_LISTEN_MS = 1_000
/** A remote peer may first have to wait out its 2 s dial timeout, and this host's network may come up late. */
const NETWORK_LISTEN_MS = 5_000
/** A source counts as a peer after this many dials. Load balancers and port scanners connect less often. */
const MIN_DIALS = 5
/** Matches the first byte of a TLS handshake (RFC 8446, section 5.1), or a Raft request over plain HTTP. */
const PEER_REQUEST = /^(\x16|(GET|POST) \/raft)/

/**
 * Listens briefly for former peers on the port that etcd is about to use. Unless the URL is on loopback, this listens
 * on all interfaces, because the cluster may know the host by a different address.
 * @param signal stops listening early
 * @returns the IP addresses of the former peers
 * @throws Error if the port cannot be bound, with code EADDRINUSE if it is in use
 */
export async function listenForFormerPeers (peerUrl: string, signal: AbortSignal): Promise<readonly string[]> {
  const { port } = new URL(peerUrl)
  const host = urlHost(peerUrl)
  const isOnLoopback = isLoopback(host)
  const dialCounts = new Map<string, number>()
  const server = createServer(socket => {
    const source = unmapIPv4(socket.remoteAddress ?? '')
    socket.on('error', () => undefined)
    socket.once('data', data => {
      if (PEER_REQUEST.test(data.toString('latin1'))) dialCounts.set(source, (dialCounts.get(source) ?? 0) + 1)
      socket.destroy()
    })
    socket.setTimeout(NETWORK_LISTEN_MS, () => { socket.destroy() })
  })
  // If the wildcard address is unavailable, fall back to the advertised address.
  if (isOnLoopback) await listen(server, port, host)
  else await listen(server, port).catch(async () => listen(server, port, host))
  // Sleep rather than use AbortSignal.timeout, which Node may garbage-collect inside AbortSignal.any before it fires.
  await systemClock.sleep(isOnLoopback ? LOOPBACK_LISTEN_MS : NETWORK_LISTEN_MS, signal)
  server.close()
  // Dials over loopback come from a single-host cluster, so they count only if the peer URL is also on loopback.
  return [...dialCounts]
    .filter(([address, count]) => count >= MIN_DIALS && isLoopback(address) === isOnLoopback)
    .map(([address]) => address)
}

async function listen (server: Server, port: string, host?: string): Promise<void> {
  server.listen({ port: Number(port), host, exclusive: true })
  await once(server, 'listening')
}
