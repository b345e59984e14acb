/**
 * Removes members on request. Removals hold the join lock, because two concurrent membership changes could each pass
 * the quorum check but together break quorum.
 */
import { hexId, isOutcomeUnknown, isStarted, primaryPeerUrl } from '../lib/etcd.ts'
import type { EtcdFailure, EtcdResult, MemberId } from '../lib/etcd.ts'
import { pollUntil } from '../lib/poll.ts'
import { skipRepeats } from '../lib/progress.ts'
import { COMMAND_TIMEOUT_MS } from '../lib/timeouts.ts'
import { LONG_TIMEOUT_FACTOR } from './confirm.ts'
import type { AdmissionContext } from './context.ts'
import { failureToWait, LOCK_LOST } from './failures.ts'
import { Handover } from './handover.ts'
import { PROOF_TIMEOUT_MS, proveRemoval } from './proof.ts'
import type { ProofState, ProvenRemoval } from './proof.ts'
import { describeOutage } from './responses.ts'
import { findOwner } from './rules/ownership.ts'
import { chooseProposer } from './rules/proposer.ts'
import { explainStaleView, formatMember } from './rules/quorum.ts'
import { decideRemoval, listVotersToSync } from './rules/removal.ts'
import { mustWait } from './rules/types.ts'
import type { ClusterView, ObservedMember, Refusal, Wait } from './rules/types.ts'
import { tryAcquireLock } from './state/join-lock.ts'
import type { JoinLock } from './state/join-lock.ts'
import { revokeLease } from './state/lease.ts'
import { recordEviction, recordRemoval } from './state/records.ts'
import type { RemovalCause } from './state/records.ts'
import { refreshForWrite } from './view.ts'

/** etcd rejects a removal until its voters have been connected for 5 s, and while it applies another change. */
const RETRY_INTERVAL_MS = 200
/** Added to the lock's TTL, which starts again after an election. */
const SYNC_GRACE_MS = 10_000

/** What stopped a removal. `mayBeRemoved` is set if etcd may have applied a call without responding to it. */
type RemovalBlocker = Wait & { readonly mayBeRemoved?: true } | Refusal

export interface RemovalOptions {
  /** How long to retry while the removal is blocked. */
  readonly timeoutMs: number
  /** Who asked for the removal, for the history. */
  readonly user?: string
  /** The token with which the removal was requested, if any. */
  readonly tokenId?: string
  /**
   * Whether a failed read ends the removal only if one with longer timeouts fails too. This suits a command. A server
   * shares its view with promotions, and its clients retry.
   */
  readonly confirmsOutage?: boolean
  /** Whether to wait until the removal survives a power failure. That can outlast the hold of an HTTP request. */
  readonly awaitsSync?: boolean
  /** Receives the reason for a wait, whenever that changes. */
  readonly onWait?: ((message: string) => void) | undefined
  /** Receives a warning if the wait that `awaitsSync` requests ends without a confirmation. */
  readonly onUnsynced?: ((message: string) => void) | undefined
}

/** The progress of one request to remove a member. */
interface Removal {
  readonly id: MemberId
  readonly cause: RemovalCause
  /** Whether the cause has been recorded under the current lock. */
  isRecorded: boolean
  lock: JoinLock | undefined
  readonly proofState: ProofState
  readonly handover: Handover
  /** The voter for which MemberRemove has been called. */
  voter: ObservedMember | undefined
  /** What the responses to those calls have shown. */
  outcome: 'not-removed' | 'unknown' | 'removed'
  votersToSync: readonly ObservedMember[]
}

/**
 * Removes a member if the cluster retains quorum without it. Idempotent.
 *
 * Removing a voter takes up to four steps: acquire the lock, record the cause, transfer leadership, and call
 * MemberRemove. Another voter can fail during any of them, so each iteration repeats the quorum check on a fresh view
 * and performs only one step. The last two also need a proof from the voters that remain.
 *
 * @param message the cause of the removal, for the log and the join record
 * @returns the blocker, or undefined once etcd has confirmed the removal, or the member is gone from the member list
 */
