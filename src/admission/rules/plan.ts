/** Plans the reconciler's next step for a pending member, without side effects. */
import { formatSeconds } from '../../lib/duration.ts'
import { isPending, isStarted } from '../../lib/etcd.ts'
import type { MemberId } from '../../lib/etcd.ts'
import {
  explainForeignLearner, explainNoContact, explainOtherService, hasNoContact, noContactRemediation
} from './diagnosis.ts'
import { isExternalLearner } from './ownership.ts'
import type { Policy } from './policy.ts'
import { canRemoveSafely, explainStaleView, promotionBlocker } from './quorum.ts'
import { isEvictionRequested } from './types.ts'
import type { ClusterView, ObservedMember } from './types.ts'

/** k0s may send its join request shortly before it stops an etcd that is left over from an earlier run. */
export const FOREIGN_PEER_GRACE_MS = 30_000
/** The slowest expected snapshot transfer: 1 MB/s, as on a slow link between sites. */
const MIN_TRANSFER_BYTES_PER_MS = 1_000

export type ReconcileStep =
  | { readonly kind: 'wait'; readonly message: string }
  | { readonly kind: 'promote'; readonly member: ObservedMember }
  | { readonly kind: 'evict'; readonly member: ObservedMember; readonly message: string }
  /** The member has started as a learner that no joiner owns, so it is left alone. */
  | { readonly kind: 'release' }
  /** The join is over because the member became a voter or was removed. */
  | { readonly kind: 'finish'; readonly outcome: 'promoted' | 'abandoned' }

/**
 * Returns the next step toward promoting or evicting a pending member.
 *
 * @param elapsedMs how long this replica has been reconciling the member. Only this time counts toward timeouts:
 *   reconciliation stops during quorum loss, when a learner can neither start nor catch up.
 */
export function planNextStep (view: ClusterView, id: MemberId, elapsedMs: number, policy: Policy): ReconcileStep {
  if (view.stale) return { kind: 'wait', message: explainStaleView(view).detail }
  const member = view.members.find(candidate => candidate.id === id)
  if (member === undefined) return { kind: 'finish', outcome: 'abandoned' }
  if (!isPending(member)) return { kind: 'finish', outcome: 'promoted' }
  if (isExternalLearner(view, member)) return { kind: 'release' }

  if (!member.isLearner) {
    // An unstarted voter was added manually or by another join API. Evict it only on request.
    const cause = checkEvictionRequest(view, member, elapsedMs, policy)
    return cause !== undefined && canRemoveSafely(view, member)
      ? { kind: 'evict', member, message: cause }
      : { kind: 'wait', message: 'the member was added as a voter but has not started' }
  }
  const cause = findEvictionCause(view, member, elapsedMs, policy)
  if (cause !== undefined) return { kind: 'evict', member, message: cause }
  const blocker = promotionBlocker(view, member)
  if (blocker === undefined) return { kind: 'promote', member }
  return { kind: 'wait', message: hasNoContact(member) ? `${blocker}. ${noContactRemediation(view, member)}` : blocker }
}

/** Returns a message if the learner must be evicted, or undefined if it can stay. */
function findEvictionCause (
  view: ClusterView, learner: ObservedMember, elapsedMs: number, policy: Policy
): string | undefined {
  const record = view.records.get(learner.id)
  if (record?.evictingAt !== undefined) return record.message ?? 'removal was requested'
  const cause = checkEvictionRequest(view, learner, elapsedMs, policy) ?? checkForeignPeer(view, learner, elapsedMs)
  if (cause !== undefined) return cause
  const timeout = isStarted(learner)
    ? checkCatchUpTimeouts(learner, elapsedMs, policy)
    : checkStartTimeouts(view, learner, elapsedMs, policy)
  return timeout !== undefined && learner.peer === 'other-service' ? explainOtherService(learner) : timeout
}

function checkEvictionRequest (
  view: ClusterView, member: ObservedMember, elapsedMs: number, policy: Policy
): string | undefined {
  const record = view.records.get(member.id)
  if (!isEvictionRequested(record)) return undefined
  const cause = record?.dataLossReported === true ? 'the member lost its data' : 'removal was requested'
  return !member.alive || elapsedMs >= policy.startTimeoutMs ? cause : undefined
}

/** An etcd with another cluster's data can never join, so there is no point in waiting for the start timeout. */
function checkForeignPeer (view: ClusterView, learner: ObservedMember, elapsedMs: number): string | undefined {
  const isGraceOver = Math.min(learner.unreachableForMs, elapsedMs) >= FOREIGN_PEER_GRACE_MS
  return learner.peer === 'foreign' && isGraceOver ? explainForeignLearner(view, learner) : undefined
}

function checkStartTimeouts (
  view: ClusterView, learner: ObservedMember, elapsedMs: number, policy: Policy
): string | undefined {
  const unreachableForMs = learner.alive ? 0 : Math.min(elapsedMs, learner.unreachableForMs)
  // The learner may be receiving a snapshot, but an unrelated process could also be listening on that port.
  // Extend the timeout only by the time that the transfer could take.
  const dbSizeBytes = Math.max(...view.members.map(({ status }) => status?.dbSizeBytes ?? 0))
  const timeoutMs = dbSizeBytes === 0 ? Infinity : policy.startTimeoutMs + dbSizeBytes / MIN_TRANSFER_BYTES_PER_MS
  const isDownTooLong = unreachableForMs >= policy.startTimeoutMs
  const isStartingTooLong = elapsedMs >= Math.min(timeoutMs, policy.catchUpTimeoutMs)
  if (!isDownTooLong && !isStartingTooLong) return undefined
  if (learner.alive) return `the member responded at its peer URL but did not start within ${formatSeconds(elapsedMs)}`
  return `${explainNoContact(learner)} (no response for ${formatSeconds(unreachableForMs)}). ` +
    noContactRemediation(view, learner)
}

function checkCatchUpTimeouts (learner: ObservedMember, elapsedMs: number, policy: Policy): string | undefined {
  const unreachableForMs = Math.min(learner.unreachableForMs, elapsedMs)
  if (unreachableForMs >= policy.startTimeoutMs) {
    return `the member started but was then unreachable for ${formatSeconds(unreachableForMs)}`
  }
  const peerUnreachableForMs = Math.min(learner.peerUnreachableForMs, elapsedMs)
  if (peerUnreachableForMs >= policy.startTimeoutMs) {
    return `the peer URL ${learner.peerUrls.join(', ')} was unreachable for ${formatSeconds(peerUnreachableForMs)}`
  }
  if (learner.tlsError !== undefined && elapsedMs >= policy.startTimeoutMs) {
    return `the member's certificate ${learner.tlsError}`
  }
  const stalledForMs = Math.min(learner.stalledForMs, elapsedMs)
  if (learner.alive && stalledForMs >= policy.stallTimeoutMs) {
    return `the member made no progress for ${formatSeconds(stalledForMs)}`
  }
  if (learner.status === undefined && elapsedMs >= policy.catchUpTimeoutMs) {
    return `the member did not catch up within ${formatSeconds(elapsedMs)}`
  }
  return undefined
}
