/**
 * Predicts when each waiting joiner will be admitted. See "Wait estimates" in docs/protocol.md.
 *
 * A prediction never admits or refuses a joiner, and at most delays MemberAdd until the voters have been ready for 5 s.
 * It may therefore rely on the wall-clock timestamps in the join records.
 *
 * `nowMs` is always wall-clock time. All other times are in milliseconds from now, and are negative if they are past.
 */
import { isStarted } from '../../lib/etcd.ts'
import { parseTimestamp } from '../../lib/timestamp.ts'
import type { Policy } from './policy.ts'
import {
  clusterRequiresAllVoters, findMembershipLock, ignoreMaintenance, pendingMembers, quorum, readyVoters, voters
} from './quorum.ts'
import { describesJoin } from './types.ts'
import type { ClusterView } from './types.ts'
import { admissionBlocker } from './verdict.ts'

/** etcd counts a voter as connected only after this long (HealthInterval, etcd 3.4 to 3.7). */
const STABILIZATION_MS = 5_000
const MEDIAN_SAMPLE_SIZE = 9
/** Once a phase has exceeded its median by this much, earlier joins no longer predict when it will end. */
const OVERDUE_MS = 10_000

/** The phases of a join: `start` lasts until the new etcd connects to its peers, and `catchUp` until its promotion. */
type JoinPhases = Readonly<Record<'start' | 'catchUp', number>>
/** Assumed until a join has been measured. */
const DEFAULT_PHASES_MS: JoinPhases = { start: 1_000, catchUp: 200 }

/** Returns when a phase that began `elapsedMs` ago ends, or Infinity if that is unknown. */
type Forecast = (phase: keyof JoinPhases, elapsedMs: number) => number

/** Returns the median duration of each phase over the most recent joins. */
export function medianPhasesMs (view: ClusterView): JoinPhases {
  // Only a record with `durationMs` has timestamps from one clock. The value itself includes etcd's 5 s wait.
  const joins = [...view.records.values()].filter(({ durationMs }) => durationMs !== undefined)
    .slice(-MEDIAN_SAMPLE_SIZE)
  const startMs = median(joins.map(({ addedAt, startedAt }) => timeBetweenMs(addedAt, startedAt)))
  const catchUpMs = median(joins.map(({ startedAt, promotedAt }) => timeBetweenMs(startedAt, promotedAt)))
  return { start: startMs ?? DEFAULT_PHASES_MS.start, catchUp: catchUpMs ?? DEFAULT_PHASES_MS.catchUp }
}

/** Returns the time until etcd would accept a member with the current voters. 0 if too few of them are ready. */
export function remainingStabilizationMs (view: ClusterView, nowMs: number): number {
  const connectedAtMs = listConnectionTimesMs(view, nowMs)
  const acceptsAtMs = acceptsMemberAtMs(view, voters(view).length, connectedAtMs)
  return acceptsAtMs === Infinity ? 0 : Math.max(0, acceptsAtMs)
}

/**
 * Estimates the time until a joiner is admitted, assuming that the joins ahead of it take as long as recent ones.
 *
 * @param position the joiner's zero-based position among the waiting joiners
 * @returns whole seconds, at least 1. Undefined if admission is blocked, if the current join is overdue, or if the
 *   cluster will be full before the joiner's turn.
 */
export function estimateWaitSeconds (
  view: ClusterView, policy: Policy, position: number, nowMs: number
): number | undefined {
  const blocker = admissionBlocker(view, policy)
  if (blocker !== undefined && blocker.reason !== 'JoinInProgress') return undefined
  // A voter that another tool added has no known start time, and is not evicted if quorum depends on it.
  if (pendingMembers(view).some(({ isLearner }) => !isLearner)) return undefined
  if (view.members.length + countAdditionsAhead(view, position) >= policy.maxMembers) return undefined
  const phasesMs = medianPhasesMs(view)
  const endsAtMs: Forecast = (phase, elapsedMs) =>
    elapsedMs > phasesMs[phase] + OVERDUE_MS ? Infinity : Math.max(0, phasesMs[phase] - elapsedMs)
  const turnMs = predictTurnMs(view, position, endsAtMs, nowMs)
  return turnMs === Infinity ? undefined : Math.max(1, Math.round(turnMs / 1_000))
}

