/** Chooses the member that takes over from a leader that is about to be stopped or removed. */
import { isPending } from './types.ts'
import type { ObservedMember } from './types.ts'

/** The members of a busy cluster are not probed at the same instant, so their indexes always differ a little. */
export const MAX_LAG_ENTRIES = 1_000n

/**
 * Returns the voter to transfer leadership to, or undefined if none is suitable. Raft drops proposals until the
 * transferee has the whole log, so a transfer to a member that is down or behind blocks writes for an election timeout.
 *
 * A voter without a Status is the last resort, because some clusters serve clients only on loopback. Among equals, the
 * last by name wins. A rolling restart in either order of names then needs at most two transfers. etcd's own choice,
 * the peer that has been connected longest, is the next to be restarted.
 */
export function chooseTransferee (
  members: readonly ObservedMember[], leader: ObservedMember
): ObservedMember | undefined {
  const candidates = members
    .filter(member => member.id !== leader.id && !isPending(member) && member.ready && !isBehind(member, leader))
    .toSorted((a, b) => b.name.localeCompare(a.name, 'en', { numeric: true }))
  return candidates.find(({ status }) => status !== undefined) ?? candidates[0]
}

/** Reports whether a member's Status shows that it is not keeping up with the leader. */
function isBehind ({ status }: ObservedMember, leader: ObservedMember): boolean {
  if (status === undefined) return false
  const lag = (leader.status?.raftAppliedIndex ?? 0n) - status.raftAppliedIndex
  return status.leader !== leader.id || lag > MAX_LAG_ENTRIES
}
