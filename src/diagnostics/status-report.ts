/** The state of the cluster in the one form that the API, the command line and the page share. */
import { collectFindings } from './findings.ts'
import { estimateWaitSeconds, medianJoinMs, retryAfterSeconds, remainingStabilizationMs } from '../admission/rules/estimate.ts'
import { readyVoters, displayName, pendingMembers, quorum, voters, explainPending } from '../admission/rules/quorum.ts'
import { hexId, isStarted } from '../admission/rules/types.ts'
import type { ClusterView, ObservedMember } from '../admission/rules/types.ts'
import type { Policy } from '../admission/rules/policy.ts'
import { admissionBlocker } from '../admission/rules/verdict.ts'
import { REASONS } from '../admission/rules/reasons.ts'
import type { AdmissionStatus, JoinHistory, MembershipStatus, MemberSummary } from '../api/schemas.ts'

export function reportMember (view: ClusterView, member: ObservedMember): MemberSummary {
  const leader = view.members.find(({ id }) => id === view.leader)?.status
  const { status } = member
  return {
    id: hexId(member.id),
    name: displayName(view, member),
    peerURLs: member.peerUrls,
    clientURLs: member.clientUrls,
    role: member.isLearner ? 'learner' : 'voter',
    started: isStarted(member),
    health: member.health,
    leader: member.id === view.leader,
    version: member.version ?? null,
    dbSize: status?.dbSizeBytes ?? null,
    raftLag: status === undefined || leader === undefined
      ? null
      : Math.max(0, Number(leader.raftIndex - status.raftAppliedIndex))
  }
}

export function reportMembers (view: ClusterView): MembershipStatus {
  const needed = quorum(voters(view).length)
  return {
    members: view.members.map(member => reportMember(view, member)),
    quorum: needed,
    failureTolerance: readyVoters(view).length - needed,
    stale: view.stale
  }
}

/** How many voters may still fail, as a sentence. */
export function formatFailureTolerance ({ members, quorum: needed, failureTolerance: tolerance, stale }: MembershipStatus): string {
  const all = members.filter(({ role }) => role === 'voter').length
  const count = `${all} voter${all === 1 ? '' : 's'}`
  if (stale) return `No quorum: ${needed} of ${count} must be alive. etcd takes no writes.`
  if (tolerance < 0) return `${count}: too few of them answer this host. A quorum needs ${needed}.`
  if (tolerance > 0) return `${count}: ${tolerance === 1 ? 'one' : tolerance} more may fail.`
  if (all === 1) return `${count}: it must not fail.`
  return `${count}: none of ${needed === all ? 'them' : 'those alive'} may fail.`
}

export function reportAdmission (view: ClusterView, policy: Policy): AdmissionStatus {
  const slot = view.lock?.value
  const pending = pendingMembers(view).find(({ id }) => slot?.memberId === undefined || id === slot.memberId)
  const verdict = admissionBlocker(view, policy)
  return {
    lock: slot === undefined ? null : {
      node: slot.node,
      peerAddress: slot.peerAddress,
      replica: slot.replica,
      since: slot.since,
      memberId: slot.memberId === undefined ? null : hexId(slot.memberId),
      message: (pending && explainPending(view, pending)) ?? null
    },
    queue: view.queue.map(({ node, peerAddress, replica, since }, position) => ({
      position,
      node,
      peerAddress,
      replica,
      since,
      estimatedWaitSeconds: estimateWaitSeconds(view, position)
    })),
    pause: view.pause ?? null,
    blocker: verdict === undefined ? null : {
      reason: verdict.reason,
      detail: verdict.detail,
      remediation: REASONS[verdict.reason].remediation
    },
    findings: collectFindings(view, policy),
    policy,
    estimate: {
      medianJoinSeconds: medianJoinMs(view) / 1_000,
      stabilizationSeconds: remainingStabilizationMs(view) / 1_000,
      retryAfter: verdict?.kind === 'wait'
        ? retryAfterSeconds(verdict.reason, view, undefined)
        : estimateWaitSeconds(view, undefined)
    },
    replicas: view.replicas,
    stale: view.stale
  }
}

/** What has become of the members that were let in, the newest first. */
export function reportJoins (view: ClusterView): JoinHistory {
  return {
    joins: [...view.records.values()].reverse().map(({ memberId, replaces, ...record }) => ({
      memberId: hexId(memberId),
      ...replaces === undefined ? {} : { replaces: hexId(replaces) },
      ...record,
      secretHash: undefined
    }))
  }
}