/** Simulates the current join and those ahead of `position`. Returns Infinity if the turn cannot be predicted. */
function predictTurnMs (view: ClusterView, position: number, endsAtMs: Forecast, nowMs: number): number {
  const connectedAtMs = listConnectionTimesMs(view, nowMs)
  let voterCount = voters(view).length
  let promotedAtMs = 0
  const addVoter = (connectsAtMs: number): void => {
    voterCount++
    connectedAtMs.push(connectsAtMs)
    promotedAtMs = Math.max(0, connectsAtMs) + endsAtMs('catchUp', Math.max(0, -connectsAtMs))
  }
  const nextTurnMs = (): number => Math.max(0, promotedAtMs, acceptsMemberAtMs(view, voterCount, connectedAtMs))

  for (const member of pendingMembers(view).filter(({ isLearner }) => isLearner)) {
    const record = view.records.get(member.id)
    // The probes of an unstarted member are ignored. They would reveal whether anything listens at its peer URL.
    addVoter(isStarted(member)
      ? -ageMs(record?.startedAt, member.readyForMs, nowMs)
      : endsAtMs('start', ageMs(record?.addedAt, member.observedForMs, nowMs)))
  }
  for (let ahead = countAdditionsAhead(view, position); ahead > 0; ahead--) {
    addVoter(nextTurnMs() + endsAtMs('start', 0))
  }
  return nextTurnMs()
}

/** Counts the joiners ahead in the queue, plus the lock holder if its member has yet to be added. */
function countAdditionsAhead (view: ClusterView, position: number): number {
  const lock = findMembershipLock(view)
  const isAdding = lock !== undefined && lock.memberId === undefined && pendingMembers(view).length === 0
  return isAdding ? position + 1 : position
}

/**
 * Returns when etcd will accept another member, or Infinity if too few voters are connected. Before 3.5.30 and 3.6.11,
 * all voters must be connected. Later versions need a quorum of the enlarged cluster, so from four voters on, the
 * newest does not count. The member that handles the call counts itself, and is assumed to be the oldest.
 */
function acceptsMemberAtMs (view: ClusterView, voterCount: number, connectedAtMs: readonly number[]): number {
  if (voterCount === 1) return 0
  const requiredCount = clusterRequiresAllVoters(view) ? voterCount : quorum(voterCount + 1)
  return (connectedAtMs.toSorted((a, b) => a - b)[requiredCount - 1] ?? Infinity) + STABILIZATION_MS
}

/** A voter without a recorded join predates Lockkeeper, so it counts as long connected. */
function listConnectionTimesMs (view: ClusterView, nowMs: number): number[] {
  return readyVoters(ignoreMaintenance(view)).map(({ id, readyForMs }) => {
    const record = view.records.get(id)
    return record === undefined || !describesJoin(record) ? -Infinity : -ageMs(record.startedAt, readyForMs, nowMs)
  })
}

/**
 * Returns the age of an event, which is at least `observedMs`. Neither source is enough alone: the timestamp may come
 * from a clock that is ahead, and a command or a restarted server has only just begun to observe.
 */
function ageMs (timestamp: string | undefined, observedMs: number, nowMs: number): number {
  const timeMs = parseTimestamp(timestamp)
  return timeMs === undefined ? observedMs : Math.max(observedMs, nowMs - timeMs)
}

/** Returns the time between two timestamps. Undefined if one is malformed, or if the clocks make it negative. */
function timeBetweenMs (from: string | undefined, to: string | undefined): number | undefined {
  const fromMs = parseTimestamp(from)
  const toMs = parseTimestamp(to)
  if (fromMs === undefined || toMs === undefined || toMs < fromMs) return undefined
  return toMs - fromMs
}

function median (durationsMs: ReadonlyArray<number | undefined>): number | undefined {
  const sorted = durationsMs.filter(durationMs => durationMs !== undefined).sort((a, b) => a - b)
  return sorted[Math.floor(sorted.length / 2)]
}
