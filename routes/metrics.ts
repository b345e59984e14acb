/** GET /metrics: the Prometheus scrape endpoint. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { PlainText } from '../src/api/schemas.ts'
import { registerClusterMetrics } from '../src/status/metrics.ts'

const routes: FastifyPluginAsyncTypebox = async app => {
  const { registry } = app.metrics
  registerClusterMetrics(registry, app.admission.views)

  app.get('/metrics', {
    config: { roles: ['viewer', 'admin'] },
    schema: { summary: 'Get Prometheus metrics', response: { 200: PlainText } }
  }, async (_request, reply) => reply.type(registry.contentType).send(await registry.metrics()))
}

export default routes
