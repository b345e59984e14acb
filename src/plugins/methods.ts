/** Returns 405 with an Allow header for unsupported methods (RFC 9110, 15.5.6). Fastify defaults to 404. */
import fp from 'fastify-plugin'
import { Problem } from './problems.ts'

export default fp(async app => {
  app.addHook('onRequest', async ({ is404, method, url }) => {
    if (!is404) return
    const allow = app.supportedMethods.filter(other => Boolean(app.findRoute({ method: other, url }))).sort().join(', ')
    if (allow === '') return
    const detail = `method ${method} is not allowed. Allowed methods: ${allow}`
    throw new Problem('MethodNotAllowed', detail, { headers: { allow } })
  })
}, { name: 'methods' })
