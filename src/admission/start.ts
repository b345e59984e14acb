/** Wires together the view cache, reconciler and gatekeeper of one server replica. */
import { coalesceReads } from '../lib/coalesce.ts'
import type { MemberId } from '../lib/etcd.ts'
import { waitAtMost } from '../lib/poll.ts'
import { PROBE_TIMEOUT_MS } from '../lib/timeouts.ts'
import { startCleanup } from './cleanup.ts'
import type { AdmissionContext } from './context.ts'
import { createGatekeeper } from './gatekeeper.ts'
import { beginMaintenance, endMaintenance } from './maintenance.ts'
import type { Begun, Ended, MaintenanceRequest, WaitOptions } from './maintenance.ts'
import type { AdmissionDeps, EtcdSettings, HostResolver } from './ports.ts'
import { startReconciler } from './reconciler.ts'
import { cancelJoins, removeMember } from './removal.ts'
import type { RemovalOptions } from './removal.ts'
import type { Gatekeeper } from './responses.ts'
import type { EndRequest } from './rules/maintenance.ts'
import type { Policy } from './rules/policy.ts'
import type { ClusterView, Pause, Refusal, ReplicaInfo, ReplicaReport, Wait } from './rules/types.ts'
import { setPause } from './state/pause.ts'
import { createQueue } from './state/queue.ts'
import { registerReplica } from './state/replicas.ts'
import { followViews, startViewCache } from './view.ts'
import type { LocalKnowledge, ViewCache } from './view.ts'

/** An ongoing outage is logged repeatedly, because its cause may change. */
const OUTAGE_LOG_INTERVAL_MS = 60_000
/** As often as a server polls while joiners are queued. */
const THROTTLED_REFRESH_INTERVAL_MS = 1_000

export interface StartOptions extends LocalKnowledge {
  /** Limits the wait for the initial refresh. Until that ends, etcd counts as unavailable. */
  readonly startupWaitMs?: number | undefined
}

export interface AdmissionService {
  readonly gatekeeper: Gatekeeper
  readonly views: ViewCache
  readonly resolveHost: HostResolver
  /** Returns the shared flags of a running member. They are cached for a few seconds. */
  readEtcdSettings: () => Promise<EtcdSettings>
  /** Like `views.refresh`, but runs at most once a second, so that an unauthenticated request may call it. */
  refreshThrottled: () => Promise<ClusterView | undefined>
  /** Removes a member, retrying for up to `timeoutMs`. Returns undefined on success. */
  removeMember: (
    id: MemberId, message: string, timeoutMs: number, options?: Omit<RemovalOptions, 'timeoutMs'>
  ) => Promise<Wait | Refusal | undefined>
  /** Gives a member its turn to be down. */
  beginMaintenance: (request: MaintenanceRequest, options: WaitOptions) => Promise<Begun | Wait | Refusal>
  /** Ends a member's turn once it has caught up. */
  endMaintenance: (request: EndRequest, options: WaitOptions) => Promise<Ended | Wait | Refusal>
  /** Cancels the queued and unstarted joins of a revoked token. */
  cancelJoins: (tokenId: string) => Promise<boolean>
  /** Pauses admission on all replicas, or resumes it if `pause` is undefined. Returns undefined on success. */
  setPause: (pause: Pause | undefined, actor?: string) => Promise<Wait | undefined>
  /** Shares a report with the other replicas. Best effort: call it periodically. */
  publishReport: (report: ReplicaReport) => Promise<void>
  /** Stops background work, releases the join lock and deregisters the replica. Call `gatekeeper.drain` first. */
  close: () => Promise<void>
}

/**
 * Starts the admission service. Resolves after the initial refresh of the view, even if etcd is unavailable.
 * @param replica identifies this server to the other replicas. Its ID must be different on every start.
 */
export async function startAdmission (
  deps: AdmissionDeps, policy: () => Policy, replica: ReplicaInfo, { startupWaitMs, ...known }: StartOptions = {}
): Promise<AdmissionService> {
  const views = startViewCache(deps, known)
  const context: AdmissionContext = { deps, views, policy, replicaId: replica.id }
  const registration = registerReplica(deps, replica)
  logOutages(context)
  views.onRefresh(() => { void registration.restoreIfDeleted(views.latest()) })
  const reconciler = startReconciler(context)
  const cleanup = startCleanup(context)
  const queue = createQueue(deps, policy, replica.id)
  followViews(views, queue.markIdle)
  const gatekeeper = createGatekeeper(context, reconciler, queue)
  const closed = new AbortController()

  /** Otherwise the caller's next request could be answered from a view that predates its change. */
  async function refreshAfter<Result extends { readonly kind: string } | undefined> (
    change: Promise<Result>
  ): Promise<Result> {
    const result = await change
    if (result?.kind !== 'wait') await views.refresh()
    return result
  }

  await (startupWaitMs === undefined ? views.refresh() : waitAtMost(startupWaitMs, views.refresh()))
  return {
    gatekeeper,
    views,
    resolveHost: deps.resolveHost,
    readEtcdSettings: async () => deps.prober.readSettings(PROBE_TIMEOUT_MS),
    refreshThrottled: coalesceReads(views.refresh, THROTTLED_REFRESH_INTERVAL_MS, deps.clock, closed.signal),
    async removeMember (id, message, timeoutMs, options) {
      return removeMember(context, id, message, { ...options, timeoutMs })
    },
    beginMaintenance: async (request, options) => refreshAfter(beginMaintenance(context, request, options)),
    endMaintenance: async (request, options) => refreshAfter(endMaintenance(context, request, options)),
    cancelJoins: async tokenId => cancelJoins(context, [tokenId]),
    setPause: async (pause, actor) => refreshAfter(setPause(deps.store, pause, actor)),
    publishReport: async report => registration.publishReport(report, views.latest()),
    async close () {
      closed.abort()
      await Promise.all([views.close(), reconciler.close(), cleanup.close(), registration.close()])
    }
  }
}

function logOutages ({ deps: { clock, logger }, views }: AdmissionContext): void {
  let lastWarningMs: number | undefined
  views.onRefresh(() => {
    const outage = views.outage()
    if (outage === undefined) {
      if (lastWarningMs !== undefined) logger.info({ event: 'etcd-available' }, 'etcd is available again')
      lastWarningMs = undefined
    } else if (lastWarningMs === undefined || clock.now() - lastWarningMs >= OUTAGE_LOG_INTERVAL_MS) {
      lastWarningMs = clock.now()
      const fields = { event: 'etcd-unavailable', reason: outage.reason, detail: outage.detail }
      logger.warn(fields, 'cannot admit joiners while etcd is unavailable')
    }
  })
}
