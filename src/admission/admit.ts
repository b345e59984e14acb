/**
 * Admits one joiner: acquires the join lock, reevaluates the request, adds a learner and writes its join record.
 * See "Admitting a joiner" in docs/protocol.md.
 */
import { hexId, isOutcomeUnknown, isStarted } from '../lib/etcd.ts'
import type { EtcdFailure, MemberId } from '../lib/etcd.ts'
import { WRITE_TIMEOUT_MS } from '../lib/timeouts.ts'
import type { AdmissionContext, RequestContext } from './context.ts'
import { failureToWait, LOCK_LOST, REQUEST_CANCELED, verdictToBlocker } from './failures.ts'
import { PROOF_TIMEOUT_MS, proveRemoval } from './proof.ts'
import type { ProofState, ProvenRemoval } from './proof.ts'
import { checkJoinerAddress } from './reachability.ts'
import type { ActiveJoin } from './reconciler.ts'
import { describeOutage } from './responses.ts'
import { remainingStabilizationMs } from './rules/estimate.ts'
import { chooseProposer } from './rules/proposer.ts'
import { missingVoters, missingVotersSuffix } from './rules/quorum.ts'
import { mustWait, refuse } from './rules/types.ts'
import type { ClusterView, JoinerIdentity, JoinRecord, JoinRequest, Refusal, Wait } from './rules/types.ts'
import { DELETE_PENDING_OWNER, tryAcquireLock } from './state/join-lock.ts'
import type { JoinLock } from './state/join-lock.ts'
import { recordRemoval, updateRecord } from './state/records.ts'
import { refreshForWrite } from './view.ts'

/**
 * etcd rejects MemberAdd with "unhealthy cluster" until its voters have been connected for 5 s. Rejections that outlast
 * this timeout indicate a disconnected voter.
 */
const STABILIZATION_TIMEOUT_MS = 6_000
const RETRY_INTERVAL_MS = 100
/** How long to wait for a removed voter to disappear from the member list. */
const REMOVAL_TIMEOUT_MS = 3_000
/** Limits how long a replacement holds the join lock if etcd keeps rejecting the new member. */
const REPLACEMENT_TIMEOUT_MS = 30_000
/**
 * etcd 3.4 to 3.7 derives a member ID from the peer URL and the wall-clock time in seconds, and never reuses a removed
 * ID. Adding the same URL twice within one second therefore fails, with "member not found" if the first member has been
 * removed. This delay guarantees a different ID.
 */
const ID_COLLISION_DELAY_MS = 1_100

const STABILIZING = mustWait('Stabilizing', 'etcd rejects new members until its voters have been connected for 5 s')

/** An admission attempt that holds the join lock. */
interface AdmissionAttempt {
  readonly context: AdmissionContext
  readonly joiner: RequestContext
  readonly lock: JoinLock
}

type AdmissionResult = { readonly kind: 'admitted', readonly join: ActiveJoin } | Wait | Refusal

type AddResult = { readonly kind: 'added', readonly memberId: MemberId } | Wait | Refusal

/**
 * Adds the joiner to the cluster as a learner, first removing its former member if the verdict is `replace`.
 * @returns the join or a blocker. Only a join holds the lock, and the caller must hand it to the reconciler.
 */
export async function admit (context: AdmissionContext, joiner: RequestContext): Promise<AdmissionResult> {
  const { deps, policy, replicaId } = context
  const admittedAtMs = deps.clock.now()
  const identity = toIdentity(joiner.request)
  const lockValue = { ...identity, replica: replicaId, since: deps.clock.date() }
  const acquired = await tryAcquireLock(deps, lockValue, policy().lockTtlMs, identity)
  if (!acquired.ok) return failureToWait(acquired.failure)
  const lock = acquired.value
  if (lock === undefined) return mustWait('JoinInProgress', 'another controller acquired the join lock first')

  const result = await admitLocked({ context, joiner, lock }).catch(async (error: unknown) => {
    await lock.release()
    throw error
  })
  if (result.kind !== 'added') {
    await forgetPendingOwner({ context, joiner, lock })
    await lock.release()
    return result
  }
  const { memberId } = result
  const { node, peerUrl } = joiner.request
  deps.logger.step('admitted', { node, peerUrl, member: memberId })
  deps.onMembershipChange?.({ kind: 'admitted', node, peerUrl, member: memberId, tokenId: identity.tokenId })
  return { kind: 'admitted', join: { lock, memberId, node, peerUrl, admittedAtMs } }
}

