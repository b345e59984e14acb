/**
 * The verdict on a join request: a pure function of what is known. Rows are numbered as in the table of
 * docs/protocol.md; the first that matches wins.
 */
import { formatDuration } from '../../lib/duration.ts'
import { evaluateClaim, isTokenExhausted, findOwner } from './ownership.ts'
import type { Claim } from './ownership.ts'
import { validatePeerAddresses, validatePeerUrlForCluster, normalizePeerUrl } from './peer-url.ts'
import {
  canRemoveSafely,
  formatMember,
  readyVoters,
  missingVoters,
  displayName,
  clusterRequiresAllVoters,
  pendingMembers,
  quorum,
  voters,
  explainPending
} from './quorum.ts'
import { REASONS } from './reasons.ts'
import { hexId, isPending, isStarted, refuse, mustWait } from './types.ts'
import type { ClusterView, JoinRequest, MemberId, ObservedMember, Refusal, Wait } from './types.ts'
import type { Policy } from './policy.ts'

/** The answer to a join request, before anything is done about it. */
export type Verdict =
  | { readonly kind: 'admit' }
  /** Admit in place of this dead voter, whose data is lost. */
  | { readonly kind: 'replace'; readonly remove: MemberId }
  /** The joiner already has this membership. */
  | { readonly kind: 'resume'; readonly member: MemberId }
  /** `evict` is a former membership of the joiner, to be removed meanwhile. */
  | Wait & { readonly evict?: MemberId }
  | Refusal

export interface VerdictContext {
  readonly policy: Policy
  /** This replica holds the request of a joiner that has waited longer. */
  readonly mustYield: boolean
  /** The create revision of the slot that this request holds; undefined if it holds none. */
  readonly heldLockRevision?: bigint | undefined
}

export function decideJoin (view: ClusterView, request: JoinRequest, context: VerdictContext): Verdict {
  const { node, peerUrl, token } = request
  const byUrl = view.members.find(member => member.normalizedPeerUrls.includes(peerUrl))
  const byName = view.members.find(member => member.name === node)
  const former = byUrl && formerOf(view, byUrl, request, context.policy)

  // Row 0. First, for it is told nothing else.
  const isTokensOwnMember = former?.claim === 'proven' && findOwner(view, former.member)?.tokenId === token?.id
  if (token !== undefined && isTokenExhausted(view, token) && !isTokensOwnMember && !view.stale) {
    return refuse('TokenExhausted', `token ${token.id} has been used for as many members as it allows: create another one`)
  }
  if (former !== undefined && !isStarted(former.member)) {
    // Row 1
    const verdict = verdictOnUnstarted(view, former, request)
    if (verdict !== undefined) return verdict
  } else if (former?.member.name === node) {
    const { member, claim, isKept, isDataLost } = former
    // Row 2
    const isThere = member.isLearner && member.alive && !view.stale
    if (isThere && isKept && claim !== 'none') return { kind: 'resume', member: member.id }
    // Row 4. Not by `fit`, which stays true for a second after the process has ended.
    if (!member.isLearner && member.readyForMs > 0 && !isDataLost) {
      return refuse('AlreadyMember', `${node} is already a voter (${hexId(member.id)}), and running`)
    }
  } else if (former !== undefined) {
    // Row 3
    return refuse('PeerURLInUse', `${addressIn(request)} belongs to ${formatMember(former.member)}${wayOut(former.member)}`)
  }
  if (byName !== undefined && byName !== byUrl) {
    return refuse('NameInUse', `the name ${node} belongs to member ${hexId(byName.id)} ` +
      `at ${byName.peerUrls.join(', ')}${wayOut(byName)}`)
  }
  if (byUrl === undefined) {
    const { addresses = [] } = request
    const { peerCidr } = context.policy
    // Names can appear late, and name servers can be slow.
    if (addresses.length === 0 && peerCidr.length > 0) {
      return mustWait('JoinerUnreachable', `the server does not know where ${peerUrl} leads, and --peer-cidr lets in ` +
        `only joiners at ${peerCidr.join(', ')}: add the name to DNS or /etc/hosts`)
    }
    const unfit = validatePeerAddresses(peerUrl, addresses, peerCidr) ??
      validatePeerUrlForCluster(peerUrl, view.members.flatMap(member => member.normalizedPeerUrls))
    if (unfit !== undefined) return refuse('BadPeerAddress', unfit)
  }

  const obstacle = clusterObstacle(view) ?? verdictOnPending(view, former, request, context)
  if (obstacle !== undefined) return obstacle
  return former === undefined ? verdictOnNewcomer(view, context) : verdictOnReplacement(view, former)
}

