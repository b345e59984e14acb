/** Opens a connection to learn whether a port is open, and how far away its host is. */
import { once } from 'node:events'
import { connect, isIP } from 'node:net'
import type { Socket } from 'node:net'
import { hasErrorCode } from './errors.ts'
import { isSocketUrl, urlHost, urlPort } from './net.ts'

/** `failed` means that no name server gave an answer. Only `not-found` says anything about the name. */
export type LookupFailure = 'not-found' | 'failed' | 'timeout'

export interface DialResult {
  /** `closed` means that the host refused the connection. `unknown` covers timeouts and all other errors. */
  readonly port: 'open' | 'closed' | 'unknown'
  /** The time until that outcome, without any DNS lookup. For an open port, this is one round trip. */
  readonly elapsedMs: number
  /** Set if no connection was attempted, because the URL's name was not resolved. */
  readonly lookupFailure?: LookupFailure | undefined
}

/** Connects to the host and port of a URL, and disconnects again. Never rejects. */
export async function dial (url: string, timeoutMs: number): Promise<DialResult> {
  // The URL may be a member's, which must not direct this process to a socket on its host.
  if (!URL.canParse(url) || isSocketUrl(url)) return { port: 'unknown', elapsedMs: 0 }
  const socket = connect(urlPort(url), urlHost(url))
  let lookupFailure: LookupFailure | undefined = isIP(urlHost(url)) === 0 ? 'timeout' : undefined
  socket.once('lookup', (error: Error | null) => {
    if (error === null) lookupFailure = undefined
    else lookupFailure = hasErrorCode(error, 'ENOTFOUND') ? 'not-found' : 'failed'
  })
  const result = await awaitConnection(socket, timeoutMs).finally(() => socket.destroy())
  return { ...result, lookupFailure }
}

/** Like {@link dial}, for the path of a Unix socket. */
export async function dialSocket (path: string, timeoutMs: number): Promise<DialResult> {
  const socket = connect({ path })
  return awaitConnection(socket, timeoutMs).finally(() => socket.destroy())
}

/** Waits until a new socket has connected or failed. The caller destroys it. Never rejects. */
export async function awaitConnection (socket: Socket, timeoutMs: number): Promise<DialResult> {
  let startedAtMs = performance.now()
  socket.once('lookup', () => { startedAtMs = performance.now() })
  const timeout = new AbortController()
  // After this process has stalled, timers run before pending I/O. A connection that was made in time must win.
  const timer = setTimeout(() => { setImmediate(() => { timeout.abort() }) }, timeoutMs)
  const port = await once(socket, 'connect', { signal: timeout.signal }).then(
    () => 'open' as const,
    (error: unknown) => hasErrorCode(error, 'ECONNREFUSED') ? 'closed' as const : 'unknown' as const
  )
  clearTimeout(timer)
  return { port, elapsedMs: performance.now() - startedAtMs }
}
