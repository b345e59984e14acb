/**
 * Finishes joins: promotes a learner once it is in sync and alive, and removes one that never comes up. All servers
 * watch; only the one that holds the slot acts, for as long as it can be sure of it.
 */
import type { Core } from './context.ts'
import { adoptedRecord, changeRecord, pruneRecords } from './state/records.ts'
import { FORGET_NEWCOMER, takeSlot } from './state/join-lock.ts'
import type { SlotSession } from './state/join-lock.ts'
import { promote } from './promotion.ts'
import type { Promotion } from './promotion.ts'
import { FRESH_FOR_MS } from './rules/observe.ts'
import { newcomerAt } from './rules/ownership.ts'
import { planFor } from './rules/plan.ts'
import { canSpare, nameOf, pendingMembers } from './rules/quorum.ts'
import { hexId, isStarted } from './rules/types.ts'
import type { ClusterView, MemberId, ObservedMember } from './rules/types.ts'

/** After this time the log tells why a joiner is not a voter yet. */
const TELL_AFTER_MS = 10_000
/** Between two looks at the joiner; the longest reading takes a little more. */
const LONGEST_PAUSE_MS = 2_000

/** A member that has been added, and the slot that it was added under. */
export interface Joining {
  readonly slot: SlotSession
  readonly memberId: MemberId
  /** Unknown for a member that somebody else has added, until it starts. */
  node: string | undefined
  readonly peerUrl: string
  /** When its request was admitted, on this server's clock; absent for one that was adopted. */
  readonly beganAtMs?: number
}

export interface Attendant {
  /** Takes over a join whose member has just been added, and the slot with it. */
  attend: (join: Joining) => void
  /** Stops, and gives the slot back: another server can adopt a pending member then. */
  close: () => Promise<void>
}

interface Attended extends Joining, Promotion {
  readonly sinceMs: number
  /** When the last step was taken. */
  steppedAtMs: number
  /** For how long, without the time in which this process stood still or etcd had no quorum. */
  attendedForMs: number
  isStartNoted: boolean
  isEvictionTold: boolean
  /** Why it is no voter yet, as it was last told, and when. */
  why?: string
  toldAtMs: number
}

/** After a step: wait for the next reading, look again at once, or let go of a join that is over. */
type After = 'wait' | 'look' | 'over'

