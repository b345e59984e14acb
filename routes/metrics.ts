/** GET /metrics: the Prometheus scrape endpoint. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { requireRole } from '../src/plugins/auth.ts'
import type { AppDeps } from '../src/plugins/services.ts'
import { describeRoute, PlainText } from '../src/plugins/route-schema.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, { metrics, views }) => {
  metrics.setViewSource(views)
  const readRoles = ['viewer', 'admin'] as const
  app.get('/metrics', {
    onRequest: requireRole(...readRoles),
    schema: describeRoute('Get Prometheus metrics', readRoles, { 200: PlainText })
  }, async (_request, reply) => reply.type(metrics.contentType).send(await metrics.render()))
}

export default routes
