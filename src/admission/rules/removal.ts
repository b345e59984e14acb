/** Whether a member may be removed on request: a pure function of what is known. */
import { canRemoveSafely, formatMember, pendingMembers, voters } from './quorum.ts'
import { isPending, refuse, mustWait } from './types.ts'
import type { ClusterView, ObservedMember, Refusal, Wait } from './types.ts'
import { missingVotersSuffix } from './verdict.ts'

export type RemovalVerdict =
  /** A voter. Whoever holds the slot removes it. */
  | { readonly kind: 'remove' }
  /** A pending member. Its attendant removes it. */
  | { readonly kind: 'evict' }
  | Wait
  | Refusal

/** @param ownSlot the create revision of the slot that the remover holds */
export function decideRemoval (view: ClusterView, member: ObservedMember, ownSlot?: bigint): RemovalVerdict {
  if (view.stale) {
    return mustWait('NoQuorum', `etcd has no quorum, and cannot remove members without one${missingVotersSuffix(view)}`)
  }
  if (!member.isLearner && voters(view).length === 1) {
    return refuse('LastVoter', `${formatMember(member)} is the last voter: without it there is no cluster`)
  }
  if (!member.isLearner && !canRemoveSafely(view, member)) {
    return mustWait(
      'MemberDown',
      `${formatMember(member)} cannot be spared: too few of the other voters reach each other${missingVotersSuffix(view)}`
    )
  }
  if (isPending(member)) return { kind: 'evict' }
  // A change now would keep a joiner that is about to start from starting: its --initial-cluster would be outdated.
  const [pending] = pendingMembers(view)
  if (pending !== undefined) {
    return mustWait('JoinInProgress', `members join and leave one at a time, and ${formatMember(pending)} is joining now`)
  }
  if (view.lock !== undefined && view.lock.createRevision !== ownSlot) {
    const { node } = view.lock.value
    return mustWait('JoinInProgress', `members join and leave one at a time, and ${node} is joining or leaving now`)
  }
  return { kind: 'remove' }
}
