/**
 * Decides join requests from a cluster view, without side effects.
 *
 * Each `check` function returns a verdict, or undefined to defer to the next check. docs/protocol.md lists their
 * conditions, in the order in which they run.
 *
 * Joiners choose their own peer URL, so a response must never reveal whether anything listens at the peer URL of an
 * unstarted member. Otherwise the server could be used as a port scanner.
 */
import { formatDuration } from '../../lib/duration.ts'
import { hexId, isPending, isStarted } from '../../lib/etcd.ts'
import type { MemberId } from '../../lib/etcd.ts'
import type { RetryableReason } from '../../lib/reasons.ts'
import { checkChangeInProgress } from './changes.ts'
import { adviseOnFullDatabase } from './database.ts'
import { explainOtherService } from './diagnosis.ts'
import { evaluateOwnership, findExternalLearner, findOwner, isExternalLearner, isTokenExhausted } from './ownership.ts'
import type { Ownership } from './ownership.ts'
import { isPlainUrl, normalizePeerUrl, validatePeerAddresses, validatePeerUrlForCluster } from './peer-url.ts'
import type { Policy } from './policy.ts'
import {
  canRemoveSafely, clusterRequiresAllVoters, deadVoters, describeMaintenance, displayName, explainPending,
  explainStaleView, formatMember, isInMaintenance, missingVotersSuffix, pendingMembers, quorum, readyVoters, voters
} from './quorum.ts'
import { mustWait, refuse } from './types.ts'
import type { ClusterView, HostProof, JoinRequest, ObservedMember, Refusal, Wait } from './types.ts'

/** How long a member must be unreachable before its owner can replace it. Longer than an etcd restart. */
const OWNER_REPLACE_AFTER_MS = 10_000
/** The replacement delay for each host proof. k0s needs longer, because systemd waits 10 s before restarting it. */
const HOST_REPLACE_AFTER_MS: Readonly<Record<HostProof['kind'], number>> = {
  'challenge': OWNER_REPLACE_AFTER_MS,
  'source-address': 20_000
}
/** A join normally takes seconds, so a learner that has been pending for this long is considered stuck. */
const STUCK_AFTER_MS = 30_000
/** The waits that end as the queue advances. */
const TRANSIENT_REASONS: ReadonlySet<RetryableReason> = new Set(['JoinInProgress', 'Queued', 'Stabilizing'])

/** The decision on a join request. The caller carries it out. */
export type Verdict =
  | { readonly kind: 'admit' }
  /** Remove a dead voter and admit the joiner in its place. */
  | { readonly kind: 'replace'; readonly remove: MemberId }
  /** Return the membership that the joiner already has. */
  | { readonly kind: 'resume'; readonly member: MemberId }
  /** If set, `evict` is the joiner's previous membership, which must be removed while the joiner waits. */
  | Wait & { readonly evict?: MemberId }
  | Refusal

export interface VerdictContext {
  readonly policy: Policy
  /** Whether another joiner is ahead of this one in the queue. */
  readonly mustYield: boolean
  /** The create revision of the join lock, if this request holds it. */
  readonly ownLockRevision?: bigint | undefined
}

/** The member that already has the requested peer URL, and the joiner's relationship to it. */
interface ExistingMembership {
  readonly member: ObservedMember
  readonly ownership: Ownership
  /** Whether the request comes from the member's verified owner and reports its data as lost. */
  readonly isDataLost: boolean
  /** False if the member is about to be removed. */
  readonly isResumable: boolean
  /** How long the member must be unreachable before this joiner can replace it. */
  readonly replaceAfterMs: number
  /** Whether the joiner proved that it owns the member or runs on its host. */
  readonly isVerified: boolean
}

/** Returns the verdict on a join request. The first check that matches decides. */
export function decideJoin (view: ClusterView, request: JoinRequest, context: VerdictContext): Verdict {
  const existing = findExistingMembership(view, request, context.policy)
  const predecessor = findPredecessor(view, request, context.policy)
  if (predecessor !== undefined) return decideSuccessor(view, request, predecessor, existing, context.policy)
  return existing === undefined
    ? decideNewMember(view, request, context)
    : decideExistingMember(view, request, existing, context)
}

