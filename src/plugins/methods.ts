/** Returns 405 with an Allow header for unsupported methods (RFC 9110, 15.5.6). Fastify defaults to 404. */
import type { FastifyInstance } from 'fastify'
import { Problem } from './problems.ts'

/**
 * Records the methods of every route registered after this call.
 * @returns a function that adds the 405 handlers. Call it after registering all other routes.
 */
export function trackAllowedMethods (app: FastifyInstance): () => void {
  const methodsByUrl = new Map<string, Set<string>>()
  app.addHook('onRoute', ({ url, method }) => {
    const methods = methodsByUrl.get(url) ?? new Set()
    for (const name of [method].flat()) methods.add(name)
    methodsByUrl.set(url, methods)
  })
  return () => {
    for (const [url, methods] of [...methodsByUrl]) {
      const allow = [...methods].sort().join(', ')
      app.route({
        url,
        schema: { hide: true },
        method: app.supportedMethods.filter(method => !methods.has(method)),
        onRequest: async ({ method }) => {
          const detail = `method ${method} is not allowed. Allowed methods: ${allow}`
          throw new Problem('MethodNotAllowed', detail, { headers: { allow } })
        },
        handler: async () => undefined
      })
    }
  }
}