export async function removeMember (
  context: AdmissionContext, id: MemberId, message: string, options: RemovalOptions
): Promise<RemovalBlocker | undefined> {
  const removal: Removal = {
    id,
    cause: { message, removedBy: options.user },
    isRecorded: false,
    lock: undefined,
    proofState: new Map(),
    handover: new Handover(context),
    voter: undefined,
    outcome: 'not-removed',
    votersToSync: []
  }
  try {
    const blocker = await retryRemoval(context, removal, options)
    if (blocker?.kind === 'wait' && removal.outcome === 'unknown') {
      return { ...blocker, detail: `cannot tell whether the member was removed: ${blocker.detail}`, mayBeRemoved: true }
    }
    if (blocker?.kind === 'wait') await removal.handover.moveBack(blocker)
    if (blocker !== undefined) return blocker

    removal.lock?.confirmChange()
    const { voter } = removal
    if (voter !== undefined) {
      const fields = { node: voter.name, peerUrl: primaryPeerUrl(voter), member: id, message }
      context.deps.logger.step('removed', fields)
      context.deps.onMembershipChange?.({ kind: 'removed', ...fields, tokenId: options.tokenId })
    }
    return undefined
  } finally {
    await removal.lock?.release()
    if (options.awaitsSync === true) await awaitSync(context, removal, options)
  }
}

/**
 * Waits for a limited time until the voters have dropped the lock's lease, which is a write after the removal. If the
 * removed member was the only endpoint, the lease could not be revoked, and has to expire.
 */
async function awaitSync (
  context: AdmissionContext, { lock, outcome, votersToSync }: Removal, { onWait, onUnsynced }: RemovalOptions
): Promise<void> {
  if (lock === undefined || outcome === 'not-removed' || votersToSync.length === 0) return
  const names = votersToSync.map(formatMember).join(', ')
  const reportWait = skipRepeats(onWait)
  const timeoutMs = context.policy().lockTtlMs + SYNC_GRACE_MS
  const isSynced = await pollUntil(async () => {
    const isDropped = await isLockDropped(context, lock, votersToSync)
    if (!isDropped) reportWait(`the removal is not yet confirmed to be on disk at ${names}`)
    return isDropped
  }, { clock: context.deps.clock, intervalMs: RETRY_INTERVAL_MS, timeoutMs })
  if (isSynced) return
  onUnsynced?.(`cannot confirm that the removal is on disk at ${names}. Until etcd's next write, a power failure ` +
    'there can cost the quorum. Before you power off such a host, check that the cluster accepts a write')
}

async function isLockDropped (
  { deps: { prober }, views }: AdmissionContext, lock: JoinLock, voters: readonly ObservedMember[]
): Promise<boolean> {
  const canQueryPeers = voters.every(({ peer }) => peer === 'member')
  if (canQueryPeers) {
    const results = await Promise.all(voters.map(async voter => {
      return prober.hasLease(voter, lock.leaseId, COMMAND_TIMEOUT_MS)
    }))
    return results.every(hasLease => hasLease === false)
  }
  // A write that a linearizable read shows is on the disks of a quorum.
  const view = await views.refresh()
  return view?.stale === false && view.lock?.createRevision !== lock.revision
}

async function retryRemoval (
  context: AdmissionContext, removal: Removal, { timeoutMs, confirmsOutage = false, onWait }: RemovalOptions
): Promise<Wait | Refusal | undefined> {
  const { deps: { clock }, views } = context
  const deadlineMs = clock.now() + timeoutMs
  const reportChange = skipRepeats(onWait)
  const reportWait = (message: string): void => {
    // A member list can lag behind a removal that etcd has confirmed.
    if (removal.outcome !== 'removed') reportChange(message)
  }
  for (;;) {
    const view = await views.refresh()
    // The removed member may have been the only endpoint.
    if (removal.outcome === 'removed' && view?.stale !== false) return undefined
    if (view === undefined) {
      const mayRetry = confirmsOutage && clock.now() < deadlineMs
      // The probes of the slower read are too old to justify a removal, so the next iteration reads again.
      if (!mayRetry || await views.refresh(LONG_TIMEOUT_FACTOR) === undefined) return describeOutage(views)
      reportWait('etcd responds too slowly to check that the removal is safe')
      continue
    }
    const member = view.members.find(({ id }) => id === removal.id)
    if (member === undefined) return view.stale ? explainStaleView(view) : undefined

    const blocker = await takeNextStep(context, removal, view, member)
    if (blocker === undefined) continue
    // An alarm lasts until an operator clears it, so a retry would only delay the message.
    if (blocker.kind === 'refuse' || blocker.reason === 'Alarm') return blocker
    if (clock.now() >= deadlineMs) return blocker
    reportWait(blocker.detail)
    const hasFailedAfterMove = removal.outcome === 'not-removed' && removal.handover.movedForMs() >= PROOF_TIMEOUT_MS
    if (hasFailedAfterMove) await removal.handover.moveBack(blocker)
    await clock.sleep(RETRY_INTERVAL_MS)
  }
}