function decideNewMember (view: ClusterView, request: JoinRequest, context: VerdictContext): Verdict {
  return checkTokenUses(view, request) ??
    checkNameConflict(view, request) ??
    checkPeerUrlAllowed(view, request, context.policy) ??
    checkAdmissionOpen(view) ??
    checkCanAddLearner(view) ??
    checkOtherJoin(view, context.ownLockRevision) ??
    checkReadyToGrow(view, context.policy) ??
    checkQueuePosition(context) ??
    { kind: 'admit' }
}

function decideExistingMember (
  view: ClusterView, request: JoinRequest, existing: ExistingMembership, context: VerdictContext
): Verdict {
  return checkTokenUses(view, request, existing) ??
    checkSameScheme(request, existing) ??
    checkUnstartedMember(view, request, existing) ??
    checkRunningLearner(view, request, existing) ??
    checkPeerUrlConflict(request, existing) ??
    checkRunningVoter(request, existing) ??
    checkNameConflict(view, request, existing) ??
    checkAdmissionOpen(view) ??
    checkCanAddLearner(view) ??
    checkPendingDataLoss(request, existing) ??
    checkOtherJoin(view, context.ownLockRevision) ??
    checkReadyToReplace(view, existing) ??
    { kind: 'replace', remove: existing.member.id }
}

/** The joiner's wait can cause a removal, so whatever would refuse it afterward must refuse it now. */
function decideSuccessor (
  view: ClusterView, request: JoinRequest, predecessor: ObservedMember, existing: ExistingMembership | undefined,
  policy: Policy
): Verdict {
  const limit = checkMemberLimit(view, policy)
  const verdict = checkTokenUses(view, request) ??
    (existing && checkSameScheme(request, existing)) ??
    checkPeerUrlAllowed(view, request, policy) ??
    checkAdmissionOpen(view) ??
    checkCanAddLearner(view) ??
    (predecessor.isLearner ? checkOtherJoin(view) : undefined) ??
    (limit?.kind === 'refuse' ? limit : awaitCleanup(view, request, predecessor, policy))
  // The member may only be restarting, so this joiner must not hold up the queue.
  return verdict.kind === 'wait' ? { ...verdict, isJoinerSpecific: true } : verdict
}

/** Returns the condition that would block any new joiner right now, or undefined if there is none. */
export function admissionBlocker (view: ClusterView, policy: Policy): Wait | Refusal | undefined {
  return checkAdmissionOpen(view) ??
    checkCanAddLearner(view) ??
    checkOtherJoin(view) ??
    checkReadyToGrow(view, policy)
}

/** Returns the condition that blocks new joiners until an operator acts. A join in progress counts only if stuck. */
export function persistentBlocker (view: ClusterView, policy: Policy): Wait | Refusal | undefined {
  // Judged by age alone, because liveness would reveal whether anything listens at the member's peer URL.
  const isStuck = pendingMembers(view).some(member => !member.isLearner || member.observedForMs >= STUCK_AFTER_MS)
  if (isStuck) return admissionBlocker(view, policy)
  return clusterBlocker(view, policy)
}

/** Returns the condition that blocks new joiners, apart from any join in progress. */
export function clusterBlocker (view: ClusterView, policy: Policy): Wait | Refusal | undefined {
  return checkAdmissionOpen(view) ?? checkCanAddLearner(view) ?? checkReadyToGrow(view, policy)
}

/** Reports whether a verdict is a refusal, or a wait that will not clear shortly or as the queue advances. */
export function isPersistentBlocker (verdict: Verdict): verdict is Wait | Refusal {
  if (verdict.kind !== 'wait') return verdict.kind === 'refuse'
  return !TRANSIENT_REASONS.has(verdict.reason) && verdict.replacement?.isVerified !== true
}

