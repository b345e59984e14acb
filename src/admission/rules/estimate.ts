/** Estimates when a joiner should ask again, for Retry-After. Pure. A hint only: nothing is decided by it. */
import { pendingMembers, voters } from './quorum.ts'
import { REASONS } from './reasons.ts'
import type { ClusterView, WaitReason } from './types.ts'

/** etcd adds a member only after its voters have been connected for this long (HealthInterval, etcd 3.4 to 3.7). */
const SETTLING_MS = 5_000
/** Used until a join has been measured: settling, and a second to start and catch up. */
const USUAL_JOIN_MS = 6_000
/** The median is taken over this many of the newest joins. */
const RECENT_JOINS = 9
/** The limits of an estimate. Seconds. */
const MIN_WAIT_S = 1
const MAX_WAIT_S = 60

/** The median time from admission to voter of the newest joins. Milliseconds. */
export function medianJoinMs (view: ClusterView): number {
  const times = [...view.records.values()].flatMap(({ durationMs: tookMs }) => tookMs ?? []).slice(-RECENT_JOINS)
  times.sort((a, b) => a - b)
  return times[Math.floor(times.length / 2)] ?? USUAL_JOIN_MS
}

/** How long until etcd has settled and adds a member, as far as this replica can tell. Milliseconds. */
export function remainingStabilizationMs (view: ClusterView): number {
  const all = voters(view)
  return all.length < 2 ? 0 : Math.max(0, SETTLING_MS - Math.min(...all.map(voter => voter.readyForMs)))
}

/** Retry-After for this reason. `position` is as for {@link estimateWaitSeconds}. */
export function retryAfterSeconds (
  reason: WaitReason,
  view: ClusterView | undefined,
  position: number | undefined
): number {
  const { retryAfter } = REASONS[reason]
  if (retryAfter !== 'estimate') return retryAfter
  return view === undefined ? REASONS.EtcdUnreachable.retryAfter : estimateWaitSeconds(view, position)
}

/**
 * How long until a joiner's turn may come: the median join time for each join before it, plus the rest of the running
 * join, and at least the time that etcd needs to settle. A running join that is overdue is expected to take as long
 * again as it is overdue: a joiner that never starts holds the slot for minutes, and "1 s" would be wrong each time.
 *
 * @param position the joiner's place in the line, 0 for the next; undefined if it has none
 * @returns whole seconds, 1 to 60
 */
export function estimateWaitSeconds (view: ClusterView, position: number | undefined): number {
  const median = medianJoinMs(view)
  const [pending] = pendingMembers(view)
  const isRunning = pending !== undefined || view.lock !== undefined
  const runningLeftMs = isRunning ? Math.abs(median - (pending?.observedForMs ?? 0)) : 0
  const waitMs = Math.max((position ?? view.queue.length) * median + runningLeftMs, remainingStabilizationMs(view))
  return Math.min(MAX_WAIT_S, Math.max(MIN_WAIT_S, Math.ceil(waitMs / 1000)))
}
