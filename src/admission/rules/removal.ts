/** Decides member removal requests from a cluster view, without side effects. */
import { isPending } from '../../lib/etcd.ts'
import { checkChangeInProgress } from './changes.ts'
import {
  canRemoveSafely, explainStaleView, formatMember, missingVotersSuffix, quorum, readyVoters, voters
} from './quorum.ts'
import { mustWait, refuse } from './types.ts'
import type { ClusterView, ObservedMember, Refusal, Wait } from './types.ts'

export type RemovalVerdict =
  /** Remove the voter while holding the join lock. */
  | { readonly kind: 'remove' }
  /** Have the reconciler evict the pending member. */
  | { readonly kind: 'evict' }
  | Wait
  | Refusal

/**
 * Returns the verdict on a request to remove `member`.
 * @param ownLockRevision the create revision of the join lock, if the caller holds it
 */
export function decideRemoval (view: ClusterView, member: ObservedMember, ownLockRevision?: bigint): RemovalVerdict {
  if (view.stale) {
    const { reason, detail } = explainStaleView(view)
    return mustWait(reason, `cannot remove a member: ${detail}`)
  }
  if (!member.isLearner && voters(view).length === 1) {
    return refuse('LastVoter', `cannot remove ${formatMember(member)}: it is the last voter`)
  }
  const quorumBlocker = member.isLearner ? undefined : checkRemainingQuorum(view, member)
  if (quorumBlocker !== undefined) return quorumBlocker
  if (isPending(member)) return { kind: 'evict' }
  // Removing a voter now would invalidate the pending member's --initial-cluster and prevent it from starting.
  return checkChangeInProgress(view, ownLockRevision) ?? { kind: 'remove' }
}

/** Returns a wait unless the ready voters keep quorum without `voter`. */
export function checkRemainingQuorum (view: ClusterView, voter: ObservedMember): Wait | undefined {
  if (canRemoveSafely(view, voter)) return undefined
  return mustWait(
    'MemberDown',
    `cannot remove ${formatMember(voter)}: the remaining voters would not have quorum${missingVotersSuffix(view)}`
  )
}

/**
 * Returns the voters that must apply one more write before a removal survives a power failure.
 *
 * etcd syncs its commit index only with the next log entry. A voter that loses power before that no longer knows that
 * the removal is committed, and needs a quorum of the former cluster to elect a leader (seen on 3.6.17). So none are
 * returned if the remaining voters form such a quorum.
 *
 * @param view from before the removal
 */
export function listVotersToSync (view: ClusterView, leaving: ObservedMember): readonly ObservedMember[] {
  const remaining = readyVoters(view).filter(({ id }) => id !== leaving.id)
  return remaining.length >= quorum(voters(view).length) ? [] : remaining
}
