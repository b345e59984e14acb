/**
 * Removes members on request. Removals hold the join lock, because two concurrent membership changes could each pass
 * the quorum check but together break quorum.
 */
import { hexId, isStarted, primaryPeerUrl } from '../lib/etcd.ts'
import type { EtcdFailure, EtcdResult, MemberId } from '../lib/etcd.ts'
import type { AdmissionContext } from './context.ts'
import { failureToWait } from './failures.ts'
import { describeOutage } from './responses.ts'
import { PROBE_TTL_MS } from './rules/observe.ts'
import { findOwner } from './rules/ownership.ts'
import { chooseProposer } from './rules/proposer.ts'
import { explainStaleView } from './rules/quorum.ts'
import { decideRemoval } from './rules/removal.ts'
import { chooseTransferee } from './rules/transferee.ts'
import { mustWait } from './rules/types.ts'
import type { ClusterView, ObservedMember, Refusal, Wait } from './rules/types.ts'
import { tryAcquireLock } from './state/join-lock.ts'
import type { JoinLock } from './state/join-lock.ts'
import { revokeLease } from './state/lease.ts'
import { recordEviction } from './state/records.ts'

/** etcd rejects a removal until its voters have been connected for 5 s, and while it applies another change. */
const RETRY_INTERVAL_MS = 200

/**
 * Removes a member if the cluster retains quorum without it. Idempotent.
 *
 * Removing a voter takes up to three steps: acquire the lock, transfer leadership, and call MemberRemove. Another voter
 * can fail during any of them, so each iteration repeats the quorum check on a fresh view and performs only one step.
 *
 * @param message the cause of the removal, for the log and the join record
 * @param timeoutMs how long to retry while the removal is blocked
 * @returns the blocker, or undefined once the member is gone from the member list
 */
export async function removeMember (
  context: AdmissionContext, id: MemberId, message: string, timeoutMs: number
): Promise<Wait | Refusal | undefined> {
  const { deps: { clock, logger }, views } = context
  const deadlineMs = clock.now() + timeoutMs
  let lock: JoinLock | undefined
  let removedVoter: ObservedMember | undefined
  let hasAttemptedTransfer = false
  try {
    for (;;) {
      const view = await views.refresh()
      if (view === undefined) return describeOutage(views)
      const member = view.members.find(candidate => candidate.id === id)
      if (member === undefined && view.stale) return explainStaleView(view)
      if (member === undefined) break

      const verdict = decideRemoval(view, member, lock?.revision)
      if (verdict.kind === 'refuse') return verdict
      let blocker: Wait | undefined
      if (verdict.kind === 'wait') {
        blocker = verdict
      } else if (verdict.kind === 'evict') {
        blocker = await requestEviction(context, member, message)
      } else if (lock?.isActive() !== true) {
        await lock?.release()
        const acquired = await tryLockForRemoval(context, member)
        if (acquired.ok) lock = acquired.value
        else blocker = explainLockFailure(member, acquired.failure)
      } else if (view.leader === id && !hasAttemptedTransfer) {
        await transferLeadership(context, view, member, lock)
        hasAttemptedTransfer = true
      } else {
        removedVoter = member
        blocker = await removeVoter(context, view, id, lock)
      }

      if (blocker === undefined) continue
      // An alarm lasts until an operator clears it, so a retry would only delay the message.
      if (blocker.reason === 'Alarm') return blocker
      if (clock.now() >= deadlineMs) return blocker
      await clock.sleep(RETRY_INTERVAL_MS)
    }

    lock?.confirmChange()
    if (removedVoter !== undefined) {
      logger.step('removed', { node: removedVoter.name, peerUrl: primaryPeerUrl(removedVoter), member: id, message })
    }
    return undefined
  } finally {
    await lock?.release()
  }
}

/** `defrag` refuses to run while a voter is down, so the usual remediation for NOSPACE would fail too. */
function explainLockFailure (member: ObservedMember, failure: EtcdFailure): Wait {
  if (failure.kind !== 'no-space' || member.alive) return failureToWait(failure)
  return mustWait('Alarm', 'etcd cannot store the join lock during a NOSPACE alarm. If the member is permanently ' +
    `lost, run \`etcdctl member remove ${hexId(member.id)}\` (k0s: \`k0s etcd leave --peer-address HOST\`), ` +
    'then `lockkeeper defrag`. See "The database is full" in docs/runbooks.md')
}

/** Dequeues the joiners that use a revoked token, and marks the token's unstarted members for eviction. Best effort. */
export async function cancelJoins (context: AdmissionContext, tokenId: string): Promise<void> {
  const view = await context.views.refresh()
  if (view === undefined) return
  const members = view.members.filter(member => !isStarted(member) && findOwner(view, member)?.tokenId === tokenId)
  const queueEntries = view.queue.filter(entry => entry.tokenId === tokenId)
  await Promise.all([
    ...members.map(async member => requestEviction(context, member, `token ${tokenId} was revoked`)),
    ...queueEntries.map(async ({ leaseId }) => revokeLease(context.deps, leaseId))
  ])
}

/** Marks a pending member for eviction by the lock holder. Removing the member here would race with its promotion. */
async function requestEviction ({ deps }: AdmissionContext, member: ObservedMember, message: string): Promise<Wait> {
  const recorded = await recordEviction(deps, member, { message, removalRequested: true })
  if (!recorded.ok) return failureToWait(recorded.failure)
  return mustWait('JoinInProgress', `member ${hexId(member.id)} is being removed`)
}

/** Acquires the join lock on behalf of a member that is being removed. See {@link tryAcquireLock}. */
export async function tryLockForRemoval (
  { deps, policy, replicaId }: AdmissionContext, member: ObservedMember
): Promise<EtcdResult<JoinLock | undefined>> {
  const holder = { node: member.name, peerAddress: primaryPeerUrl(member), memberId: member.id }
  return tryAcquireLock(deps, { ...holder, replica: replicaId, since: deps.clock.date() }, policy().lockTtlMs)
}

/**
 * Tries to move leadership to another voter. Removing the leader would force an election, which blocks writes for 1 to
 * 2 s.
 */
async function transferLeadership (
  { deps }: AdmissionContext, view: ClusterView, leader: ObservedMember, lock: JoinLock
): Promise<void> {
  const transferee = chooseTransferee(view.members, leader, view.replicas)
  if (transferee !== undefined) await deps.membership.moveLeader(leader, transferee.id, lock.callOptions())
}

async function removeVoter (
  { deps: { membership } }: AdmissionContext, view: ClusterView, id: MemberId, lock: JoinLock
): Promise<Wait | undefined> {
  const proposer = chooseProposer(view, id)
  // The removal is safe only while the probes behind the quorum check are fresh.
  const removed = await lock.changeMembership(async options => membership.remove(id, options, proposer), PROBE_TTL_MS)
  if (removed.ok) return undefined
  return mustWait('MemberDown', `cannot remove member ${hexId(id)} yet: ${removed.failure.message}`)
}
