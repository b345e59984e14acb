/** Makes the server of a standalone member take part in fencing. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import type { FastifyPluginAsync } from 'fastify'
import { Gauge } from 'prom-client'
import type { Registry } from 'prom-client'
import { REASONS } from '../../admission/rules/reasons.ts'
import { ErrorResponse, FenceNotice, FenceReport, NoContent } from '../../api/schemas.ts'
import { Problem } from '../../plugins/problems.ts'
import { FENCES_PATH, NOTICE_REASONS } from './client.ts'
import { Fencer } from './fencer.ts'
import type { FencingOptions } from './fencer.ts'

/** Returns the plugin that runs a {@link Fencer}, and serves its routes and its metric. */
export function createFencingPlugin (
  options: Pick<FencingOptions, 'dataDir' | 'member' | 'shutdownSignal'>
): FastifyPluginAsync {
  return async app => {
    const { log: logger, admission: { views }, cluster: { store }, metrics } = app
    const conflicts = registerSplitBrainMetric(metrics.registry)
    const fencer = new Fencer({ ...options, logger, store, views, onConflicts: count => { conflicts.set(count) } })
    await app.register(fenceRoutes, { fencer })
  }
}

/** Registers the gauge of unresolved conflicts with other clusters. */
export function registerSplitBrainMetric (registry: Registry): Gauge {
  return new Gauge({
    name: 'lockkeeper_split_brain',
    help: 'Number of other clusters found serving a copy of this standalone cluster, until `lockkeeper fence` is run',
    registers: [registry]
  })
}

export interface FenceRoutesOptions {
  readonly fencer: Pick<Fencer, 'report' | 'receiveNotice'>
}

/** GET and POST /v1beta1/fences. They take no token, because two clusters share none. Each notice is signed instead. */
export const fenceRoutes: FastifyPluginAsyncTypebox<FenceRoutesOptions> = async (app, { fencer }) => {
  app.get(FENCES_PATH, {
    config: { roles: 'public', isPolled: true },
    schema: { summary: 'List the notices against superseded clusters', response: { 200: FenceReport } }
  }, async () => fencer.report())

  app.post(FENCES_PATH, {
    config: { roles: 'public' },
    schema: {
      summary: 'Stop this server\'s member, given a notice signed by its cluster\'s CA',
      body: FenceNotice,
      response: { '204': NoContent, '4xx': ErrorResponse }
    }
  }, async (request, reply) => {
    const outcome = await fencer.receiveNotice(request.body)
    if (outcome === 'fenced') return reply.status(204).send()
    const reason = NOTICE_REASONS[outcome]
    throw new Problem(reason, REASONS[reason].meaning)
  })
}
