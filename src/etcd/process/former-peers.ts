/**
 * Finds the members of another cluster that take this host for one of theirs. They dial a missing member for as long as
 * it is on their member list, each some ten times a second (100 ms after each failure; etcd 3.4 to 3.7). A host that
 * has lost its disk can thus hear that it was a member.
 */
import { once } from 'node:events'
import { createServer } from 'node:net'
import type { Server } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { urlHost, isLoopback, unmapIPv4 } from '../../lib/net.ts'

/** Other members on this host are refused at once, and dial again within a tenth of this time. */
const LISTEN_AT_HOME_MS = 1_000
/** Members on other hosts may need their dial timeout of 2 s first, and our network may come up late. */
const LISTEN_MS = 5_000
/** Load balancers and scanners call less often than this. */
const CALLS_OF_A_MEMBER = 5
const CALLS_WITHIN_MS = 2_000
/** The first byte of a TLS handshake (RFC 8446, 5.1), or the start of etcd's request over plain http. */
const MEMBER_REQUEST = /^(\x16|(GET|POST) \/raft)/
/** What etcd logs when it rejects one, for a certificate of another CA or for another cluster ID (3.4 to 3.7). */
const REJECTED_MEMBER =
  /"msg":"(?:rejected connection|request cluster ID mismatch).*"remote-(?:addr|peer-server-name)":"(.+?)(?::\d+)?"/
/** Bounds matching time. The line quotes text that the rejected peer controls. */
const MAX_LINE_LENGTH = 2_000

/** Finds such members in the log of a running etcd. */
export function createFormerPeerDetector (): { readonly scanLine: (line: string) => void, readonly detected: Promise<string> } {
  let find: (caller: string) => void
  const found = new Promise<string>(resolve => { find = resolve })
  let heard: Array<{ readonly from: string, readonly atMs: number }> = []
  return {
    scanLine (line) {
      const from = REJECTED_MEMBER.exec(line.slice(0, MAX_LINE_LENGTH))?.[1]
      if (from === undefined || isLoopback(from)) return
      const nowMs = performance.now()
      heard = [...heard.filter(({ atMs }) => nowMs - atMs < CALLS_WITHIN_MS), { from, atMs: nowMs }]
      if (heard.filter(call => call.from === from).length >= CALLS_OF_A_MEMBER) find(from)
    },
    detected: found
  }
}

/**
 * Listens for such members where an etcd is about to start. Off loopback, that is at all addresses of the host, for the
 * cluster may know it by another one.
 * @param signal ends it early
 * @returns the addresses of the members
 * @throws Error when it cannot listen there; the code is EADDRINUSE when another program does
 */
export async function listenForFormerPeers (peerUrl: string, signal: AbortSignal): Promise<readonly string[]> {
  const { port } = new URL(peerUrl)
  const own = urlHost(peerUrl)
  const isAtHome = isLoopback(own)
  const calls = new Map<string, number>()
  const server = createServer(socket => {
    const from = unmapIPv4(socket.remoteAddress ?? '')
    socket.on('error', () => undefined)
    socket.once('data', data => {
      if (MEMBER_REQUEST.test(data.toString('latin1'))) calls.set(from, (calls.get(from) ?? 0) + 1)
      socket.destroy()
    })
    socket.setTimeout(LISTEN_MS, () => { socket.destroy() })
  })
  await (isAtHome ? listen(server, port, own) : listen(server, port).catch(async () => listen(server, port, own)))
  // Node may collect an AbortSignal.timeout within AbortSignal.any as garbage, and then it never ends this.
  await pause(isAtHome ? LISTEN_AT_HOME_MS : LISTEN_MS, undefined, { signal }).catch(() => undefined)
  server.close()
  // Calls over loopback come from a cluster within this host, which has no members on others.
  return [...calls]
    .filter(([address, count]) => count >= CALLS_OF_A_MEMBER && isLoopback(address) === isAtHome)
    .map(([address]) => address)
}

async function listen (server: Server, port: string, host?: string): Promise<void> {
  server.listen(Number(port), host)
  await once(server, 'listening')
}
