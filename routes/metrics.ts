/** GET /metrics: the Prometheus scrape endpoint. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { plainText } from '../src/api/schemas/schemas.ts'
import { registerClientMetrics } from '../src/api/status/client-certificates/metrics.ts'
import { readClientRecords } from '../src/api/status/client-certificates/records.ts'
import { registerClusterMetrics } from '../src/api/status/metrics.ts'
import { PROBE_TIMEOUT_MS } from '../src/lib/timeouts.ts'

const routes: FastifyPluginAsyncTypebox = async app => {
  const { registry } = app.metrics
  const { admission, cluster } = app.joinServices
  registerClusterMetrics(registry, admission.views)
  registerClientMetrics(registry, async () => readClientRecords(cluster.store, PROBE_TIMEOUT_MS))

  app.get('/metrics', {
    config: { roles: ['viewer', 'admin'] },
    schema: {
      operationId: 'getMetrics',
      tags: ['Monitoring'],
      summary: 'Get Prometheus metrics',
      response: { 200: plainText('The metrics, in the text format of Prometheus', 'lockkeeper_queue_length 0\n') }
    }
  }, async (_request, reply) => reply.type(registry.contentType).send(await registry.metrics()))
}

export default routes