/**
 * Deletes the pending owner if the joiner surely has no member. It would otherwise own any member that an operator
 * later adds at its peer URL. Best effort: the next admission overwrites the key.
 */
async function forgetPendingOwner ({ context: { deps, views }, joiner, lock }: AdmissionAttempt): Promise<void> {
  if (lock.hasUnconfirmedChange() || !lock.isActive()) return
  const cached = views.latest()
  const wasReadUnderLock = cached?.stale === false && cached.lock?.createRevision === lock.revision
  const view = wasReadUnderLock ? cached : await refreshForWrite(views)
  if (view === undefined) return
  // An earlier attempt may have added the member, and crashed before it wrote the join record. Such a member has not
  // started, because a joiner gets its response only after that write.
  const unstarted = view.members.filter(member => !isStarted(member))
  const hasMember = unstarted.some(({ normalizedPeerUrls }) => normalizedPeerUrls.includes(joiner.request.peerUrl))
  if (hasMember) return
  await deps.store.txn({ compare: [lock.guard], success: [DELETE_PENDING_OWNER] }, lock.callOptions(WRITE_TIMEOUT_MS))
}

async function admitLocked (attempt: AdmissionAttempt): Promise<AddResult> {
  const { context: { deps, views }, joiner, lock } = attempt
  const tokenBlocker = await joiner.confirmToken?.()
  if (tokenBlocker !== undefined) return tokenBlocker

  // The gatekeeper's verdict predates the lock. Since then, another server replica may have added a member, possibly
  // under an alias of this peer URL. Only a view that is read under the lock rules that out.
  const view = await views.refresh()
  if (view === undefined) return describeOutage(views)
  // Verify the host proof again, because it may have become stale while the request was held.
  await joiner.identify(view)
  const verdict = joiner.evaluate(view, lock.revision)
  if (verdict.kind !== 'admit' && verdict.kind !== 'replace') return verdictToBlocker(verdict)
  if (joiner.isDone()) return REQUEST_CANCELED

  const reachability = await checkJoinerAddress(deps, joiner.request, view)
  if (reachability.kind !== 'passed') return reachability
  const { verifiedAddresses } = reachability
  if (verdict.kind === 'admit') return addAndRecord(attempt, view, { verifiedAddresses })

  const detached = detachFromClient(attempt)
  const blocker = await removeDeadVoter(detached, verdict.remove)
  return blocker ?? addAndRecord(detached, view, { verifiedAddresses, replaces: verdict.remove })
}

/**
 * Returns an attempt that outlives its request. A replacement takes two membership changes, and stopping between them
 * because the client disconnected would leave the cluster one member short.
 */
function detachFromClient (attempt: AdmissionAttempt): AdmissionAttempt {
  const { context: { deps: { clock } }, joiner } = attempt
  const deadlineMs = clock.now() + REPLACEMENT_TIMEOUT_MS
  const canWait = (): boolean => !joiner.isDraining() && clock.now() < deadlineMs
  return { ...attempt, joiner: { ...joiner, isDone: () => false, canWait } }
}

/** Returns the proof of the remaining voters, provided that the voter is still dead in a fresh view. */
async function confirmReplacement (
  { context: { deps, views }, joiner, lock }: AdmissionAttempt, id: MemberId
): Promise<ProvenRemoval | Wait | Refusal> {
  function reevaluate (view: ClusterView | undefined): Wait | Refusal | undefined {
    if (view === undefined) return describeOutage(views)
    const verdict = joiner.evaluate(view, lock.revision)
    return verdict.kind === 'replace' && verdict.remove === id ? undefined : verdictToBlocker(verdict)
  }
  const proofState: ProofState = new Map()
  const deadlineMs = deps.clock.now() + PROOF_TIMEOUT_MS
  for (;;) {
    // The voter may have recovered during the reachability challenge, or during a proof.
    const view = await views.refresh()
    const voter = view?.members.find(member => member.id === id)
    const blocker = reevaluate(view)
    if (blocker !== undefined) return blocker
    if (view === undefined || voter === undefined) return describeOutage(views)

    // A voter that is silent toward this server may still be part of the cluster's quorum.
    const proof = await proveRemoval(deps, proofState, { view, lock }, voter)
    if (proof.kind === 'proven') return reevaluate(views.latest()) ?? proof
    if (proof.reason !== 'MemberDown' || !joiner.canWait() || deps.clock.now() >= deadlineMs) return proof
  }
}

