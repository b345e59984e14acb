/**
 * Bounds how long a connection stays open without a valid token. Traffic can renew each of Node's timeouts, but only a
 * token renews this deadline.
 */
import type { Socket } from 'node:net'
import type { FastifyRequest } from 'fastify'
import fp from 'fastify-plugin'
import type { Clock } from '../../lib/clock.ts'
import { hasRole } from '../tokens/store.ts'

/** With the TLS handshake, this is less than three minutes. */
export const LIFETIME_MS = 160_000
/**
 * From this age, a response asks the client to reconnect. The rest of the lifetime exceeds the keep-alive and request
 * timeouts together, so the deadline does not interrupt a load balancer's health check.
 */
export const RECONNECT_AFTER_MS = 60_000

interface Deadline {
  readonly startedAtMs: number
  readonly cancel: () => void
}

export default fp<{ readonly clock: Clock }>(async (app, { clock }) => {
  /** A connection has no deadline while it serves a request with a valid token. */
  const deadlines = new WeakMap<Socket, Deadline>()

  function startDeadline (socket: Socket): void {
    if (socket.destroyed) return
    const cancel = clock.after(LIFETIME_MS, () => socket.destroy())
    deadlines.set(socket, { startedAtMs: clock.now(), cancel })
  }

  function cancelDeadline (socket: Socket): void {
    deadlines.get(socket)?.cancel()
    deadlines.delete(socket)
  }

  function shouldReconnect ({ socket }: FastifyRequest): boolean {
    const deadline = deadlines.get(socket)
    return deadline !== undefined && clock.now() - deadline.startedAtMs >= RECONNECT_AFTER_MS
  }

  app.server.on('secureConnection', (socket: Socket) => {
    startDeadline(socket)
    socket.once('close', () => cancelDeadline(socket))
  })
  app.addHook('onRequest', ({ joinCaller, socket }, reply, done) => {
    if (hasRole(joinCaller) && deadlines.has(socket)) {
      cancelDeadline(socket)
      reply.raw.once('finish', () => startDeadline(socket))
    }
    done()
  })
  app.addHook('onSend', (request, reply, _payload, done) => {
    if (shouldReconnect(request)) void reply.header('connection', 'close')
    done()
  })
}, { name: 'connection-lifetime', dependencies: ['lockkeeper-auth'] })
