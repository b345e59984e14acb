/** Defines the order of the queue, and which of its entries are reported as waiting. */
import { isPending } from '../../lib/etcd.ts'
import { summarizeFailedJoins } from './ownership.ts'
import { normalizePeerUrl } from './peer-url.ts'
import { displayName, findMembershipLock } from './quorum.ts'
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
 * Returns the entries whose joiners are still waiting, in admission order. Every report of the queue must use this
 * or {@link countWaiting}.
 *
 * A stored entry does not imply that its joiner is waiting. The lock holder keeps its entry, to retain its position if
 * etcd rejects the new member. After admission, the entry is deleted in the background or left to expire.
 */
export function listWaiting<Entry extends Joiner & QueueRank> (view: ClusterView, entries: readonly Entry[]): Entry[] {
  return filterWaiting(view, entries).sort(createQueueComparator(view))
}

/** Returns the number of stored entries that {@link listWaiting} would list. */
export function countWaiting (view: ClusterView): number {
  return filterWaiting(view, view.queue).length
}

function filterWaiting<Entry extends Joiner> (view: ClusterView, entries: readonly Entry[]): Entry[] {
  const isAdmitted = createAdmittedFilter(view)
  return entries.filter(entry => !ownsJoinLock(view, entry) && !isAdmitted(entry))
}

/** Reports whether the join lock is held on behalf of the joiner. */
export function ownsJoinLock (view: ClusterView, { node, peerAddress }: Joiner): boolean {
  const lock = findMembershipLock(view)
  return lock?.node === node && normalizePeerUrl(lock.peerAddress) === normalizePeerUrl(peerAddress)
}

/**
 * Returns a predicate that matches the joiners that are members. A voter that is down does not count, because its node
 * may be waiting to replace it.
 */
function createAdmittedFilter (view: ClusterView): (joiner: Joiner) => boolean {
  const admitted = view.members.filter(member => isPending(member) || member.alive)
    .map(member => ({ name: displayName(view, member), peerUrls: member.normalizedPeerUrls }))
  return ({ node, peerAddress }) =>
    admitted.some(({ name, peerUrls }) => name === node && peerUrls.includes(normalizePeerUrl(peerAddress)))
}
