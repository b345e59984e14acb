/** Defines the order of the queue, and which of its entries are reported as waiting. */
import { summarizeFailedJoins } from './ownership.ts'
import { normalizePeerUrl } from './peer-url.ts'
import { displayName, findMembershipLock } from './quorum.ts'
import { isPending } from './types.ts'
import type { ClusterView, JoinerIdentity } from './types.ts'

interface QueueRank {
  readonly tokenId?: string | undefined
  /** Undefined until the entry has been written. */
  readonly createRevision?: bigint | undefined
}

type Joiner = Pick<JoinerIdentity, 'node' | 'peerAddress'>

/** Returns a comparator for the admission order: fewest failed joins on the token first, then oldest entry first. */
export function createQueueComparator (view: ClusterView): (a: QueueRank, b: QueueRank) => number {
  const { countByToken } = summarizeFailedJoins(view)
  const failures = ({ tokenId }: QueueRank): number => countByToken.get(tokenId) ?? 0
  const revision = ({ createRevision }: QueueRank): number => Number(createRevision ?? Number.MAX_SAFE_INTEGER)
  return (a, b) => failures(a) - failures(b) || revision(a) - revision(b)
}

/**
 * Returns the entries whose joiners are still waiting, in admission order. Every report of the queue must use this.
 *
 * A stored entry does not imply that its joiner is waiting. The lock holder keeps its entry, to retain its position if
 * etcd rejects the new member. After admission, the entry is deleted in the background or left to expire.
 */
export function listWaiting<Entry extends Joiner & QueueRank> (view: ClusterView, entries: readonly Entry[]): Entry[] {
  return entries.filter(entry => !holdsJoinLock(view, entry) && !isAdmitted(view, entry))
    .sort(createQueueComparator(view))
}

/** Reports whether the join lock is held on behalf of the joiner. */
export function holdsJoinLock (view: ClusterView, { node, peerAddress }: Joiner): boolean {
  const lock = findMembershipLock(view)
  return lock?.node === node && normalizePeerUrl(lock.peerAddress) === normalizePeerUrl(peerAddress)
}

/** A voter that is down does not count, because its node may be waiting to replace it. */
function isAdmitted (view: ClusterView, { node, peerAddress }: Joiner): boolean {
  return view.members.some(member => (isPending(member) || member.alive) && displayName(view, member) === node &&
    member.normalizedPeerUrls.includes(normalizePeerUrl(peerAddress)))
}