function findExistingMembership (
  view: ClusterView, request: JoinRequest, policy: Policy
): ExistingMembership | undefined {
  const member = view.members.find(({ normalizedPeerUrls }) => normalizedPeerUrls.includes(request.peerUrl))
  if (member === undefined) return undefined
  const ownership = evaluateOwnership(view, member, request)
  const isVerifiedOwner = ownership === 'secret' || ownership === 'bound-token'
  const isDataLost = isVerifiedOwner && request.dataLost === member.id
  if (isDataLost) return { member, ownership, isDataLost, isResumable: false, replaceAfterMs: 0, isVerified: true }

  const isOwner = isVerifiedOwner || (ownership === 'same-token' && isPending(member))
  const hostProof = request.hostProof?.member === member.id ? request.hostProof : undefined
  const hostDelayMs = hostProof === undefined ? Infinity : HOST_REPLACE_AFTER_MS[hostProof.kind]
  return {
    member,
    ownership,
    isDataLost,
    isResumable: !isMarkedForRemoval(view, member),
    replaceAfterMs: isOwner ? OWNER_REPLACE_AFTER_MS : Math.min(hostDelayMs, policy.replaceAfterMs),
    isVerified: isOwner || hostProof !== undefined
  }
}

/**
 * Returns a dead member that has the joiner's name or its peer URL, but not both. Returns undefined unless cleanup or
 * an eviction will remove every member that has either.
 */
function findPredecessor (
  view: ClusterView, { node, peerUrl }: JoinRequest, { deadMemberTimeoutMs }: Policy
): ObservedMember | undefined {
  const hasName = (member: ObservedMember): boolean => member.name === node
  const hasPeerUrl = (member: ObservedMember): boolean => member.normalizedPeerUrls.includes(peerUrl)
  function willBeRemoved (member: ObservedMember): boolean {
    if (member.alive || !isStarted(member) || isInMaintenance(view, member)) return false
    return member.isLearner ? !isExternalLearner(view, member) : deadMemberTimeoutMs > 0
  }
  const holders = view.members.filter(member => hasName(member) || hasPeerUrl(member))
  if (holders.some(member => hasName(member) && hasPeerUrl(member))) return undefined
  return holders.every(willBeRemoved) ? holders[0] : undefined
}

function isMarkedForRemoval (view: ClusterView, member: ObservedMember): boolean {
  const record = view.records.get(member.id)
  return record?.evictingAt !== undefined || record?.dataLossReported === true
}

/**
 * Refuses an exhausted token, unless the joiner proves that it owns a member admitted with that token.
 * Runs first so that an exhausted token reveals nothing about the cluster.
 */
function checkTokenUses (
  view: ClusterView, { token }: JoinRequest, existing?: ExistingMembership
): Refusal | undefined {
  if (token === undefined || view.stale || !isTokenExhausted(view, token)) return undefined
  if (existing?.ownership === 'secret' && findOwner(view, existing.member)?.tokenId === token.id) return undefined
  return refuse('TokenExhausted', `token ${token.id} has reached its use limit. Create a new token`)
}

/** Refuses an alias with another scheme, because the member would keep a URL that the joiner does not serve. */
function checkSameScheme (request: JoinRequest, { member }: ExistingMembership): Refusal | undefined {
  const usesTls = (url: string): boolean => normalizePeerUrl(url).startsWith('https:')
  if (usesTls(request.peerAddress) === usesTls(request.peerUrl)) return undefined
  const isRunning = isStarted(member) && member.alive
  const hint = isRunning
    ? formatConflictHint(member, 'peer URL')
    : `Use the same scheme. To change it, first run ${formatRemoveCommand(member)}`
  return refuse('BadPeerAddress', `${request.peerAddress} differs in scheme from ${request.peerUrl}, the peer URL of ` +
    `member ${hexId(member.id)}. ${hint}`)
}

