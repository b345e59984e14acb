/** Whose membership it is, and what a joiner shows for being that node. */
import { normalizePeerUrl } from './peer-url.ts'
import { isPending } from './types.ts'
import type { ClusterView, JoinRequest, JoinerIdentity, ObservedMember, Owner, TokenScope } from './types.ts'

/**
 * - proven: it has the secret that came with the membership.
 * - vouched: its token was made for this node.
 * - likely: it has the name and the token that the member was added with. A k0s controller has nothing better.
 * - none: it may be anybody.
 */
export type Claim = 'proven' | 'vouched' | 'likely' | 'none'

/** @param member at the peer URL that the joiner asks for */
export function evaluateClaim (view: ClusterView, member: ObservedMember, request: JoinRequest): Claim {
  const { node, token, secretHash } = request
  const owner = findOwner(view, member)
  if (secretHash !== undefined && secretHash === owner?.secretHash) return 'proven'
  if ((member.name || owner?.node || node) !== node) return 'none'
  if (token !== undefined && isTokenExhausted(view, token)) return 'none'
  if (token?.node === node) return 'vouched'
  // Many may have the token. So it counts only where neither has a secret: a new one would make the member its own.
  const isWithoutSecret = owner !== undefined && owner.secretHash === undefined && secretHash === undefined
  return isWithoutSecret && owner.tokenId === token?.id ? 'likely' : 'none'
}

/** The node that a member was let in for; undefined if somebody else added it, and no joiner has taken it yet. */
export function findOwner (view: ClusterView, member: ObservedMember): Owner | undefined {
  const record = view.records.get(member.id)
  if (record !== undefined) return record.origin === 'request' || record.secretHash !== undefined ? record : undefined
  return findPendingOwner(view, member)
}

/** The record is written a moment after the member is added, unless its server dies in that moment. */
export function findPendingOwner ({ pendingOwner: newcomer }: ClusterView, { normalizedPeerUrls: comparableUrls }: ObservedMember): JoinerIdentity | undefined {
  if (newcomer === undefined) return undefined
  return comparableUrls.includes(normalizePeerUrl(newcomer.peerAddress)) ? newcomer : undefined
}

/**
 * A use is spent once its member is a voter. Until then a joiner may repeat its request: the answer may have been lost,
 * or its etcd may not have started.
 */
export function isTokenExhausted ({ members, records }: ClusterView, { id, uses }: TokenScope): boolean {
  if (uses === undefined) return false
  // A server may die before it records the promotion.
  const voters = new Set(members.filter(member => !isPending(member)).map(member => member.id))
  const joined = [...records.values()].filter(({ tokenId, memberId, promotedAt }) => {
    return tokenId === id && (promotedAt !== undefined || voters.has(memberId))
  })
  return joined.length >= uses
}

/** Joins that have come to nothing. */
interface FailedJoins {
  /** How many, by token. */
  readonly countByToken: ReadonlyMap<string | undefined, number>
  /** Where the last join has. Peer URLs in canonical form. */
  readonly peerUrls: ReadonlySet<string>
}

/** A thousand joiners may ask at each reading, and records change seldom. */
const known = new WeakMap<ClusterView['records'], FailedJoins>()

export function summarizeFailedJoins ({ records }: ClusterView): FailedJoins {
  const before = known.get(records)
  if (before !== undefined) return before
  const byToken = new Map<string | undefined, number>()
  const addresses = new Set<string>()
  for (const { tokenId, peerAddress, evictedAt, promotedAt } of records.values()) {
    const address = normalizePeerUrl(peerAddress)
    const isFailed = evictedAt !== undefined && promotedAt === undefined
    if (isFailed) byToken.set(tokenId, (byToken.get(tokenId) ?? 0) + 1)
    // The newest record is the last one.
    if (isFailed) addresses.add(address)
    else addresses.delete(address)
  }
  const failures = { countByToken: byToken, peerUrls: addresses }
  known.set(records, failures)
  return failures
}
