/** Sets the security headers on every response. Routes can override them. */
import fp from 'fastify-plugin'

/** Strict defaults: API responses may contain keys or tokens, and are never meant to be rendered as a page. */
export const SECURITY_HEADERS = {
  'cache-control': 'no-store',
  'content-security-policy': "default-src 'none'; frame-ancestors 'none'",
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff'
} as const

export default fp(async app => {
  app.addHook('onRequest', (_request, reply, done) => {
    void reply.headers(SECURITY_HEADERS)
    done()
  })
}, { name: 'security-headers' })
