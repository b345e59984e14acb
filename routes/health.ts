/** GET /livez, /readyz, /healthz: for load balancers. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import type { AppDeps } from '../src/http/deps.ts'
import { HealthQuery } from '../src/api/schemas.ts'
import { describeRoute, PlainText } from '../src/http/route-schema.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, { views }) => {
  for (const [url, asksEtcd] of [['/livez', false], ['/readyz', true], ['/healthz', true]] as const) {
    const summary = asksEtcd ? 'Does this server reach an etcd with a quorum?' : 'Is the process running?'
    const schema = { ...describeRoute(summary, [], { 200: PlainText, 503: PlainText }), querystring: HealthQuery }
    // Ready even with a full line, a pause or an alarm: joiners must reach this server to be told the reason.
    app.get(url, { schema }, async (request, reply) => {
      const trouble = asksEtcd ? views.outage()?.detail : undefined
      void reply.status(trouble === undefined ? 200 : 503).type('text/plain')
      if (trouble === undefined && request.query.verbose === undefined) return 'ok'
      const lines = ['[+]process ok']
      if (asksEtcd) lines.push(trouble === undefined ? '[+]etcd ok' : `[-]etcd failed: ${trouble}`)
      lines.push(`${url.slice(1)} check ${trouble === undefined ? 'passed' : 'failed'}`)
      return `${lines.join('\n')}\n`
    })
  }
}

export default routes