/** A member that has the joiner's peer URL already. */
interface Former {
  readonly member: ObservedMember
  readonly claim: Claim
  /** Its own node says so. */
  readonly isDataLost: boolean
  /** It is not about to be removed. */
  readonly isKept: boolean
  /** For how long it must have been silent before the joiner may take its place. Milliseconds. */
  readonly goneAfterMs: number
}

/** Longer than a joiner takes to start its etcd again. */
const GONE_MS = 10_000

function formerOf (view: ClusterView, member: ObservedMember, request: JoinRequest, policy: Policy): Former {
  const claim = evaluateClaim(view, member, request)
  const isSure = claim === 'proven' || claim === 'vouched'
  const isDataLost = isSure && request.dataLost === member.id
  const record = view.records.get(member.id)
  const isKept = !isDataLost && record?.evictingAt === undefined && record?.dataLost !== true
  const isKnown = isSure || (claim === 'likely' && isPending(member))
  const goneAfterMs = isKnown ? GONE_MS : policy.replaceAfterMs
  return { member, claim, isDataLost, isKept, goneAfterMs: isDataLost ? 0 : goneAfterMs }
}

/** Row 1 */
function verdictOnUnstarted (
  view: ClusterView, { member, claim, isKept }: Former, request: JoinRequest
): Verdict | undefined {
  if (!isKept) return undefined
  const owner = findOwner(view, member)
  if (owner !== undefined && owner.node !== request.node) {
    // Not refused for good: a joiner may name any address, and so could keep out the host that really has it.
    return mustWait('JoinInProgress', `${addressIn(request)} belongs to ${owner.node}, which is joining with it: ` +
      `give this joiner another peer URL; if ${owner.node} no longer joins, run ${removalOf(member)}`)
  }
  if (owner !== undefined && claim === 'none') {
    return mustWait('JoinInProgress', `${owner.node} is joining already; ` +
      'if that was an earlier try of this host, use the same token and data directory, ' +
      `or run ${removalOf(member)}`)
  }
  // Without a quorum the member list is one endpoint's belief: a learner can wait, but a voter's start may help.
  return view.stale && member.isLearner ? undefined : { kind: 'resume', member: member.id }
}

/** What would keep out a joiner of which nothing is known; undefined if nothing would. */
export function admissionBlocker (view: ClusterView, policy: Policy): Wait | Refusal | undefined {
  const verdict = clusterObstacle(view) ??
    verdictOnOthers(view, undefined) ??
    verdictOnNewcomer(view, { policy, mustYield: false })
  return verdict.kind === 'wait' || verdict.kind === 'refuse' ? verdict : undefined
}

/**
 * A join takes seconds. A learner that takes this long may block the others until it is removed. Whether it answers
 * does not matter, for its joiner is not to learn that.
 */
const STUCK_MS = 30_000

/** What keeps newcomers out until somebody acts; undefined if they only have to wait for their turn. */
export function persistentBlocker (view: ClusterView, policy: Policy): Wait | Refusal | undefined {
  const isStuck = pendingMembers(view).some(({ isLearner, observedForMs: seenForMs }) => !isLearner || seenForMs >= STUCK_MS)
  const verdict = clusterObstacle(view) ??
    (isStuck ? verdictOnOthers(view, undefined) : undefined) ??
    verdictOnNewcomer(view, { policy, mustYield: false })
  return verdict.kind === 'wait' || verdict.kind === 'refuse' ? verdict : undefined
}

export function isPersistentBlocker (verdict: Verdict): verdict is Wait | Refusal {
  return verdict.kind === 'refuse' || (verdict.kind === 'wait' && REASONS[verdict.reason].retryAfter !== 'estimate')
}

/** Rows 5 to 7: what keeps everybody out. */
function clusterObstacle (view: ClusterView): Wait | undefined {
  // First, because a CORRUPT alarm refuses even reads, which looks like a lost quorum.
  if (view.alarms.includes('CORRUPT')) return mustWait('Alarm', 'etcd has raised a CORRUPT alarm')
  if (view.stale) return mustWait('NoQuorum', `etcd has no quorum${missingVotersSuffix(view)}`)
  if (view.pause !== undefined) return mustWait('Paused', `admission is paused by ${view.pause.user}: ${view.pause.reason}`)
  if (view.alarms.length > 0) return mustWait('Alarm', `etcd has raised a ${view.alarms.join(' and ')} alarm`)
  return undefined
}