async function takeNextStep (
  context: AdmissionContext, removal: Removal, view: ClusterView, member: ObservedMember
): Promise<Wait | Refusal | undefined> {
  const { lock } = removal
  const verdict = decideRemoval(view, member, lock?.revision)
  if (verdict.kind === 'refuse' || verdict.kind === 'wait') return verdict
  if (verdict.kind === 'evict') return requestEviction(context, member, removal.cause)
  if (lock?.isActive() !== true) {
    await lock?.release()
    const acquired = await tryLockForRemoval(context, member)
    if (!acquired.ok) return explainLockFailure(view, member, acquired.failure)
    removal.lock = acquired.value
    removal.isRecorded = false
    return undefined
  }
  if (!removal.isRecorded) {
    const recorded = await recordRemoval(context.deps, member, removal.cause, lock.guard)
    removal.isRecorded = recorded.ok
    return recorded.ok ? undefined : failureToWait(recorded.failure)
  }
  const proof = await proveRemoval(context.deps, removal.proofState, { view, lock }, member)
  if (proof.kind === 'wait') return proof
  if (!lock.isActive()) return LOCK_LOST
  // Removing the leader would also force an election, which blocks writes for 1 to 2 s.
  const move = await removal.handover.moveAway(proof.view, member)
  if (move !== 'settled') return move === 'moved' ? undefined : move
  removal.voter = member
  removal.votersToSync = listVotersToSync(view, member)
  return removeVoter(context, removal, proof, lock)
}

/** `defrag` refuses to run while a voter is down, so the usual remediation for NOSPACE would fail too. */
function explainLockFailure (view: ClusterView, member: ObservedMember, failure: EtcdFailure): Wait {
  if (failure.kind !== 'no-space' || member.alive) return failureToWait(failure)
  const command = view.isK0s ? '`k0s etcd leave --peer-address HOST`' : `\`etcdctl member remove ${hexId(member.id)}\``
  return mustWait('Alarm', 'etcd cannot store the join lock during a NOSPACE alarm. If the member is permanently ' +
    `lost, run ${command}, then follow \`lockkeeper status\`. See "The database is full" in docs/runbooks.md`)
}

/**
 * Dequeues the joiners that use revoked tokens, and marks those tokens' unstarted members for eviction.
 * @returns false unless every such member is known to be marked
 */
export async function cancelJoins (context: AdmissionContext, tokenIds: readonly string[]): Promise<boolean> {
  // Nothing repeats the cancellation, so it must survive one failed read.
  const view = await refreshForWrite(context.views) ?? await refreshForWrite(context.views)
  if (view === undefined) return false
  const evictions = view.members.filter(member => !isStarted(member)).flatMap(member => {
    const tokenId = findOwner(view, member)?.tokenId
    if (tokenId === undefined || !tokenIds.includes(tokenId)) return []
    return recordEviction(context.deps, member, { message: `token ${tokenId} was revoked`, removalRequested: true })
  })
  const queueEntries = view.queue.filter(({ tokenId }) => tokenId !== undefined && tokenIds.includes(tokenId))
  const [marked] = await Promise.all([
    Promise.all(evictions),
    Promise.all(queueEntries.map(async ({ leaseId }) => revokeLease(context.deps, leaseId)))
  ])
  return marked.every(({ ok }) => ok)
}

/** Marks a pending member for eviction by the lock holder. Removing the member here would race with its promotion. */
async function requestEviction (
  { deps }: AdmissionContext, member: ObservedMember, cause: RemovalCause
): Promise<Wait> {
  const recorded = await recordEviction(deps, member, { ...cause, removalRequested: true })
  if (!recorded.ok) return failureToWait(recorded.failure)
  return mustWait('JoinInProgress', `member ${hexId(member.id)} is being removed`)
}

/** Acquires the join lock on behalf of a member that is being removed. See {@link tryAcquireLock}. */
export async function tryLockForRemoval (
  { deps, policy, replicaId }: AdmissionContext, member: ObservedMember
): Promise<EtcdResult<JoinLock | undefined>> {
  const holder = { node: member.name, peerAddress: primaryPeerUrl(member), memberId: member.id, isRemoval: true }
  return tryAcquireLock(deps, { ...holder, replica: replicaId, since: deps.clock.date() }, policy().lockTtlMs)
}

async function removeVoter (
  { deps: { membership } }: AdmissionContext, removal: Removal, { view, validForMs }: ProvenRemoval, lock: JoinLock
): Promise<Wait | undefined> {
  const { id } = removal
  const proposer = chooseProposer(view, id)
  const removed = await lock.changeMembership(async options => membership.remove(id, options, proposer), validForMs)
  if (removed.ok) {
    removal.outcome = 'removed'
    return undefined
  }
  if (isOutcomeUnknown(removed.failure)) removal.outcome = 'unknown'
  return mustWait('MemberDown', `cannot remove member ${hexId(id)} yet: ${removed.failure.message}`)
}
