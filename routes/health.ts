/** GET /livez, /readyz and /healthz: health checks for load balancers. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { REASON_HEADER, SERVER_NAME } from '../src/api/identify.ts'
import { HealthQuery, PlainText } from '../src/api/schemas.ts'

const routes: FastifyPluginAsyncTypebox = async app => {
  for (const [url, checksEtcd] of [['/livez', false], ['/readyz', true], ['/healthz', true]] as const) {
    const summary = checksEtcd ? 'Check that etcd is reachable and has quorum' : 'Check that the process is running'
    const schema = { summary, querystring: HealthQuery, response: { 200: PlainText, 503: PlainText } }
    // A full queue, a pause or an alarm does not affect readiness: joiners must reach the server to get the reason.
    app.get(url, { config: { roles: 'public', isPolled: true, rateLimit: false }, schema }, async (request, reply) => {
      const outage = checksEtcd ? app.admission.views.outage() : undefined
      const etcdError = outage?.detail
      if (outage !== undefined) void reply.header(REASON_HEADER, outage.reason)
      void reply.status(etcdError === undefined ? 200 : 503).type('text/plain').header('server', SERVER_NAME)
      if (etcdError === undefined && request.query.verbose === undefined) return 'ok'
      const lines = ['[+]process ok']
      if (checksEtcd) lines.push(etcdError === undefined ? '[+]etcd ok' : `[-]etcd failed: ${etcdError}`)
      lines.push(`${url.slice(1)} check ${etcdError === undefined ? 'passed' : 'failed'}`)
      return `${lines.join('\n')}\n`
    })
  }
}

export default routes