/** Resumes an unstarted member, unless it belongs to another joiner. */
function checkUnstartedMember (
  view: ClusterView, request: JoinRequest, { member, ownership, isResumable }: ExistingMembership
): Verdict | undefined {
  if (isStarted(member) || !isResumable) return undefined
  const owner = findOwner(view, member)
  if (owner !== undefined && owner.node !== request.node) {
    // Do not refuse: refusals are final, so a joiner could lock out another host by claiming that host's address.
    return mustWait('JoinInProgress', `${formatRequestedUrl(request)} belongs to ${owner.node}, which is joining. ` +
      `Use a different peer URL, or run ${formatRemoveCommand(member)} if that join was abandoned`)
  }
  if (owner !== undefined && ownership === 'none') {
    return mustWait('JoinInProgress', `${owner.node} is already joining. If that was an earlier attempt from this ` +
      `host, use the same token and data directory, or run ${formatRemoveCommand(member)}`)
  }
  // Without quorum the member list may be outdated. A learner can wait, but starting a voter may restore quorum.
  return view.stale && member.isLearner ? undefined : resumeMember(view, member)
}

/** Resumes a live learner that belongs to the joiner. */
function checkRunningLearner (
  view: ClusterView, { node }: JoinRequest, { member, ownership, isResumable }: ExistingMembership
): Verdict | undefined {
  const isRunningLearner = member.isLearner && member.alive && !view.stale
  const isOwner = member.name === node && ownership !== 'none'
  return isRunningLearner && isOwner && isResumable ? resumeMember(view, member) : undefined
}

/** Refuses a peer URL that belongs to a started member with a different name. */
function checkPeerUrlConflict (request: JoinRequest, { member }: ExistingMembership): Refusal | undefined {
  if (!isStarted(member) || member.name === request.node) return undefined
  const hint = formatConflictHint(member, 'peer URL')
  return refuse('PeerURLInUse', `${formatRequestedUrl(request)} belongs to ${formatMember(member)}. ${hint}`)
}

/** Refuses a name that belongs to a member with a different peer URL. */
function checkNameConflict (
  view: ClusterView, { node }: JoinRequest, existing?: ExistingMembership
): Refusal | undefined {
  const holder = view.members.find(member => member.name === node)
  if (holder === undefined || holder === existing?.member) return undefined
  const nameSource = view.isK0s
    ? 'k0s takes the name from the host name'
    : 'Lockkeeper takes the name from --name, or else from the host name'
  return refuse('NameInUse', `the name ${node} belongs to member ${hexId(holder.id)} ` +
    `at ${holder.peerUrls.join(', ')}. ${formatConflictHint(holder, 'name')}. ${nameSource}`)
}

/** Refuses a peer URL that the policy forbids or the cluster cannot use. */
function checkPeerUrlAllowed (
  view: ClusterView, { peerUrl, addresses = [] }: JoinRequest, { peerCidr }: Policy
): Wait | Refusal | undefined {
  // A failed lookup is retryable: the DNS record may not exist yet, or the resolver may be slow.
  if (addresses.length === 0 && peerCidr.length > 0) {
    return mustWait('JoinerUnreachable', `the server cannot resolve ${peerUrl} to check it against --peer-cidr ` +
      `(${peerCidr.join(', ')}). Add the host name to DNS or /etc/hosts`)
  }
  const error = validatePeerAddresses(peerUrl, addresses, peerCidr) ??
    validatePeerUrlForCluster(peerUrl, view.members.flatMap(member => member.normalizedPeerUrls))
  return error === undefined ? undefined : refuse('BadPeerAddress', error)
}

/** Refuses a joiner that is already a running voter, even if another member has the same name. */
function checkRunningVoter ({ node }: JoinRequest, { member, isDataLost }: ExistingMembership): Refusal | undefined {
  // `ready` stays true for a second after the process exits, whereas `readyForMs` resets on the first failed probe.
  const isRunningVoter = !member.isLearner && member.readyForMs > 0
  if (member.name !== node || !isRunningVoter || isDataLost) return undefined
  return refuse('AlreadyMember', `${node} is already a voter (${hexId(member.id)}) and is running`)
}

