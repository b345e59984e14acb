/** Answers a wrong method on a known path with 405 and Allow (RFC 9110, 15.5.6); Fastify would answer 404. */
import type { FastifyInstance } from 'fastify'
import { Problem } from './problems.ts'

/**
 * Notes every route that is registered after this call.
 * @returns a function to call once all routes are registered
 */
export function trackAllowedMethods (app: FastifyInstance): () => void {
  const known = new Map<string, Set<string>>()
  app.addHook('onRoute', ({ url, method }) => {
    const methods = known.get(url) ?? new Set()
    for (const one of [method].flat()) methods.add(one)
    known.set(url, methods)
  })
  return () => {
    for (const [url, methods] of [...known]) {
      const allow = [...methods].sort().join(', ')
      app.route({
        url,
        schema: { hide: true },
        method: app.supportedMethods.filter(method => !methods.has(method)),
        onRequest: async ({ method }) => {
          const detail = `${method} is not allowed here; allowed: ${allow}`
          throw new Problem('MethodNotAllowed', detail, { headers: { allow } })
        },
        handler: async () => undefined
      })
    }
  }
}
