/** Defines the order of the queue, and which of its entries are reported as waiting. */
import { isPending } from '../../lib/etcd.ts'
import { parseTimestamp } from '../../lib/timestamp.ts'
import { summarizeFailedJoins } from './ownership.ts'
import { normalizePeerUrl } from './peer-url.ts'
import { displayName, findMembershipLock } from './quorum.ts'
import type { ClusterView, JoinerIdentity, QueueEntry } from './types.ts'

/** Entries that are written at the same moment may be stored in another order than that of their timestamps. */
const ARRIVAL_TOLERANCE_MS = 100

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

/**
 * Reports whether a joiner that came later has been let ahead of this one, which had then stopped asking or had failed
 * joins. Compares timestamps of different servers, so it is for display only.
 */
export function wasOvertaken (view: ClusterView, { since }: Pick<QueueEntry, 'since'>): boolean {
  const lock = findMembershipLock(view)
  const holderEntry = view.queue.find(entry => ownsJoinLock(view, entry))
  // Once its member is added, the holder has a join record.
  const holderSince = lock?.memberId === undefined ? holderEntry?.since ?? lock?.since : undefined
  const arrivals = [holderSince, ...[...view.records.values()].map(({ requestedAt }) => requestedAt)]
  const sinceMs = parseTimestamp(since) ?? Infinity
  return arrivals.some(arrival => (parseTimestamp(arrival) ?? -Infinity) > sinceMs + ARRIVAL_TOLERANCE_MS)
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
