/**
 * Drives a pending member to promotion or eviction. `planNextStep` decides, and this module applies the decision.
 *
 * Every server replica runs a reconciler, but only the holder of the join lock acts. If that replica crashes, its lock
 * expires and another replica adopts the member. All steps are idempotent, so the new holder can safely repeat them.
 */
import { hexId, isPending, isStarted, primaryPeerUrl } from '../lib/etcd.ts'
import type { MemberId } from '../lib/etcd.ts'
import type { AdmissionContext } from './context.ts'
import type { MembershipChange } from './ports.ts'
import { tryPromote } from './promotion.ts'
import type { PromotionState } from './promotion.ts'
import { proveRemoval } from './proof.ts'
import { findPendingOwner } from './rules/ownership.ts'
import { planNextStep } from './rules/plan.ts'
import { displayName, pendingMembers } from './rules/quorum.ts'
import type { ClusterView, JoinRecord, LockValue, ObservedMember } from './rules/types.ts'
import { DELETE_PENDING_OWNER, tryAcquireLock } from './state/join-lock.ts'
import type { JoinLock } from './state/join-lock.ts'
import { deleteObsoleteKeys } from './state/lease.ts'
import { createAdoptedRecord, pruneRecords, recordEviction, updateRecord } from './state/records.ts'
import { refreshForWrite } from './view.ts'

/** The delay before the first warning about a blocked promotion, and the minimum time between warnings. */
const WARNING_INTERVAL_MS = 10_000
/** The most that one step can count toward eviction timeouts. A longer gap means that this server was stalled. */
const MAX_STEP_INTERVAL_MS = 2_000
const REMOVED_EXTERNALLY = 'removed by another etcd client'

/** A pending member and the join lock that is held for it. */
export interface ActiveJoin {
  readonly lock: JoinLock
  readonly memberId: MemberId
  /** Undefined for a manually added member until it starts. */
  node: string | undefined
  readonly peerUrl: string
  /** When admission began, on this server's monotonic clock. Absent for an adopted member. */
  readonly admittedAtMs?: number
}

export interface Reconciler {
  /** Starts reconciling a newly added member, and takes ownership of its lock. */
  track: (join: ActiveJoin) => void
  /** Stops the reconciler and releases the lock, so that another replica can adopt the pending member. */
  close: () => Promise<void>
}

interface TrackedJoin extends ActiveJoin, PromotionState {
  readonly trackedSinceMs: number
  lastStepMs: number
  /** The time that counts toward eviction timeouts. Server stalls and periods without quorum are excluded. */
  reconciledForMs: number
  isStartLogged: boolean
  isEvictionLogged: boolean
  lastWarning?: string
  lastWarningMs: number
}

/** After a step, the loop waits for the next view, refreshes the view immediately, or stops tracking the join. */
type LoopAction = 'wait' | 'refresh' | 'done'

/** Starts the reconcile loop, which runs after every refresh of the view. */
export function startReconciler (context: AdmissionContext): Reconciler {
  const { deps: { clock, logger }, views } = context
  let isClosed = false
  let current: TrackedJoin | undefined
  let wake = (): void => undefined
  views.onRefresh(() => wake())

  /** Starts tracking the join. Returns false if it cannot, in which case the next lock holder adopts the member. */
  function track (join: ActiveJoin): boolean {
    // An admission that stalled past its lease can arrive after this loop has adopted the member under a new lock.
    // Overwriting `current` would leak that lock, whose lease would be renewed forever.
    if (isClosed || !join.lock.isActive() || current?.lock.isActive() === true) {
      void join.lock.release()
      return false
    }
    current = createTrackedJoin(join, clock.now())
    return true
  }

  async function run (): Promise<void> {
    let next: LoopAction = 'wait'
    while (!isClosed) {
      if (next === 'wait') await new Promise<void>(resolve => { wake = resolve })
      const view: ClusterView | undefined = next === 'wait' ? views.latest() : await views.refresh()
      next = view === undefined ? 'wait' : await reconcile(view)
    }
  }

  async function reconcile (view: ClusterView): Promise<LoopAction> {
    if (isClosed) return 'wait'
    const join = current
    if (join === undefined) {
      if (!view.stale) void deleteObsoleteKeys(context.deps, view.obsoleteKeys)
      const adopted = await adoptOrphan(context, view)
      if (adopted === undefined || !track(adopted)) return 'wait'
      logger.step('adopted', { node: adopted.node, peerUrl: adopted.peerUrl, member: adopted.memberId })
      return 'refresh'
    }
    // A refresh that started before MemberAdd can finish after it. The resulting view lacks the new member, so the
    // reconciler would assume that the member was removed and release the lock.
    if (view.readAtMs <= join.trackedSinceMs) return 'wait'
    const next = join.lock.isActive() ? await applyNextStep(context, join, view) : handleLostLock(context, join)
    // The step may have released the lock, so `current` may already be the next join.
    if (next === 'done' && current === join) current = undefined
    return next
  }

  const running = run()
  return {
    track,
    async close () {
      isClosed = true
      wake()
      await running
      await current?.lock.release()
    }
  }
}

