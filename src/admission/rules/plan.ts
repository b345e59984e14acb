/** The attendant's next step for the member that it attends: a pure function of what is known. */
import { canRemoveSafely, explainForeignPeer, promotionBlocker, explainNotReady } from './quorum.ts'
import { isPending, isStarted } from './types.ts'
import type { ClusterView, MemberId, ObservedMember } from './types.ts'
import type { Policy } from './policy.ts'

/** k0s asks to join while an etcd from an earlier run may still answer there, and ends that a little later. */
const ELSEWHERE_MS = 30_000

/** 1 MB/s: a slow line between two sites. */
const SLOWEST_BYTES_PER_MS = 1_000

export type ReconcileStep =
  | { readonly kind: 'wait'; readonly message: string }
  | { readonly kind: 'promote'; readonly member: ObservedMember }
  | { readonly kind: 'evict'; readonly member: ObservedMember; readonly message: string }
  /** The join is over: the member is a voter, or it has been removed. */
  | { readonly kind: 'finish'; readonly outcome: 'promoted' | 'abandoned' }

/** @param attendedForMs how long this replica has attended the member */
export function planNextStep (view: ClusterView, id: MemberId, attendedForMs: number, policy: Policy): ReconcileStep {
  if (view.stale) return { kind: 'wait', message: 'etcd has no quorum' }
  const member = view.members.find(candidate => candidate.id === id)
  if (member === undefined) return { kind: 'finish', outcome: 'abandoned' }
  if (!isPending(member)) return { kind: 'finish', outcome: 'promoted' }

  const record = view.records.get(id)
  const isLost = record?.dataLost === true && (!member.alive || attendedForMs >= policy.startTimeoutMs)
  if (!member.isLearner) {
    // Added by hand or by an older join API. Removed only if its own joiner reports that the data is lost.
    return isLost && canRemoveSafely(view, member)
      ? { kind: 'evict', member, message: 'its data is lost' }
      : { kind: 'wait', message: 'it is a voter, but has not started' }
  }
  if (record?.evictingAt !== undefined) return { kind: 'evict', member, message: record.message ?? 'it is being removed' }
  if (isLost) return { kind: 'evict', member, message: 'its data is lost' }
  // With the data of another cluster it can never join, so the others need not wait for the usual time-out.
  if (member.peer === 'foreign' && Math.min(member.unreachableForMs, attendedForMs) >= ELSEWHERE_MS) {
    return { kind: 'evict', member, message: explainForeignPeer(member) }
  }
  const overdue = isStarted(member)
    ? startedOverdue(member, attendedForMs, policy)
    : unstartedOverdue(view, member, attendedForMs, policy)
  if (overdue !== undefined) return { kind: 'evict', member, message: overdue }
  const obstacle = promotionBlocker(view, member)
  return obstacle === undefined ? { kind: 'promote', member } : { kind: 'wait', message: obstacle }
}

/**
 * Why the learner is given up; undefined while it still has time. Only time in which it was attended counts: without a
 * quorum nobody attends it, and it can neither start nor catch up.
 */
function unstartedOverdue (
  view: ClusterView, member: ObservedMember, attendedForMs: number, policy: Policy
): string | undefined {
  const silentForMs = member.alive ? 0 : Math.min(attendedForMs, member.unreachableForMs)
  if (silentForMs >= policy.startTimeoutMs) {
    return `it never started, and gave no sign of life for ${seconds(silentForMs)}`
  }
  // It may be receiving the database. Anything may answer there, though, so it gets no longer than that takes.
  const receivingMs = Math.max(...view.members.map(({ status }) => status?.dbSizeBytes ?? 0)) / SLOWEST_BYTES_PER_MS
  const limitMs = receivingMs === 0 ? Infinity : policy.startTimeoutMs + receivingMs
  if (attendedForMs >= Math.min(limitMs, policy.catchUpTimeoutMs)) {
    return `it answers at its peer URL, but has not started within ${seconds(attendedForMs)}`
  }
  return undefined
}

function startedOverdue (member: ObservedMember, attendedForMs: number, policy: Policy): string | undefined {
  const silentForMs = Math.min(member.unreachableForMs, attendedForMs)
  if (silentForMs >= policy.startTimeoutMs) return `it started, but has not answered for ${seconds(silentForMs)}`
  const cutOffForMs = Math.min(member.peerUnreachableForMs, attendedForMs)
  if (cutOffForMs >= policy.startTimeoutMs) return `${explainNotReady(member)}, for ${seconds(cutOffForMs)}`
  if (member.tlsError !== undefined && attendedForMs >= policy.startTimeoutMs) {
    return `its certificate ${member.tlsError}`
  }
  const stalledForMs = Math.min(member.stalledForMs, attendedForMs)
  if (member.alive && stalledForMs >= policy.stallTimeoutMs) {
    return `it has made no progress for ${seconds(stalledForMs)}`
  }
  if (member.status === undefined && attendedForMs >= policy.catchUpTimeoutMs) {
    return `it has not caught up within ${seconds(attendedForMs)}`
  }
  return undefined
}

function seconds (ms: number): string {
  return `${Math.round(ms / 1000)} s`
}