/** Blocks all joiners during quorum loss, a pause, a rotation of the CAs or an alarm. */
function checkAdmissionOpen (view: ClusterView): Wait | undefined {
  const { alarms, pause } = view
  // Under a CORRUPT alarm even reads fail, which would otherwise be reported as quorum loss.
  if (alarms.includes('CORRUPT')) return mustWait('Alarm', 'etcd has an active CORRUPT alarm')
  if (view.stale) return explainStaleView(view)
  if (pause !== undefined) return mustWait('Paused', `admission is paused by ${pause.user}: ${pause.reason}`)
  if (view.rotation.length > 0) return mustWait('CaRotating', 'the CAs are being rotated')
  if (!alarms.includes('NOSPACE')) return undefined
  return mustWait('Alarm', `etcd has an active NOSPACE alarm. ${adviseOnFullDatabase(view)}`)
}

function checkCanAddLearner (view: ClusterView): Wait | undefined {
  return checkPeerUrlsPlain(view) ?? checkEtcdVersion(view) ?? checkExternalLearner(view) ??
    checkLeaderCertificate(view)
}

/** Blocks all joiners while none could connect to the leader. The other members keep the connections that they have. */
function checkLeaderCertificate (view: ClusterView): Wait | undefined {
  const leader = view.members.find(({ id }) => id === view.leader)
  if (leader?.hasExpiredCertificate !== true) return undefined
  return mustWait('LeaderCertificateExpired', `the peer certificate of the leader, ${formatMember(leader)}, has ` +
    'expired, so a new member could not connect to it. Renew that certificate')
}

/**
 * Blocks all joiners while a member has a peer URL that is not plain, because they would pass it to their etcd. The URL
 * cannot be omitted or escaped: a new member compares its initial cluster with the member list.
 */
export function checkPeerUrlsPlain (view: ClusterView): Wait | undefined {
  const member = view.members.find(({ peerUrls }) => !peerUrls.every(isPlainUrl))
  if (member === undefined) return undefined
  // Before etcd 3.5.31 and 3.6.12, updating a learner's peer URL corrupts its role (etcd #21694).
  const remedy = member.isLearner
    ? `To remove that learner, run ${formatRemoveCommand(member)}`
    : `Run \`etcdctl member update ${hexId(member.id)} --peer-urls=URL\` with that member's own URL, in the form ` +
      'SCHEME://HOST:PORT'
  return mustWait('UnsafePeerURL', `a peer URL of ${displayName(view, member)} has characters that are unsafe in a ` +
    `joiner's configuration. ${remedy}`)
}

/** Returns the joiner's existing membership. Like a new one, it includes the peer URLs of all members. */
function resumeMember (view: ClusterView, member: ObservedMember): Verdict {
  return checkPeerUrlsPlain(view) ?? { kind: 'resume', member: member.id }
}

/**
 * Blocks all joiners unless etcd is seen to support learners. etcd 3.3 ignores the request for a learner and adds a
 * voter, which costs a single member its quorum. A 3.3 member also crashes if a newer one adds a learner.
 */
export function checkEtcdVersion (view: ClusterView): Wait | undefined {
  const outdated = voters(view).find(voter => isStarted(voter) && voter.supportsLearners === false)
  if (outdated !== undefined) {
    const { version = '3.3 or older' } = outdated
    return mustWait('EtcdVersionUnsupported', `${formatMember(outdated)} runs etcd ${version}, which has no ` +
      'learners. No host can join until every member runs etcd 3.4 or later')
  }
  const unknown = readyVoters(view).find(voter => voter.supportsLearners !== true)
  // During an outage, the checks of the quorum block the joiner, and name the cause.
  if (unknown === undefined || view.stale) return undefined
  return mustWait('EtcdVersionUnsupported', `cannot tell whether ${formatMember(unknown)} supports learners, because ` +
    'it does not reveal its version to this host')
}

/** Blocks all joiners while there is a learner that is not Lockkeeper's. By default, etcd allows only one learner. */
export function checkExternalLearner (view: ClusterView): Wait | undefined {
  const learner = findExternalLearner(view)
  if (learner === undefined) return undefined
  return mustWait('ExternalLearner', `${formatMember(learner)} is a learner that Lockkeeper did not admit, and no ` +
    `host can join while it is one. To make it a voter, run \`etcdctl member promote ${hexId(learner.id)}\`. ` +
    `To remove it, run ${formatRemoveCommand(learner)}`)
}

