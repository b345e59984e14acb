/**
 * Promotes a learner only on fresh evidence that it can vote.
 *
 * etcd considers a learner in sync once it has acknowledged 90% of the leader's log. That remains true after the
 * learner dies, is partitioned from the voters, or restarts on a wiped disk. Promoting such a learner in a one-voter
 * cluster loses quorum, and removing the member requires quorum.
 *
 * The learner and enough voters therefore prove that they apply new writes, and MemberPromote is sent before that proof
 * expires. This narrows the race but cannot close it: a member can still fail after its proof.
 */
import type { EtcdFailure } from '../lib/etcd.ts'
import type { AdmissionContext } from './context.ts'
import { attemptProof } from './proof.ts'
import type { ProofState } from './proof.ts'
import { hasData } from './rules/observe.ts'
import { promotionBlocker, readyVoters } from './rules/quorum.ts'
import type { ClusterView, ObservedMember } from './rules/types.ts'
import type { JoinLock } from './state/join-lock.ts'

/** The state that carries over between attempts to promote one learner. */
export interface PromotionState {
  readonly lock: JoinLock
  readonly proofState: ProofState
  /** The cause of the last failed attempt. Other replicas cannot derive it, so it is published in the join lock. */
  blocker?: string | undefined
}

/**
 * Makes one attempt to promote the learner.
 * @returns a description of the blocker, or undefined if the caller should refresh the view and continue immediately.
 * Undefined does not imply success: only the member list shows whether the learner was promoted.
 */
export async function tryPromote (
  { deps, views }: AdmissionContext, state: PromotionState, view: ClusterView, learner: ObservedMember
): Promise<string | undefined> {
  const { clock, membership } = deps
  const { lock, proofState } = state
  const isFirstAttempt = proofState.size === 0
  const members = [...readyVoters(view), learner]
  const extraOps = [lock.progressOp(learner.id, state.blocker)]
  const attempt = await attemptProof(deps, proofState, { view, members, lock, extraOps })
  if (!attempt.ok) return `cannot write to etcd: ${attempt.failure.message}`
  const proof = attempt.value
  const probeValidForMs = proof.expiresAtMs - clock.now()
  if (probeValidForMs <= 0) return 'the health check expired before promotion; check the server\'s load and latency'

  const probedLearner = proof.view.members.find(({ id }) => id === learner.id)
  if (probedLearner === undefined) return undefined
  const blocker = promotionBlocker(proof.view, probedLearner)
  // The first probe races with the replication of the marker, so one miss does not indicate a fault.
  if (blocker !== undefined) return isFirstAttempt ? undefined : blocker
  // While the proof waited for a silent voter, a refresh may have found the learner down.
  const latestLearner = views.latest()?.members.find(({ id }) => id === learner.id)
  const hasFailedSince = latestLearner !== learner && (latestLearner === undefined || !hasData(latestLearner))
  if (hasFailedSince) return 'the member did not respond to the latest probe'

  if (!lock.isActive()) return undefined
  const leader = view.members.find(({ id }) => id === view.leader)
  // The timeout stops the client from sending the call late, after it reconnects or fails over to another endpoint.
  const promoted = await membership.promote(learner.id, leader, lock.callOptions(probeValidForMs))
  return promoted.ok || promoted.failure.kind === 'not-learner' ? undefined : explainPromoteFailure(promoted.failure)
}

function explainPromoteFailure ({ kind, message }: EtcdFailure): string {
  switch (kind) {
    case 'not-in-sync':
      return 'the learner is still catching up with the leader'
    case 'not-enough-started':
      // `promotionBlocker` has verified that enough members are started, which leaves this etcd bug as the cause.
      return 'etcd 3.4.0 to 3.4.3 cannot promote a second member (etcd #11633); upgrade etcd'
    default:
      return `cannot promote the learner: ${message}`
  }
}