/** Removes the voter that the joiner replaces. Returns undefined once its peer URL can be added again. */
async function removeDeadVoter (attempt: AdmissionAttempt, id: MemberId): Promise<Wait | Refusal | undefined> {
  const { context: { deps, views }, joiner, lock } = attempt
  const { clock, logger, membership } = deps
  const proof = await confirmReplacement(attempt, id)
  if (proof.kind !== 'proven') return proof
  if (!lock.isActive()) return LOCK_LOST

  const { node, peerUrl, hostProof, token } = joiner.request
  logger.step('replaced', { node, peerUrl, member: id, message: hostProof && `host verified by ${hostProof.kind}` })
  const removed = await lock.changeMembership(async options => membership.remove(id, options), proof.validForMs)

  const deadlineMs = clock.now() + REMOVAL_TIMEOUT_MS
  while (lock.isActive()) {
    const view = await refreshForWrite(views)
    if (view !== undefined && !view.members.some(member => member.id === id)) {
      lock.confirmChange()
      const message = 'it was down, and its node has joined again'
      deps.onMembershipChange?.({ kind: 'removed', node, peerUrl, member: id, message, tokenId: token?.id })
      // Best effort, because the history must not fail the join.
      const voter = proof.view.members.find(member => member.id === id)
      if (voter !== undefined) await recordRemoval(deps, voter, { message, removedBy: node }, lock.guard)
      await clock.sleep(ID_COLLISION_DELAY_MS, lock.signal)
      return undefined
    }
    if (!removed.ok && !isOutcomeUnknown(removed.failure)) {
      return mustWait('MemberDown', `cannot remove former member ${hexId(id)}: ${removed.failure.message}`)
    }
    if (!joiner.canWait() || clock.now() >= deadlineMs) break
    await clock.sleep(RETRY_INTERVAL_MS, lock.signal)
  }
  return mustWait('MemberDown', `former member ${hexId(id)} is being removed`)
}

/** Adds the learner, and writes the join record. */
async function addAndRecord (
  attempt: AdmissionAttempt, view: ClusterView, details: Pick<JoinRecord, 'verifiedAddresses' | 'replaces'>
): Promise<AddResult> {
  const { context: { deps }, joiner, lock } = attempt
  const result = await awaitStabilization(attempt) ?? await addLearner(attempt)
  if (result.kind !== 'added') return result
  const { memberId } = result

  const tokenBlocker = await joiner.confirmToken?.()
  const addedAt = deps.clock.date()
  // The token can still expire or be revoked while MemberAdd is being retried. In that case, mark the member for
  // eviction and drop its secret, which the joiner could otherwise use to obtain a certificate.
  const eviction: Partial<JoinRecord> = tokenBlocker?.kind === 'refuse'
    ? { evictingAt: addedAt, message: tokenBlocker.detail, secretHash: undefined }
    : {}
  const { node, peerAddress } = joiner.request
  const queueEntry = view.queue.find(entry => entry.node === node && entry.peerAddress === peerAddress)

  // If this write fails, the pending-owner key remains and still identifies the member's owner.
  await updateRecord(deps, memberId, (record): JoinRecord => ({
    ...record,
    ...toIdentity(joiner.request),
    memberId,
    origin: 'request',
    requestedAt: queueEntry?.since ?? joiner.requestedAt,
    addedAt,
    ...details,
    ...eviction
  }), lock.guard, [lock.progressOp(memberId), DELETE_PENDING_OWNER])
  return result
}

/**
 * Waits until etcd is expected to accept a new member after a recent join. etcd counts each MemberAdd that it rejects
 * as `Unavailable`, and its standard alerts page if 5% of a method's calls fail.
 * @returns a blocker, or undefined if the joiner can still be admitted
 */
async function awaitStabilization ({ context, joiner, lock }: AdmissionAttempt): Promise<Wait | Refusal | undefined> {
  const { deps: { clock }, views } = context
  let view = views.latest()
  while (view !== undefined) {
    const remainingMs = remainingStabilizationMs(view, Date.parse(clock.date()))
    if (remainingMs === 0) return undefined
    if (!lock.isActive()) return LOCK_LOST
    if (!joiner.canWait()) return STABILIZING
    await clock.sleep(Math.min(remainingMs, RETRY_INTERVAL_MS), lock.signal)

    view = views.latest()
    const verdict = view && joiner.evaluate(view, lock.revision)
    if (verdict !== undefined && verdict.kind !== 'admit') return verdictToBlocker(verdict)
  }
  return describeOutage(views)
}

