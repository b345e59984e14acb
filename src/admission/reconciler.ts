/**
 * Finishes joins: promotes a learner once it is in sync and alive, and removes one that never comes up. All servers
 * watch; only the one that holds the slot acts, for as long as it can be sure of it.
 */
import type { AdmissionContext } from './context.ts'
import { createAdoptedRecord, updateRecord, pruneRecords } from './state/records.ts'
import { DELETE_PENDING_OWNER, tryAcquireLock } from './state/join-lock.ts'
import type { JoinLock } from './state/join-lock.ts'
import { promote } from './promotion.ts'
import type { Promotion } from './promotion.ts'
import { PROBE_TTL_MS } from './rules/observe.ts'
import { findPendingOwner } from './rules/ownership.ts'
import { planNextStep } from './rules/plan.ts'
import { canRemoveSafely, displayName, pendingMembers } from './rules/quorum.ts'
import { hexId, isStarted } from './rules/types.ts'
import type { ClusterView, MemberId, ObservedMember } from './rules/types.ts'

/** After this time the log tells why a joiner is not a voter yet. */
const TELL_AFTER_MS = 10_000
/** Between two looks at the joiner; the longest reading takes a little more. */
const LONGEST_PAUSE_MS = 2_000

/** A member that has been added, and the slot that it was added under. */
export interface ActiveJoin {
  readonly slot: JoinLock
  readonly memberId: MemberId
  /** Unknown for a member that somebody else has added, until it starts. */
  node: string | undefined
  readonly peerUrl: string
  /** When its request was admitted, on this server's clock; absent for one that was adopted. */
  readonly beganAtMs?: number
}

export interface Reconciler {
  /** Takes over a join whose member has just been added, and the slot with it. */
  attend: (join: ActiveJoin) => void
  /** Stops, and gives the slot back: another server can adopt a pending member then. */
  close: () => Promise<void>
}

interface Attended extends ActiveJoin, Promotion {
  readonly sinceMs: number
  /** When the last step was taken. */
  steppedAtMs: number
  /** For how long, without the time in which this process stood still or etcd had no quorum. */
  attendedForMs: number
  isStartNoted: boolean
  isEvictionTold: boolean
  /** Why it is no voter yet, as it was last told, and when. */
  message?: string
  toldAtMs: number
}

/** After a step: wait for the next reading, look again at once, or let go of a join that is over. */
type After = 'wait' | 'look' | 'over'

export function startReconciler (core: AdmissionContext): Reconciler {
  const { deps: { clock, logger: journal }, views } = core
  let closed = false
  let current: Attended | undefined
  /** Wakes the loop: a reading has come. */
  let wake = (): void => undefined
  views.onRefresh(() => wake())

  /** @returns false when it is too late: another server adopts its member */
  function attend (join: ActiveJoin): boolean {
    if (closed || !join.slot.isHeld() || current?.slot.isHeld() === true) {
      void join.slot.release()
      return false
    }
    current = begin(join, clock.now())
    return true
  }

  async function run (): Promise<void> {
    let next: After = 'wait'
    while (!closed) {
      if (next === 'wait') await new Promise<void>(resolve => { wake = resolve })
      const view: ClusterView | undefined = next === 'wait' ? views.latest() : await views.refresh()
      next = view === undefined ? 'wait' : await proceed(view)
    }
  }

  async function proceed (view: ClusterView): Promise<After> {
    if (closed) return 'wait'
    const join = current
    if (join === undefined) {
      const orphan = await adopt(core, view)
      if (orphan === undefined || !attend(orphan)) return 'wait'
      journal.step('adopted', { node: orphan.node, peerUrl: orphan.peerUrl, member: orphan.memberId })
      return 'look'
    }
    // A view that was read before the member was added says nothing about its join.
    if (view.readAtMs <= join.sinceMs) return 'wait'
    const after = join.slot.isHeld() ? await takeStep(core, join, view) : giveUp(join)
    if (after === 'over' && current === join) current = undefined
    return after
  }

  function giveUp (join: ActiveJoin): After {
    const member = hexId(join.memberId)
    journal.warn({ member }, 'the slot may be lost; the next server that takes it continues the join')
    void join.slot.release()
    return 'over'
  }

  const running = run()
  return {
    attend,
    async close () {
      closed = true
      wake()
      await running
      await current?.slot.release()
    }
  }
}

function begin (join: ActiveJoin, nowMs: number): Attended {
  const state = { isStartNoted: false, isEvictionTold: false, attendedForMs: 0 }
  return { ...join, ...state, sinceMs: nowMs, steppedAtMs: nowMs, toldAtMs: nowMs }
}

