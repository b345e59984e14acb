/** Chooses the member that takes over from a leader that is about to be stopped or removed. */
import { isPending } from '../../lib/etcd.ts'
import type { ObservedMember, ReplicaReport } from './types.ts'

/** The members of a busy cluster are not probed at the same instant, so their indexes always differ a little. */
export const MAX_LAG_ENTRIES = 1_000n
/** etcd's default heartbeat interval. A member that responds this much later than another is struggling, or far. */
const MAX_EXTRA_RESPONSE_MS = 100

/**
 * Returns the voter to transfer leadership to, or undefined if none is suitable. Raft drops proposals until the
 * transferee has the whole log, so a transfer to a member that is down or behind blocks writes for an election timeout.
 *
 * Every write waits for the leader, so a slow voter is the last resort. One without a Status comes just before, because
 * some clusters serve clients only on loopback. Among equals, the last by name wins. A rolling restart in either order
 * of names then needs at most two transfers. etcd's own choice, the peer that has been connected longest, is the next
 * to be restarted.
 * @param reports what the servers have published
 */
export function chooseTransferee (
  members: readonly ObservedMember[], leader: ObservedMember, reports: readonly ReplicaReport[]
): ObservedMember | undefined {
  const candidates = members
    .filter(member => member.id !== leader.id && !isPending(member) && member.ready && !isBehind(member, leader))
  const fastestMs = Math.min(...candidates.map(({ responseMs = Infinity }) => responseMs))
  // Elections and distances are not the fault of one member.
  const slowIds = reports.flatMap(({ slowdowns = [] }) => slowdowns)
    .filter(({ cause }) => cause !== 'leader-changes' && cause !== 'round-trip')
    .map(({ memberId }) => memberId)

  function rank ({ id, health, status, responseMs = 0 }: ObservedMember): number {
    const isSlow = health === 'slow' || slowIds.includes(id) || responseMs > fastestMs + MAX_EXTRA_RESPONSE_MS
    if (isSlow) return 2
    return status === undefined ? 1 : 0
  }
  return candidates.toSorted((a, b) => rank(a) - rank(b) || b.name.localeCompare(a.name, 'en', { numeric: true }))[0]
}

/** Reports whether a member's Status shows that it is not keeping up with the leader. */
function isBehind ({ status }: ObservedMember, leader: ObservedMember): boolean {
  if (status === undefined) return false
  const lag = (leader.status?.raftAppliedIndex ?? 0n) - status.raftAppliedIndex
  return status.leader !== leader.id || lag > MAX_LAG_ENTRIES
}
