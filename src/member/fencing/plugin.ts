/** Makes the server of a standalone member take part in fencing. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import type { FastifyPluginAsync } from 'fastify'
import fp from 'fastify-plugin'
import { Gauge } from 'prom-client'
import type { Registry } from 'prom-client'
import { ignoreMaintenance, missingVoters } from '../../admission/rules/quorum.ts'
import { Problem } from '../../api/plugins/problems.ts'
import { PEER_LIMIT } from '../../api/plugins/rate-limit.ts'
import { NoContent } from '../../api/schemas/schemas.ts'
import { systemClock } from '../../lib/clock.ts'
import { unmapIPv4 } from '../../lib/net.ts'
import { REASONS } from '../../lib/reasons.ts'
import { FenceNotice, FenceOrder, FenceReceipt, FenceReport } from '../api/fence-schemas.ts'
import type { ActiveMember } from '../state/member-file.ts'
import { readHolderUptimeMs } from '../storage/holder.ts'
import { FENCES_PATH, httpFenceClient, NOTICE_REASONS, ORDERS_PATH } from './client.ts'
import type { NoticeOutcome } from './client.ts'
import { Fencer } from './fencer.ts'
import type { FencerDeps, FencingOptions } from './fencer.ts'
import { isRestoreRunning } from './restore-record.ts'

/** Far shorter than the 2 s at which a server refreshes what it reports. */
const CACHED_REPORT_TTL_MS = 100
const FENCE_REASONS = ['BadRequest', 'PayloadTooLarge', 'TooManyRequests', ...Object.values(NOTICE_REASONS)] as const

/** Returns the plugin that runs a {@link Fencer}, and serves its routes and its metric. */
export function createFencingPlugin (
  options: Pick<FencingOptions, 'memberDir' | 'shutdownSignal'> & { readonly member: ActiveMember }
): FastifyPluginAsync {
  const { memberDir } = options
  return fp(async app => {
    const { log: logger, joinServices: { admission: { views }, cluster: { store } }, metrics } = app
    const deps: FencerDeps = {
      ...httpFenceClient,
      clock: systemClock,
      store,
      logger,
      areAllVotersAlive () {
        const view = views.latest()
        if (view === undefined || views.outage() !== undefined) return false
        return missingVoters(ignoreMaintenance(view)).length === 0
      },
      readEtcdUptimeMs: async () => await readHolderUptimeMs(memberDir.findEtcdDir()) ?? 0,
      isRestoreRunning: async () => isRestoreRunning(memberDir)
    }
    const conflicts = registerSplitBrainMetric(metrics.registry)
    let conflictCount = 0
    function onConflicts (count: number): void {
      conflictCount = count
      conflicts.set(count)
    }
    app.decorate('hasSplitBrain', () => conflictCount > 0)
    await app.register(fenceRoutes, { fencer: new Fencer({ ...options, onConflicts }, deps) })
  }, { name: 'fencing' })
}

/** Registers the gauge of unresolved conflicts with other clusters. */
export function registerSplitBrainMetric (registry: Registry): Gauge {
  return new Gauge({
    name: 'lockkeeper_split_brain',
    help: 'Number of other clusters found serving a copy of this standalone cluster, until `lockkeeper fence` succeeds',
    registers: [registry]
  })
}

export interface FenceRoutesOptions {
  readonly fencer: Pick<Fencer, 'report' | 'receiveNotice' | 'receiveOrder'>
}

/** The routes under /v1beta1/fences. They take no token, because two clusters share none. Each body is signed. */
export const fenceRoutes: FastifyPluginAsyncTypebox<FenceRoutesOptions> = async (app, { fencer }) => {
  app.get(FENCES_PATH, {
    config: { roles: 'public', rateLimit: PEER_LIMIT, isPolled: true },
    schema: {
      operationId: 'listFenceNotices',
      tags: ['Fencing'],
      summary: 'List the notices against superseded clusters',
      response: { 200: FenceReport },
      reasons: ['TooManyRequests']
    },
    errorHandler: createReportErrorHandler(fencer)
  }, async () => fencer.report())

  app.post(FENCES_PATH, {
    config: { roles: 'public', rateLimit: PEER_LIMIT },
    schema: {
      operationId: 'sendFenceNotice',
      tags: ['Fencing'],
      summary: 'Stop this server\'s member, if a signed notice applies and the successor is serving',
      body: FenceNotice,
      response: { 204: NoContent },
      reasons: FENCE_REASONS
    }
  }, async (request, reply) => {
    throwUnlessFenced(await fencer.receiveNotice(request.body, unmapIPv4(request.ip)))
    return reply.status(204).send()
  })

  app.post(ORDERS_PATH, {
    config: { roles: 'public', rateLimit: PEER_LIMIT },
    schema: {
      operationId: 'sendFenceOrder',
      tags: ['Fencing'],
      summary: 'Stop this server\'s member even if it is serving, given a signed order with a current nonce',
      body: FenceOrder,
      response: { 200: FenceReceipt, 204: NoContent },
      reasons: FENCE_REASONS
    }
  }, async (request, reply) => {
    const { outcome, receipt } = await fencer.receiveOrder(request.body)
    throwUnlessFenced(outcome)
    return receipt ?? reply.status(204).send()
  })
}

/**
 * Returns an error handler that adds a cached report to a 429. Otherwise any local user could use up the limit of their
 * host, and so hide a notice from a restore or from a member that starts there.
 */
function createReportErrorHandler (fencer: FenceRoutesOptions['fencer']): (error: Error) => unknown {
  let cached: { readonly report: Promise<FenceReport>, readonly expiresAtMs: number } | undefined
  return async error => {
    const isRateLimit = error instanceof Problem && error.reason === 'TooManyRequests'
    if (!isRateLimit) throw error
    const nowMs = performance.now()
    if (cached === undefined || nowMs >= cached.expiresAtMs) {
      cached = { report: fencer.report(), expiresAtMs: nowMs + CACHED_REPORT_TTL_MS }
    }
    throw new Problem(error.reason, error.message, { ...error.fields, extensions: await cached.report })
  }
}

function throwUnlessFenced (outcome: NoticeOutcome): void {
  if (outcome === 'fenced') return
  const reason = NOTICE_REASONS[outcome]
  throw new Problem(reason, REASONS[reason].meaning)
}