/**
 * Calls MemberAdd until it succeeds or the attempt is blocked. MemberAdd is not idempotent, so it is retried only if
 * etcd rejected it or a fresh member list shows that it has not been applied.
 */
async function addLearner ({ context, joiner, lock }: AdmissionAttempt): Promise<AddResult> {
  const { deps: { clock, membership }, views } = context
  const { peerUrl } = joiner.request
  const startedAtMs = clock.now()
  let unansweredCount = 0
  for (;;) {
    if (joiner.isDone()) return REQUEST_CANCELED
    if (!lock.isActive()) return LOCK_LOST
    const latest = views.latest()
    const proposer = latest && chooseProposer(latest)
    const added = await lock.changeMembership(async options => membership.addLearner(peerUrl, options, proposer))
    if (added.ok) {
      // An earlier call may still be in flight. etcd would apply it once this member has been evicted.
      if (unansweredCount > 0) lock.markUnconfirmed()
      return { kind: 'added', memberId: added.value }
    }
    if (isOutcomeUnknown(added.failure)) unansweredCount++

    const { kind, message } = added.failure
    if (kind === 'invalid') return refuse('BadPeerAddress', `etcd rejected peer URL ${peerUrl}: ${message}`)
    if (kind === 'auth') return failureToWait(added.failure)
    const isIdCollision = kind === 'member-not-found' || kind === 'member-id-exists'
    await clock.sleep(isIdCollision ? ID_COLLISION_DELAY_MS : RETRY_INTERVAL_MS, lock.signal)

    // Evaluate after the sleep, because the process may have been suspended during it. The cached view is sufficient
    // only if etcd definitely did not add the member.
    const wasRejected = isHealthRejection(added.failure) || kind === 'overloaded'
    const view = wasRejected ? views.latest() : await views.refresh()
    if (view === undefined) return describeOutage(views)
    const verdict = joiner.evaluate(view, lock.revision)
    if (verdict.kind === 'resume' && isUnstartedLearner(view, verdict.member)) {
      // An earlier call was applied, and only its response was lost. Any other may still be in flight.
      if (unansweredCount <= 1) lock.confirmChange()
      return { kind: 'added', memberId: verdict.member }
    }
    if (verdict.kind !== 'admit') return verdictToBlocker(verdict)
    // Do not hold the lock while waiting for a missing voter: its node may need the lock to rejoin.
    const isBlockedByVoter = isHealthRejection(added.failure) && missingVoters(view).length > 0
    if (!joiner.canWait() || isBlockedByVoter) return explainAddFailure(added.failure, view, clock.now() - startedAtMs)
  }
}

function explainAddFailure (failure: EtcdFailure, view: ClusterView, elapsedMs: number): Wait {
  const { kind, message } = failure
  if (kind === 'overloaded' || kind === 'never-sent') return failureToWait(failure)
  if (!isHealthRejection(failure)) return mustWait('EtcdBusy', `timed out adding the member: ${message}`)
  if (missingVoters(view).length > 0) {
    return mustWait('MemberDown', `etcd rejected the new member (${message})${missingVotersSuffix(view)}`)
  }
  if (elapsedMs <= STABILIZATION_TIMEOUT_MS) return mustWait('Stabilizing', `${STABILIZING.detail} (${message})`)
  return mustWait('MemberDown', 'etcd rejected the new member because a voter is disconnected from its peers ' +
    `(${message}). All voters are reachable from this server, so check their logs. If they are connected, ` +
    'restart the etcd member that this server uses, which may have missed a reconnection')
}

/** Reports whether etcd rejected a membership change because too few voters are started or connected. */
function isHealthRejection ({ kind }: EtcdFailure): boolean {
  return kind === 'unhealthy' || kind === 'not-enough-started'
}

function isUnstartedLearner (view: ClusterView, id: MemberId): boolean {
  return view.members.some(member => member.id === id && member.isLearner && !isStarted(member))
}

function toIdentity ({ node, token, secretHash, peerAddress }: JoinRequest): JoinerIdentity {
  return { node, tokenId: token?.id, secretHash, peerAddress }
}