function createTrackedJoin (join: ActiveJoin, nowMs: number): TrackedJoin {
  return {
    ...join,
    proofState: new Map(),
    trackedSinceMs: nowMs,
    lastStepMs: nowMs,
    reconciledForMs: 0,
    isStartLogged: false,
    isEvictionLogged: false,
    lastWarningMs: nowMs
  }
}

/** Acquires the free join lock for a pending member that was added manually or whose server lost the lock. */
async function adoptOrphan (context: AdmissionContext, view: ClusterView): Promise<ActiveJoin | undefined> {
  const { deps, policy, replicaId } = context
  const [orphan] = pendingMembers(view)
  if (view.stale || view.lock !== undefined || orphan === undefined) return undefined
  const memberId = orphan.id
  const peerUrl = primaryPeerUrl(orphan)
  const record = view.records.get(memberId)
  const since = record?.addedAt ?? deps.clock.date()
  const owner = findPendingOwner(view, orphan)
  const node = owner?.node ?? displayName(view, orphan)
  const lockValue: LockValue = { node, peerAddress: peerUrl, memberId, replica: replicaId, since }
  const acquired = await tryAcquireLock(deps, lockValue, policy().lockTtlMs)
  if (!acquired.ok || acquired.value === undefined) return undefined
  const lock = acquired.value
  if (owner !== undefined) {
    // The admitting server never wrote the join record. Write it now, preserving any fields stored since.
    await updateRecord(deps, memberId, (existing): JoinRecord => {
      return { ...createAdoptedRecord(orphan, since), ...owner, origin: 'request', ...existing }
    }, lock.guard, [DELETE_PENDING_OWNER])
  }
  return { lock, memberId, node: orphan.name || (owner ?? record)?.node, peerUrl }
}

function handleLostLock ({ deps: { logger } }: AdmissionContext, { lock, memberId }: ActiveJoin): LoopAction {
  logger.warn({ member: hexId(memberId) }, 'join lock may have expired; the next lock holder will continue the join')
  void lock.release()
  return 'done'
}

async function applyNextStep (context: AdmissionContext, join: TrackedJoin, view: ClusterView): Promise<LoopAction> {
  const nowMs = context.deps.clock.now()
  if (!view.stale) join.reconciledForMs += Math.min(nowMs - join.lastStepMs, MAX_STEP_INTERVAL_MS)
  join.lastStepMs = nowMs
  const step = planNextStep(view, join.memberId, join.reconciledForMs, context.policy())
  // This precedes `recordStart`, because a join record would make the learner Lockkeeper's.
  if (step.kind === 'release') return releaseLearner(context, join)
  // The history must be in order, but writing it need not delay a promotion.
  const recorded = recordStart(context, join, view)
  if (step.kind !== 'promote') await recorded
  switch (step.kind) {
    case 'wait':
      logBlocker(context, join, step.message)
      return 'wait'
    case 'promote':
      join.blocker = await tryPromote(context, join, view, step.member)
      await recorded
      if (join.blocker === undefined) return 'refresh'
      logBlocker(context, join, join.blocker)
      return 'wait'
    case 'evict':
      if (!await confirmEviction(context, join, view)) return 'wait'
      return await tryEvict(context, join, step.member, step.message) ? 'refresh' : 'wait'
    case 'finish':
      await finishJoin(context, join, view, step.outcome)
      return 'done'
  }
}

async function releaseLearner ({ deps }: AdmissionContext, { lock, peerUrl, memberId }: TrackedJoin): Promise<'done'> {
  await lock.release()
  const fields = { event: 'external-learner', peerUrl, member: hexId(memberId) }
  deps.logger.warn(fields, 'a learner that was added externally has started; it blocks joins, and is not promoted')
  return 'done'
}

function logBlocker ({ deps: { clock, logger } }: AdmissionContext, join: TrackedJoin, message: string): void {
  if (message === join.lastWarning || clock.now() - join.lastWarningMs < WARNING_INTERVAL_MS) return
  join.lastWarning = message
  join.lastWarningMs = clock.now()
  const { node, peerUrl, memberId } = join
  const fields = { event: 'promotion-delayed', node, peerUrl, member: hexId(memberId), detail: message }
  logger.warn(fields, 'pending member cannot be promoted yet')
}