/** Rows 8 and 9: one membership change at a time. */
function verdictOnPending (
  view: ClusterView,
  former: Former | undefined,
  { node }: JoinRequest,
  { heldLockRevision: ownSlot }: VerdictContext
): Verdict | undefined {
  if (former !== undefined && isPending(former.member)) {
    const { member, isDataLost, goneAfterMs } = former
    // Restarted under its old ID with an empty data directory, etcd usually panics: promoted, it would cost the quorum.
    const isGone = isStarted(member) && !member.alive && member.unreachableForMs >= goneAfterMs
    if (isDataLost || isGone) {
      const removed = `the former membership of ${node} (${hexId(member.id)})`
      const wait = mustWait('JoinInProgress', `${removed} is removed once nothing answers there, because its data is lost`)
      return member.alive ? wait : { ...wait, evict: member.id }
    }
  }
  return verdictOnOthers(view, ownSlot)
}

/** Row 9 */
function verdictOnOthers (view: ClusterView, ownSlot: bigint | undefined): Wait | undefined {
  const [pending] = pendingMembers(view)
  if (pending?.isLearner === false) {
    return mustWait('JoinInProgress', `${formatMember(pending)} was added as a voter, but has not started: ` +
      `start it, or run ${removalOf(pending)}`)
  }
  if (pending !== undefined) {
    // A joiner names the address, and is not to learn from this whether anything answers there.
    const why = isStarted(pending) ? explainPending(view, pending) : 'it has not started'
    const detail = `controllers join one at a time, and ${displayName(view, pending)} is joining now`
    return mustWait('JoinInProgress', why === undefined ? detail : `${detail} (${why})`)
  }
  if (view.lock !== undefined && view.lock.createRevision !== ownSlot) {
    return mustWait('JoinInProgress', 'controllers join one at a time, ' +
      `and ${view.lock.value.node} is joining or leaving now`)
  }
  return undefined
}

/** Row 10: a voter asks to join again. It is replaced only if it is surely gone and the others can spare it. */
function verdictOnReplacement (view: ClusterView, { member, goneAfterMs }: Former): Verdict {
  const mustStay = (why: string): Wait => {
    return { ...mustWait('MemberDown', `${formatMember(member)} asks to join again, but ${why}`), isJoinerSpecific: true }
  }
  if (member.alive) return mustStay('its old process still answers')
  if (member.unreachableForMs < goneAfterMs) {
    return mustStay(`may only be restarting: it is replaced when it has been silent for ` +
      `${formatDuration(goneAfterMs)}; if it is gone for good, run ${removalOf(member)}`)
  }
  if (canRemoveSafely(view, member)) return { kind: 'replace', remove: member.id }
  return mustWait(
    'MemberDown',
    `${formatMember(member)} cannot be replaced: too few of the other voters reach each other${missingVotersSuffix(view)}`
  )
}

/** Rows 11 to 14: a newcomer, and no other change under way. */
function verdictOnNewcomer (view: ClusterView, { policy, mustYield }: VerdictContext): Verdict {
  const { maxMembers } = policy
  if (view.members.length >= maxMembers) {
    return refuse(
      'ClusterFull',
      `the cluster has ${view.members.length} members, and the limit is ${maxMembers} (--max-members)`
    )
  }
  const all = voters(view).length
  const fit = readyVoters(view).length
  const needed = quorum(all + 1)
  if (all > 1 && fit < needed) {
    return mustWait(
      'MemberDown',
      `only ${fit} of ${all} voters can be reached, and one more voter would need ${needed}${missingVotersSuffix(view)}`
    )
  }
  // Not by `fit`: a voter whose peer URL cannot be reached from here may be connected to the others. etcd will tell.
  if (voters(view).some(({ alive: there }) => !there) && clusterRequiresAllVoters(view)) return everyVoterNeeded(view)
  return mustYield ? mustWait('Queued', 'another joiner has waited longer') : { kind: 'admit' }
}

function everyVoterNeeded (view: ClusterView): Wait {
  return mustWait('MemberDown', `this version of etcd lets nobody in while a voter is down${missingVotersSuffix(view)}`)
}

/** The address as the joiner spells it, followed by the cluster's spelling if that differs. */
function addressIn ({ peerUrl, peerAddress }: JoinRequest): string {
  return normalizePeerUrl(peerAddress) === peerUrl ? peerUrl : `${peerAddress}, which leads to ${peerUrl},`
}

/** The voters that are missing, as the end of a sentence; empty if there are none. */
export function missingVotersSuffix (view: ClusterView): string {
  const missing = missingVoters(view)
  return missing.length === 0 ? '' : `; not available: ${missing.map(formatMember).join(', ')}`
}

function wayOut (holder: ObservedMember): string {
  if (holder.alive) return ', which is alive: give the joiner another one'
  return `; if that member is gone for good, run ${removalOf(holder)}`
}

function removalOf (member: ObservedMember): string {
  return `\`lockkeeper member remove ${hexId(member.id)}\``
}
