/**
 * Notices that a client has hung up on a held request. Fastify's onRequestAbort and `request.signal` do not: the
 * request stream closes as soon as its body has been read (Fastify 5.12). The reliable sign is a response that closes
 * before it was ended, which happens for a destroyed socket, a FIN and an RST alike.
 */
import type { FastifyReply } from 'fastify'

export function createDisconnectSignal (reply: FastifyReply): AbortSignal {
  const hungUp = new AbortController()
  const { raw } = reply
  if (raw.destroyed) hungUp.abort()
  else raw.once('close', () => { if (!raw.writableEnded) hungUp.abort() })
  return hungUp.signal
}
