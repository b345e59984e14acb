import type { FastifyReply } from 'fastify'

/**
 * Returns a signal that aborts if the client disconnects before the response is complete.
 *
 * Fastify's onRequestAbort and `request.signal` cannot detect this, because the request stream closes as soon as the
 * body has been read (Fastify 5.12). A response that closes before `end()` is a reliable indicator: it covers a
 * destroyed socket, a FIN and an RST.
 */
export function createDisconnectSignal (reply: FastifyReply): AbortSignal {
  const controller = new AbortController()
  const { raw } = reply
  if (raw.destroyed) controller.abort()
  else raw.once('close', () => { if (!raw.writableEnded) controller.abort() })
  return controller.signal
}