/**
 * Evicts the joiner's pending member if its data is reported or presumed lost. etcd usually panics when it
 * restarts under its old ID with an empty data directory, so promoting such a member could break quorum.
 */
function checkPendingDataLoss (
  { node }: JoinRequest, { member, isDataLost, replaceAfterMs }: ExistingMembership
): Verdict | undefined {
  if (!isPending(member)) return undefined
  const isPresumedLost = isStarted(member) && !member.alive && member.unreachableForMs >= replaceAfterMs
  if (!isDataLost && !isPresumedLost) return undefined
  // The detail must be the same whether or not the member is alive.
  const wait = mustWait('JoinInProgress', `the previous member for ${node} (${hexId(member.id)}) lost its data ` +
    'and will be removed once it is confirmed down')
  return member.alive ? wait : { ...wait, evict: member.id }
}

/** Allows only one membership change at a time. */
function checkOtherJoin (view: ClusterView, ownLockRevision?: bigint): Wait | undefined {
  // For an unstarted member, explainPending would reveal whether anything listens at its peer URL.
  return checkChangeInProgress(view, ownLockRevision,
    learner => isStarted(learner) ? explainPending(view, learner) : 'the member has not started')
}

/** Delays replacing a voter until it is confirmed dead and can be removed without losing quorum. */
function checkReadyToReplace (view: ClusterView, existing: ExistingMembership): Wait | undefined {
  const { member, replaceAfterMs } = existing
  const cannotReplace = (cause: string): Wait =>
    mustWait('MemberDown', `cannot replace ${formatMember(member)}: ${cause}`)

  if (member.alive) return { ...cannotReplace('its old process is still responding'), isJoinerSpecific: true }
  // A voter with a wrong peer URL works as long as it can dial the leader, and its client port may be closed to us.
  if (member.peer === 'other-service') {
    const cause = `it may be running, but ${explainOtherService(member)}. ${formatConflictHint(member, 'peer URL')}`
    return { ...cannotReplace(cause), isJoinerSpecific: true }
  }
  // The member is expected to be down, so no length of silence shows that it is lost.
  if (isInMaintenance(view, member) && !existing.isVerified) {
    const cause = `the server cannot verify the joiner's identity, and ${describeMaintenance(view) ?? ''}`
    return { ...cannotReplace(cause), isJoinerSpecific: true }
  }
  const isDelayed = member.unreachableForMs < replaceAfterMs
  if (canRemoveSafely(view, member)) return isDelayed ? delayReplacement(existing) : undefined
  const wait = cannotReplace(`the remaining voters would not have quorum${missingVotersSuffix(view)}`)
  return isDelayed ? { ...wait, isJoinerSpecific: true } : wait
}

function delayReplacement ({ member, replaceAfterMs, isVerified }: ExistingMembership): Wait {
  const remainingMs = Math.ceil((replaceAfterMs - member.unreachableForMs) / 1_000) * 1_000
  const cause = isVerified
    ? 'The server has verified the joiner\'s identity'
    : 'The member might be restarting, and the server cannot verify the joiner\'s identity, so --replace-after applies'
  const detail = `the joiner can replace ${formatMember(member)} in ${formatDuration(remainingMs)}, once that member ` +
    `has been down for ${formatDuration(replaceAfterMs)}. ${cause}. ` +
    `To skip the wait, run ${formatRemoveCommand(member)}`
  const replacement = { memberId: member.id, remainingMs, isVerified }
  return { ...mustWait('ReplacementDelayed', detail), isJoinerSpecific: true, replacement }
}

