/** Derives member ownership and token usage from the join records. */
import { hexId, isPending, isStarted } from '../../lib/etcd.ts'
import { normalizePeerUrl } from './peer-url.ts'
import type { ClusterView, HostProof, JoinerIdentity, JoinRequest, ObservedMember, Owner, TokenScope } from './types.ts'

/**
 * The evidence that a joiner owns an existing member, from strongest to weakest.
 * - secret: the joiner presented the member secret.
 * - bound-token: the joiner's token is bound to the member's node (`--node`).
 * - same-token: the name and token match those the member was added with. This is all that k0s can offer.
 * - none: there is no evidence.
 */
export type Ownership = 'secret' | 'bound-token' | 'same-token' | 'none'

/** Returns the strongest evidence that the joiner owns `member`, which must have the requested peer URL. */
export function evaluateOwnership (view: ClusterView, member: ObservedMember, request: JoinRequest): Ownership {
  const { node, token, secretHash } = request
  const owner = findOwner(view, member)
  if (secretHash !== undefined && secretHash === owner?.secretHash) return 'secret'
  if ((member.name || owner?.node || node) !== node) return 'none'
  if (token !== undefined && isTokenExhausted(view, token)) return 'none'
  if (token?.node === node) return 'bound-token'
  return owner !== undefined && matchesByTokenAlone(owner, request) ? 'same-token' : 'none'
}

/**
 * Tokens can be shared, so a matching token counts only if neither side has a secret. Otherwise any token holder could
 * take over the member by sending a new secret.
 */
function matchesByTokenAlone (owner: Owner, { token, secretHash }: JoinRequest): boolean {
  return owner.secretHash === undefined && secretHash === undefined && owner.tokenId === token?.id
}

/**
 * Returns the host proof that the server should try to verify, or undefined if the joiner is not eligible for one.
 * A host proof is not {@link Ownership}: it only shortens the wait for a dead member, and never grants its membership.
 */
export function selectHostProof (view: ClusterView, request: JoinRequest): HostProof | undefined {
  const { node, peerUrl, token, challenge, secretHash } = request
  const member = view.members.find(({ normalizedPeerUrls }) => normalizedPeerUrls.includes(peerUrl))
  if (member?.name !== node || (token !== undefined && isTokenExhausted(view, token))) return undefined
  if (challenge !== undefined) return { kind: 'challenge', member: member.id }
  // The weaker proof exists for k0s. A node that has used a secret runs `lockkeeper join`, which answers challenges.
  const isK0s = secretHash === undefined && findOwner(view, member)?.secretHash === undefined
  return isK0s ? { kind: 'source-address', member: member.id } : undefined
}

/** Returns a member's owner, or undefined if the member was added externally and has no owner yet. */
export function findOwner (view: ClusterView, member: ObservedMember): Owner | undefined {
  const record = view.records.get(member.id)
  if (record !== undefined) return record.origin === 'request' || record.secretHash !== undefined ? record : undefined
  return findPendingOwner(view, member)
}

/**
 * Returns the pending owner if it has the member's peer URL. This identifies the owner between MemberAdd and the write
 * of the join record, even if the server crashes in between.
 */
export function findPendingOwner ({ pendingOwner }: ClusterView, member: ObservedMember): JoinerIdentity | undefined {
  if (pendingOwner === undefined) return undefined
  return member.normalizedPeerUrls.includes(normalizePeerUrl(pendingOwner.peerAddress)) ? pendingOwner : undefined
}

/**
 * Reports whether a member is a started learner that another tool or an operator added, such as a standby in another
 * site. Lockkeeper neither promotes nor evicts it. A joiner's claim or a removal request writes a join record, which
 * ends that. On k0s, only a join adds a learner, even if it bypasses Lockkeeper.
 */
export function isExternalLearner (view: ClusterView, member: ObservedMember): boolean {
  if (view.isK0s || !member.isLearner || !isStarted(member)) return false
  return !view.records.has(member.id) && findPendingOwner(view, member) === undefined
}

/** Returns the first learner for which {@link isExternalLearner} holds, if any. */
export function findExternalLearner (view: ClusterView): ObservedMember | undefined {
  return view.members.find(member => isExternalLearner(view, member))
}

/** Reports whether a token has reached its use limit. Every route decides that with this function. */
export function isTokenExhausted (view: ClusterView, token: TokenScope): boolean {
  return token.uses !== undefined && listTokenUses(view, token).length >= token.uses
}

/**
 * Returns the hexadecimal IDs of the members that have used a token. A use counts only once its member is a voter, so
 * that a joiner can retry after a lost response or a failed etcd start, even with another name or peer URL. Only one
 * member is pending at a time, so the limit cannot be exceeded.
 */
export function listTokenUses ({ members, records }: ClusterView, { id, usedBy = [] }: TokenScope): string[] {
  // Check the member list too, because a server may crash before it records a promotion.
  const voterIds = new Set(members.filter(member => !isPending(member)).map(member => member.id))
  const completedJoins = [...records.values()].filter(({ tokenId, memberId, promotedAt }) => {
    return tokenId === id && (promotedAt !== undefined || voterIds.has(memberId))
  })
  return [...new Set([...usedBy, ...completedJoins.map(({ memberId }) => hexId(memberId))])]
}

/** A summary of the joins that ended in eviction. */
interface FailedJoins {
  /** The number of failed joins per token ID. */
  readonly countByToken: ReadonlyMap<string | undefined, number>
  /** The normalized peer URLs whose most recent join failed. */
  readonly peerUrls: ReadonlySet<string>
}

/** Cached because records rarely change, and a thousand polling joiners may need the same summary. */
const failedJoinsCache = new WeakMap<ClusterView['records'], FailedJoins>()

/** Summarizes the failed joins, so that the queue can deprioritize their tokens and peer URLs. */
export function summarizeFailedJoins ({ records }: ClusterView): FailedJoins {
  const cached = failedJoinsCache.get(records)
  if (cached !== undefined) return cached
  const countByToken = new Map<string | undefined, number>()
  const peerUrls = new Set<string>()
  for (const { tokenId, peerAddress, evictedAt, promotedAt } of records.values()) {
    const peerUrl = normalizePeerUrl(peerAddress)
    const isFailed = evictedAt !== undefined && promotedAt === undefined
    if (isFailed) countByToken.set(tokenId, (countByToken.get(tokenId) ?? 0) + 1)
    // Records are ordered oldest first, so the most recent outcome wins.
    if (isFailed) peerUrls.add(peerUrl)
    else peerUrls.delete(peerUrl)
  }
  const summary: FailedJoins = { countByToken, peerUrls }
  failedJoinsCache.set(records, summary)
  return summary
}