/** Records that the member has started. The record claims the member, and a stale view cannot tell whose it is. */
async function recordStart ({ deps }: AdmissionContext, join: TrackedJoin, view: ClusterView): Promise<void> {
  const { clock, logger } = deps
  const member = view.members.find(({ id }) => id === join.memberId)
  if (view.stale || join.isStartLogged || member === undefined || !isStarted(member)) return
  join.isStartLogged = true
  join.node = member.name
  logger.step('started', { node: member.name, peerUrl: join.peerUrl, member: member.id })
  // The next join waits for 5 s from this time, so it excludes the probes that followed the read of the member list.
  const startedAt = new Date(Date.parse(clock.date()) - (clock.now() - view.readAtMs)).toISOString()
  await updateRecord(deps, member.id, (record): JoinRecord | undefined => {
    if (record?.startedAt !== undefined) return undefined
    return { ...record ?? createAdoptedRecord(member, startedAt), startedAt }
  }, join.lock.guard)
}

/** Plans an eviction again if its view is old. The member may have started while this server was suspended. */
async function confirmEviction (
  { deps, views, policy }: AdmissionContext, join: TrackedJoin, view: ClusterView
): Promise<boolean> {
  const isViewRecent = deps.clock.now() - view.readAtMs <= MAX_STEP_INTERVAL_MS
  if (isViewRecent) return true
  const fresh = await views.refresh()
  return fresh !== undefined && planNextStep(fresh, join.memberId, join.reconciledForMs, policy()).kind === 'evict'
}

/**
 * Makes one attempt to remove a pending member, and reports whether it succeeded.
 *
 * The intent is recorded first. If this server crashes with MemberRemove in flight, the next lock holder completes the
 * eviction instead of promoting a learner that is about to be removed.
 */
async function tryEvict (
  context: AdmissionContext, join: TrackedJoin, pending: ObservedMember, message: string
): Promise<boolean> {
  const { deps, views } = context
  const { lock, node, peerUrl } = join
  const recorded = await recordEviction(deps, pending, { message }, lock.guard)
  if (!recorded.ok) return false

  // A MemberPromote call that timed out may have been applied since this step was planned. Check the role again, and
  // never evict a voter that has started or that is needed for quorum.
  const view = await refreshForWrite(views)
  const member = view?.members.find(({ id }) => id === pending.id)
  if (view === undefined || member === undefined) return false
  if (!isPending(member)) return false
  const proof = member.isLearner ? undefined : await proveRemoval(deps, join.proofState, { view, lock }, member)
  if (proof?.kind === 'wait') {
    logBlocker(context, join, proof.detail)
    return false
  }
  if (!lock.isActive()) return false

  // etcd may reject the removal for several seconds, so log only the first attempt.
  if (!join.isEvictionLogged) deps.logger.step('evicted', { node, peerUrl, member: pending.id, message })
  join.isEvictionLogged = true
  const removed = await deps.membership.remove(pending.id, lock.callOptions(proof?.validForMs))
  return removed.ok || removed.failure.kind === 'member-not-found'
}

/** Records the outcome of the join, releases the lock and prunes old join records. */
async function finishJoin (
  { deps }: AdmissionContext, join: TrackedJoin, view: ClusterView, outcome: 'promoted' | 'abandoned'
): Promise<void> {
  const { clock, logger } = deps
  const { lock, node, peerUrl, memberId, admittedAtMs } = join
  const now = clock.date()
  const durationMs = admittedAtMs === undefined ? undefined : Math.round(clock.now() - admittedAtMs)
  // Best effort: a failed write affects only the join history and the count of the token's completed joins.
  await updateRecord(deps, memberId, (record): JoinRecord | undefined => {
    if (record === undefined || record.promotedAt !== undefined || record.evictedAt !== undefined) return undefined
    if (outcome === 'abandoned') {
      return { ...record, evictedAt: now, message: record.message ?? REMOVED_EXTERNALLY }
    }
    const promoted: JoinRecord = { ...record, startedAt: record.startedAt ?? now, promotedAt: now }
    return durationMs === undefined ? promoted : { ...promoted, durationMs }
  }, lock.guard)
  // The voter keeps its peer URL, so etcd rejects any MemberAdd for it that is still in flight.
  if (outcome === 'promoted') lock.confirmChange()
  await lock.release()
  logger.step(outcome, { node, peerUrl, member: memberId, durationMs: outcome === 'promoted' ? durationMs : undefined })
  deps.onMembershipChange?.(describeOutcome(join, view.records.get(memberId), outcome))
  await pruneRecords(deps, view.members)
}

function describeOutcome (
  { node, peerUrl, memberId }: ActiveJoin, record: JoinRecord | undefined, outcome: 'promoted' | 'abandoned'
): MembershipChange {
  const fields = { node, peerUrl, member: memberId, tokenId: record?.tokenId }
  if (outcome === 'promoted') return { kind: 'promoted', ...fields }
  return { kind: 'evicted', ...fields, message: record?.message ?? REMOVED_EXTERNALLY }
}
