/** Estimates wait times for Retry-After. Estimates are hints and never affect admission decisions. */
import { pendingMembers, voters } from './quorum.ts'
import { REASONS } from './reasons.ts'
import type { ClusterView, WaitReason } from './types.ts'

/** etcd adds a member only after its voters have been connected for this long (HealthInterval, etcd 3.4 to 3.7). */
const STABILIZATION_MS = 5_000
/** Assumed until a join has been measured: the stabilization period, plus a second to start and catch up. */
const DEFAULT_JOIN_MS = 6_000
const MEDIAN_SAMPLE_SIZE = 9
const MIN_WAIT_SECONDS = 1
const MAX_WAIT_SECONDS = 60

/** Returns the median time from admission to promotion over the most recent joins. */
export function medianJoinMs (view: ClusterView): number {
  const durationsMs = [...view.records.values()].flatMap(record => record.durationMs ?? []).slice(-MEDIAN_SAMPLE_SIZE)
  durationsMs.sort((a, b) => a - b)
  return durationsMs[Math.floor(durationsMs.length / 2)] ?? DEFAULT_JOIN_MS
}

/** Estimates the time until the voters have been connected long enough for etcd to accept a new member. */
export function remainingStabilizationMs (view: ClusterView): number {
  const uptimesMs = voters(view).map(voter => voter.readyForMs)
  return uptimesMs.length < 2 ? 0 : Math.max(0, STABILIZATION_MS - Math.min(...uptimesMs))
}

/** Returns the Retry-After value for a wait reason. See {@link estimateWaitSeconds} for `position`. */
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
 * Estimates the time until a joiner is admitted: one median join for each joiner ahead of it, plus the remainder of the
 * current join, and no less than the remaining stabilization period.
 *
 * @param position the zero-based queue position, or undefined if the joiner is not queued
 * @returns whole seconds, from 1 to 60
 */
export function estimateWaitSeconds (view: ClusterView, position: number | undefined): number {
  const medianMs = medianJoinMs(view)
  const [pending] = pendingMembers(view)
  const isJoinInProgress = pending !== undefined || view.lock !== undefined
  // Math.abs makes the estimate grow once the join is overdue. A joiner that never starts holds the lock for minutes.
  const currentJoinMs = isJoinInProgress ? Math.abs(medianMs - (pending?.observedForMs ?? 0)) : 0
  const waitMs = Math.max((position ?? view.queue.length) * medianMs + currentJoinMs, remainingStabilizationMs(view))
  return Math.min(MAX_WAIT_SECONDS, Math.max(MIN_WAIT_SECONDS, Math.ceil(waitMs / 1000)))
}