/** Takes the slot for a pending member whose server has died, or that somebody has added by hand. */
async function adopt ({ deps: world, policy, replicaId: replica }: AdmissionContext, view: ClusterView): Promise<ActiveJoin | undefined> {
  const [orphan] = pendingMembers(view)
  if (view.stale || view.lock !== undefined || orphan === undefined) return undefined
  const { id: memberId, peerUrls: [peerUrl = ''] } = orphan
  const record = view.records.get(memberId)
  const since = record?.addedAt ?? world.clock.date()
  const newcomer = findPendingOwner(view, orphan)
  const value = { node: newcomer?.node ?? displayName(view, orphan), peerAddress: peerUrl, memberId, replica, since }
  const taken = await tryAcquireLock(world, value, policy.lockTtlMs)
  if (!taken.ok || taken.value === undefined) return undefined
  const slot = taken.value
  if (newcomer !== undefined) {
    await updateRecord(world, memberId, before => {
      return { ...createAdoptedRecord(orphan, since), ...newcomer, origin: 'request', ...before }
    }, slot.guard, [DELETE_PENDING_OWNER])
  }
  return { slot, memberId, node: orphan.name || (newcomer ?? record)?.node, peerUrl }
}

async function takeStep (core: AdmissionContext, join: Attended, view: ClusterView): Promise<After> {
  const nowMs = core.deps.clock.now()
  if (!view.stale) join.attendedForMs += Math.min(nowMs - join.steppedAtMs, LONGEST_PAUSE_MS)
  join.steppedAtMs = nowMs
  const step = planNextStep(view, join.memberId, join.attendedForMs, core.policy)
  // First, for it may be promoted in this very step.
  await noteStart(core, join, view)
  switch (step.kind) {
    case 'wait':
      tell(core, join, step.message)
      return 'wait'
    case 'promote':
      join.obstacle = await promote(core, join, view, step.member)
      if (join.obstacle === undefined) return 'look'
      tell(core, join, join.obstacle)
      return 'wait'
    case 'evict': return await evict(core, join, step.member, step.message) ? 'look' : 'wait'
    case 'finish':
      await finish(core, join, view, step.outcome)
      return 'over'
  }
}

function tell ({ deps: { clock, logger: journal } }: AdmissionContext, join: Attended, why: string): void {
  if (why === join.message || clock.now() - join.toldAtMs < TELL_AFTER_MS) return
  join.message = why
  join.toldAtMs = clock.now()
  const { node, peerUrl, memberId } = join
  journal.warn({ node, peerUrl, member: hexId(memberId), message: why }, 'the joiner is not a voter yet')
}

async function noteStart ({ deps: world }: AdmissionContext, join: Attended, view: ClusterView): Promise<void> {
  const { clock, logger: journal } = world
  const member = view.members.find(({ id }) => id === join.memberId)
  if (join.isStartNoted || member === undefined || !isStarted(member)) return
  join.isStartNoted = true
  join.node = member.name
  journal.step('started', { node: member.name, peerUrl: join.peerUrl, member: member.id })
  await updateRecord(world, member.id, record => {
    if (record?.startedAt !== undefined) return undefined
    return { ...record ?? createAdoptedRecord(member, clock.date()), startedAt: clock.date() }
  }, join.slot.guard)
}

/**
 * Notes that the member is to go before it removes it: another server can then go on with the removal.
 * @returns false when it has to be tried again
 */
async function evict ({ deps: world, views }: AdmissionContext, join: Attended, pending: ObservedMember, why: string): Promise<boolean> {
  const { slot, node, peerUrl } = join
  const now = world.clock.date()
  const recorded = await updateRecord(world, pending.id, record => {
    if (record?.evictingAt !== undefined) return undefined
    return { ...record ?? createAdoptedRecord(pending, now), evictingAt: now, message: why }
  }, slot.guard)
  if (!recorded.ok) return false
  const view = await views.refresh()
  const member = view?.members.find(({ id }) => id === pending.id)
  if (view === undefined || view.stale || member === undefined || !slot.isHeld()) return false
  // An earlier call may have promoted it meanwhile: a voter that has started, or that is needed, is not removed.
  if (!member.isLearner && (isStarted(member) || !canRemoveSafely(view, member))) return false
  // Once: etcd may refuse the removal for some seconds.
  if (!join.isEvictionTold) world.logger.step('evicted', { node, peerUrl, member: pending.id, message: why })
  join.isEvictionTold = true
  // Without a voter, the others must be a quorum now.
  const options = slot.callOptions(member.isLearner ? undefined : PROBE_TTL_MS)
  const removed = await world.membership.remove(pending.id, options)
  return removed.ok || removed.failure.kind === 'member-not-found'
}

async function finish (
  { deps: world }: AdmissionContext, join: Attended, { members }: ClusterView, outcome: 'promoted' | 'abandoned'
): Promise<void> {
  const { clock, logger: journal } = world
  const { node, peerUrl, memberId: member } = join
  const now = clock.date()
  const tookMs = join.beganAtMs === undefined ? undefined : Math.round(clock.now() - join.beganAtMs)
  // If it fails, only the history lacks it, and the count of what a token has been used for.
  await updateRecord(world, member, record => {
    if (record === undefined || record.promotedAt !== undefined || record.evictedAt !== undefined) return undefined
    if (outcome === 'abandoned') return { ...record, evictedAt: now, message: record.message ?? 'somebody else removed it' }
    return { ...record, startedAt: record.startedAt ?? now, promotedAt: now, ...tookMs === undefined ? {} : { durationMs: tookMs } }
  }, join.slot.guard)
  await join.slot.release()
  journal.step(outcome, { node, peerUrl, member, durationMs: outcome === 'promoted' ? tookMs : undefined })
  await pruneRecords(world, members)
}
