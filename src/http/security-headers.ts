/** Headers that every answer has unless its route sets others: some have keys or tokens in them, and none is a page. */
import type { FastifyInstance } from 'fastify'

export const SECURITY_HEADERS = {
  'cache-control': 'no-store',
  'content-security-policy': "default-src 'none'; frame-ancestors 'none'",
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff'
} as const

export function registerSecurityHeaders (app: FastifyInstance): void {
  app.addHook('onRequest', async (_request, reply) => { void reply.headers(SECURITY_HEADERS) })
}
