/** Headers that every answer has unless its route sets others: some have keys or tokens in them, and none is a page. */
import type { FastifyInstance } from 'fastify'

export const SAFE_HEADERS = {
  'cache-control': 'no-store',
  'content-security-policy': "default-src 'none'; frame-ancestors 'none'",
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff'
} as const

export function sendSafeHeaders (app: FastifyInstance): void {
  app.addHook('onRequest', async (_request, reply) => { void reply.headers(SAFE_HEADERS) })
}