/** Makes a joiner wait until cleanup has removed the dead voter that has its name or its peer URL. */
function awaitCleanup (view: ClusterView, { node }: JoinRequest, voter: ObservedMember, policy: Policy): Wait {
  const { deadMemberTimeoutMs } = policy
  const detail = `${formatMember(voter)} has the joiner's ${voter.name === node ? 'name' : 'peer URL'}, and is down. ` +
    `Dead-member cleanup removes it after ${formatDuration(deadMemberTimeoutMs)} without contact, and the joiner ` +
    `then takes its place. To skip the wait, run ${formatRemoveCommand(voter)}`
  // Without a server's countdown, nothing shows that the removal will happen.
  if (!view.cleanups.some(({ memberId }) => memberId === voter.id)) return mustWait('MemberDown', detail)
  const remainingMs = Math.max(0, Math.ceil((deadMemberTimeoutMs - voter.unreachableForMs) / 1_000) * 1_000)
  const replacement = { memberId: voter.id, remainingMs, isVerified: false }
  return { ...mustWait('ReplacementDelayed', detail), replacement }
}

/** Requires room for another member, and enough healthy voters to add it safely. */
function checkReadyToGrow (view: ClusterView, policy: Policy): Wait | Refusal | undefined {
  return checkMemberLimit(view, policy) ?? checkQuorumAfterJoin(view, policy)
}

function checkMemberLimit (view: ClusterView, policy: Policy): Wait | Refusal | undefined {
  const { maxMembers } = policy
  const memberCount = view.members.length
  if (memberCount < maxMembers) return undefined
  const detail = `the cluster has ${memberCount} members, and --max-members is ${maxMembers}`
  // A refusal is final, and cleanup may need this joiner to keep waiting.
  const canMakeRoom = memberCount - countRemovableVoters(view, policy) < maxMembers
  return canMakeRoom ? memberDown(view, policy, detail) : refuse('ClusterFull', detail)
}

function checkQuorumAfterJoin (view: ClusterView, policy: Policy): Wait | undefined {
  const voterCount = voters(view).length
  const readyCount = readyVoters(view).length
  const newQuorum = quorum(voterCount + 1)
  // A single voter cannot form the new quorum by itself, so the learner completes it.
  if (readyCount < Math.min(newQuorum, voterCount)) {
    return memberDown(view, policy, `only ${readyCount} of ${voterCount} voters are ready, ` +
      `and quorum would be ${newQuorum} after adding a voter`)
  }
  // Tests `alive` rather than `ready`: a voter whose peer URL this server cannot reach may still be connected to its
  // peers. If it is not, etcd rejects the MemberAdd call.
  if (voters(view).some(voter => !voter.alive) && clusterRequiresAllVoters(view)) {
    return memberDown(view, policy, 'this version of etcd rejects new members while any voter is down')
  }
  return undefined
}

/** Counts the voters that dead-member cleanup would remove. */
function countRemovableVoters (view: ClusterView, { deadMemberTimeoutMs }: Policy): number {
  return deadMemberTimeoutMs === 0 ? 0 : deadVoters(view).length
}

function memberDown (view: ClusterView, policy: Policy, cause: string): Wait {
  const hint = countRemovableVoters(view, policy) === 0
    ? ''
    : `. Dead-member cleanup removes a voter that stays unreachable for ${formatDuration(policy.deadMemberTimeoutMs)}`
  return mustWait('MemberDown', `${cause}${missingVotersSuffix(view)}${hint}`)
}

/** Admits joiners in queue order. */
function checkQueuePosition ({ mustYield }: VerdictContext): Wait | undefined {
  return mustYield ? mustWait('Queued', 'another joiner is ahead in the queue') : undefined
}

/** Formats the requested peer URL, along with the equivalent URL in the member list if the two differ. */
function formatRequestedUrl ({ peerUrl, peerAddress }: JoinRequest): string {
  return normalizePeerUrl(peerAddress) === peerUrl ? peerUrl : `${peerAddress} (same address as ${peerUrl})`
}

function formatConflictHint (holder: ObservedMember, field: 'name' | 'peer URL'): string {
  if (holder.alive) return `That member is alive, so use a different ${field}`
  return `If that member is permanently lost, run ${formatRemoveCommand(holder)}`
}

function formatRemoveCommand (member: ObservedMember): string {
  return `\`lockkeeper member remove ${hexId(member.id)}\``
}