export function startAttendant (core: Core): Attendant {
  const { world: { clock, journal }, views } = core
  let closed = false
  let current: Attended | undefined
  /** Wakes the loop: a reading has come. */
  let wake = (): void => undefined
  views.onReading(() => wake())

  /** @returns false when it is too late: another server adopts its member */
  function attend (join: Joining): boolean {
    if (closed || !join.slot.live() || current?.slot.live() === true) {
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
      const view: ClusterView | undefined = next === 'wait' ? views.latest() : await views.fresh()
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
    if (view.takenAtMs <= join.sinceMs) return 'wait'
    const after = join.slot.live() ? await takeStep(core, join, view) : giveUp(join)
    if (after === 'over' && current === join) current = undefined
    return after
  }

  function giveUp (join: Joining): After {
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

function begin (join: Joining, nowMs: number): Attended {
  const state = { isStartNoted: false, isEvictionTold: false, attendedForMs: 0 }
  return { ...join, ...state, sinceMs: nowMs, steppedAtMs: nowMs, toldAtMs: nowMs }
}

/** Takes the slot for a pending member whose server has died, or that somebody has added by hand. */
async function adopt ({ world, policy, replica }: Core, view: ClusterView): Promise<Joining | undefined> {
  const [orphan] = pendingMembers(view)
  if (view.stale || view.slot !== undefined || orphan === undefined) return undefined
  const { id: memberId, peerUrls: [peerUrl = ''] } = orphan
  const record = view.records.get(memberId)
  const since = record?.addedAt ?? world.clock.date()
  const newcomer = newcomerAt(view, orphan)
  const value = { node: newcomer?.node ?? nameOf(view, orphan), peerAddress: peerUrl, memberId, replica, since }
  const taken = await takeSlot(world, value, policy.slotTtlMs)
  if (!taken.ok || taken.value === undefined) return undefined
  const slot = taken.value
  if (newcomer !== undefined) {
    await changeRecord(world, memberId, before => {
      return { ...adoptedRecord(orphan, since), ...newcomer, origin: 'request', ...before }
    }, slot.guard, [FORGET_NEWCOMER])
  }
  return { slot, memberId, node: orphan.name || (newcomer ?? record)?.node, peerUrl }
}

async function takeStep (core: Core, join: Attended, view: ClusterView): Promise<After> {
  const nowMs = core.world.clock.now()
  if (!view.stale) join.attendedForMs += Math.min(nowMs - join.steppedAtMs, LONGEST_PAUSE_MS)
  join.steppedAtMs = nowMs
  const step = planFor(view, join.memberId, join.attendedForMs, core.policy)
  // First, for it may be promoted in this very step.
  await noteStart(core, join, view)
  switch (step.kind) {
    case 'wait':
      tell(core, join, step.why)
      return 'wait'
    case 'promote':
      join.obstacle = await promote(core, join, view, step.member)
      if (join.obstacle === undefined) return 'look'
      tell(core, join, join.obstacle)
      return 'wait'
    case 'evict': return await evict(core, join, step.member, step.why) ? 'look' : 'wait'
    case 'finish':
      await finish(core, join, view, step.outcome)
      return 'over'
  }
}

function tell ({ world: { clock, journal } }: Core, join: Attended, why: string): void {
  if (why === join.why || clock.now() - join.toldAtMs < TELL_AFTER_MS) return
  join.why = why
  join.toldAtMs = clock.now()
  const { node, peerUrl, memberId } = join
  journal.warn({ node, peerUrl, member: hexId(memberId), why }, 'the joiner is not a voter yet')
}

async function noteStart ({ world }: Core, join: Attended, view: ClusterView): Promise<void> {
  const { clock, journal } = world
  const member = view.members.find(({ id }) => id === join.memberId)
  if (join.isStartNoted || member === undefined || !isStarted(member)) return
  join.isStartNoted = true
  join.node = member.name
  journal.step('started', { node: member.name, peerUrl: join.peerUrl, member: member.id })
  await changeRecord(world, member.id, record => {
    if (record?.startedAt !== undefined) return undefined
    return { ...record ?? adoptedRecord(member, clock.date()), startedAt: clock.date() }
  }, join.slot.guard)
}

/**
 * Notes that the member is to go before it removes it: another server can then go on with the removal.
 * @returns false when it has to be tried again
 */
async function evict ({ world, views }: Core, join: Attended, pending: ObservedMember, why: string): Promise<boolean> {
  const { slot, node, peerUrl } = join
  const now = world.clock.date()
  const recorded = await changeRecord(world, pending.id, record => {
    if (record?.evictingAt !== undefined) return undefined
    return { ...record ?? adoptedRecord(pending, now), evictingAt: now, why }
  }, slot.guard)
  if (!recorded.ok) return false
  const view = await views.fresh()
  const member = view?.members.find(({ id }) => id === pending.id)
  if (view === undefined || view.stale || member === undefined || !slot.live()) return false
  // An earlier call may have promoted it meanwhile: a voter that has started, or that is needed, is not removed.
  if (!member.isLearner && (isStarted(member) || !canSpare(view, member))) return false
  // Once: etcd may refuse the removal for some seconds.
  if (!join.isEvictionTold) world.journal.step('evicted', { node, peerUrl, member: pending.id, why })
  join.isEvictionTold = true
  // Without a voter, the others must be a quorum now.
  const options = slot.callOptions(member.isLearner ? undefined : FRESH_FOR_MS)
  const removed = await world.membership.remove(pending.id, options)
  return removed.ok || removed.failure.kind === 'member-not-found'
}

async function finish (
  { world }: Core, join: Attended, { members }: ClusterView, outcome: 'voter' | 'gone'
): Promise<void> {
  const { clock, journal } = world
  const { node, peerUrl, memberId: member } = join
  const now = clock.date()
  const tookMs = join.beganAtMs === undefined ? undefined : Math.round(clock.now() - join.beganAtMs)
  // If it fails, only the history lacks it, and the count of what a token has been used for.
  await changeRecord(world, member, record => {
    if (record === undefined || record.promotedAt !== undefined || record.evictedAt !== undefined) return undefined
    if (outcome === 'gone') return { ...record, evictedAt: now, why: record.why ?? 'somebody else removed it' }
    return { ...record, startedAt: record.startedAt ?? now, promotedAt: now, ...tookMs === undefined ? {} : { tookMs } }
  }, join.slot.guard)
  await join.slot.release()
  journal.step(outcome, { node, peerUrl, member, tookMs: outcome === 'voter' ? tookMs : undefined })
  await pruneRecords(world, members)
}
