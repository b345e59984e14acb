/** Returns 404 for an unknown path, and 405 with an Allow header for an unsupported method (RFC 9110, 15.5.6). */
import fp from 'fastify-plugin'
import { Problem, sendProblem } from './problems.ts'

export default fp(async app => {
  app.addHook('onRequest', async ({ is404, method, url }) => {
    if (!is404) return
    const allow = app.supportedMethods.filter(other => Boolean(app.findRoute({ method: other, url }))).sort().join(', ')
    if (allow === '') return
    const detail = `method ${method} is not allowed. Allowed methods: ${allow}`
    throw new Problem('MethodNotAllowed', detail, { headers: { allow } })
  })
  app.setNotFoundHandler((request, reply) => {
    const path = request.url.split('?')[0] ?? ''
    sendProblem(request, reply, new Problem('NotFound', `no route for ${request.method} ${path}`))
  })
}, { name: 'unknown-routes' })
