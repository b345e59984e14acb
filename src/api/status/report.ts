/** Converts a cluster view into the status reports shared by the API, the CLI and the status page. */
import { estimateWaitSeconds, medianPhasesMs, remainingStabilizationMs } from '../../admission/rules/estimate.ts'
import type { Policy } from '../../admission/rules/policy.ts'
import { listWaiting } from '../../admission/rules/queue-order.ts'
import {
  assessQuorum, displayName, explainPending, findMembershipLock, LOADING_MESSAGE, pendingMembers, quorum, readyVoters,
  voters
} from '../../admission/rules/quorum.ts'
import { describesJoin } from '../../admission/rules/types.ts'
import type {
  ClusterView, JoinRecord, LockValue, ObservedMember, QueueEntry, Wait
} from '../../admission/rules/types.ts'
import { admissionBlocker } from '../../admission/rules/verdict.ts'
import { hexId, isStarted } from '../../lib/etcd.ts'
import { QUEUED_RETRY_AFTER_SECONDS, REASONS } from '../../lib/reasons.ts'
import { formatSize } from '../../lib/size.ts'
import type {
  AdmissionStatus, JoinHistory, MembershipStatus, MemberSummary, ProtectionStatus
} from '../schemas/schemas.ts'
import { collectFindings } from './cluster-findings.ts'
import { reportCleanups, reportReplacements } from './countdowns.ts'
import type { Finding } from './findings.ts'
import { reportMaintenance } from './maintenance.ts'
import { formatSlowdown } from './slowdown-findings.ts'
import { listPublishedSlowdowns } from './slowdowns.ts'
import type { AbsenceAdvisor } from './voter-findings.ts'

/** Whether joiners can bypass admission through another join API. */
export interface ProtectionReport {
  readonly status: ProtectionStatus
  /** One line, such as "Protected: 1 of 3 controllers". */
  readonly summary: string
  readonly findings: readonly Finding[]
  /** Set if this server admits no joiners, whatever the state of the cluster. */
  readonly blocker?: Wait | undefined
}

/** Returns a member's identity, role and health. */
export function reportMember (view: ClusterView, member: ObservedMember): MemberSummary {
  const leader = view.members.find(({ id }) => id === view.leader)?.status
  const { status, certificate } = member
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
    dbSizeInUse: status?.dbSizeInUseBytes ?? null,
    dbSizeQuota: status?.quotaBytes === Infinity ? null : status?.quotaBytes ?? null,
    raftLag: status === undefined || leader === undefined
      ? null
      : Math.max(0, Number(leader.raftIndex - status.raftAppliedIndex)),
    certificateExpiresAt: certificate === undefined ? null : new Date(certificate.notAfterMs).toISOString(),
    ...view.maintenance?.memberId === member.id && { maintenance: reportMaintenance(view.maintenance) }
  }
}

/** Returns all members, along with the quorum size and failure tolerance. */
export function reportMembers (view: ClusterView): MembershipStatus {
  const quorumSize = quorum(voters(view).length)
  return {
    members: view.members.map(member => reportMember(view, member)),
    quorum: quorumSize,
    failureTolerance: readyVoters(view).length - quorumSize,
    quorumState: assessQuorum(view),
    stale: view.stale
  }
}

/** Formats a one-line summary of the cluster, such as "3 voters, failure tolerance: 1". */
export function formatFailureTolerance (status: MembershipStatus): string {
  const count = status.members.filter(({ role }) => role === 'voter').length
  const voterCount = `${count} voter${count === 1 ? '' : 's'}`
  const required = `${status.quorum} of ${voterCount} required`
  switch (status.quorumState) {
    case 'lost': return `No quorum: ${required}, etcd cannot accept writes from here`
    case 'isolated': return `No quorum within reach of this host: ${required}; the unreachable ones may be serving`
    case 'unknown': return `${voterCount}, quorum unknown: etcd timed out, and may still be serving`
    case 'confirmed': {
      if (status.failureTolerance >= 0) return `${voterCount}, failure tolerance: ${status.failureTolerance}`
      const hasMaintenance = status.members.some(({ maintenance }) => maintenance !== undefined)
      const problem = hasMaintenance ? 'too few are ready and out of maintenance' : 'too few respond to this host'
      return `${voterCount} with quorum, but ${problem}: ${required}`
    }
  }
}

/** Returns the join in progress, the queue, and any condition that blocks new joiners. */
export function reportAdmission (
  view: ClusterView, policy: Policy, protection?: ProtectionReport, adviseOnAbsence?: AbsenceAdvisor
): AdmissionStatus {
  const lock = findMembershipLock(view)
  const blocker = protection?.blocker ?? admissionBlocker(view, policy)
  const queue = listWaiting(view, view.queue)
  const nowMs = Date.now()
  const { start, catchUp } = medianPhasesMs(view)
  const stabilizationMs = remainingStabilizationMs(view, nowMs)
  // A joiner with an open request would have the lock by now. Those in the queue are asleep, or have given up.
  const isIdle = blocker === undefined && stabilizationMs === 0
  const advancing = queue.filter(entry => entry.isIdle !== true)
  const estimate = (entry: QueueEntry): number | undefined => {
    const position = advancing.indexOf(entry)
    return isIdle || position === -1 ? undefined : estimateWaitSeconds(view, policy, position, nowMs)
  }
  return {
    lock: lock === undefined ? null : {
      node: lock.node,
      peerAddress: lock.peerAddress,
      replica: lock.replica,
      since: lock.since,
      memberId: lock.memberId === undefined ? null : hexId(lock.memberId),
      message: explainJoin(view, lock, stabilizationMs) ?? null
    },
    queue: queue.map((entry, position) => ({
      position,
      node: entry.node,
      peerAddress: entry.peerAddress,
      replica: entry.replica,
      since: entry.since,
      estimatedWaitSeconds: estimate(entry) ?? null
    })),
    replacements: reportReplacements(view),
    cleanups: reportCleanups(view, policy),
    pause: view.pause ?? null,
    blocker: blocker === undefined ? null : {
      reason: blocker.reason,
      detail: blocker.detail,
      remediation: REASONS[blocker.reason].remediation
    },
    findings: [...collectFindings(view, policy, nowMs, { adviseOnAbsence }), ...protection?.findings ?? []],
    protection: protection?.status,
    policy,
    estimate: {
      medianJoinSeconds: (start + catchUp) / 1_000,
      stabilizationSeconds: stabilizationMs / 1_000,
      retryAfter: view.stale ? REASONS.NoQuorum.retryAfter : QUEUED_RETRY_AFTER_SECONDS
    },
    replicas: view.replicas.map(({ id, address, version, caFingerprint }) => ({ id, address, version, caFingerprint })),
    stale: view.stale
  }
}

/** Explains what the join in progress is waiting for, if that is known. */
function explainJoin (view: ClusterView, { memberId }: LockValue, stabilizationMs: number): string | undefined {
  const pending = pendingMembers(view).find(({ id }) => memberId === undefined || id === memberId)
  if (pending !== undefined) {
    const clauses = [explainPromotionWait(view, pending), findLikelyCause(view, pending)]
    return clauses.filter(clause => clause !== undefined).join('; ') || undefined
  }
  const isStabilizing = memberId === undefined && stabilizationMs > 0
  return isStabilizing ? 'etcd accepts a new member once its voters have been connected for 5 s' : undefined
}

function explainPromotionWait (view: ClusterView, pending: ObservedMember): string | undefined {
  const message = explainPending(view, pending)
  // Only the joiner's host can see how much of a snapshot has arrived, so the server reports just the total.
  const totalBytes = view.members.find(({ id }) => id === view.leader)?.status?.dbSizeBytes
  if (message !== LOADING_MESSAGE || totalBytes === undefined) return message
  return `${message} (about ${formatSize(totalBytes)})`
}

/** A learner catches up at the pace of its own host, or else of the leader's. */
function findLikelyCause (view: ClusterView, pending: ObservedMember): string | undefined {
  const slowdowns = listPublishedSlowdowns(view)
  const cause = slowdowns.find(({ memberId, peerId }) => memberId === pending.id || peerId === pending.id) ??
    slowdowns.find(({ cause, memberId }) => memberId === view.leader || cause === 'leader-changes')
  return cause && formatSlowdown(view, cause)
}

/** Returns the records of joins and removals, newest first, without their secret hashes. */
export function reportJoins (view: ClusterView): Pick<JoinHistory, 'joins'> {
  const isRemovalPending = ({ memberId, removedAt }: JoinRecord): boolean =>
    removedAt !== undefined && view.members.some(({ id }) => id === memberId)
  const pendingIds = new Set(pendingMembers(view).map(({ id }) => id))
  const withdrawnRemoval = { removedAt: undefined, removedBy: undefined, message: undefined }
  const records = [...view.records.values()]
    .map(record => isRemovalPending(record) ? { ...record, ...withdrawnRemoval } : record)
    .filter(record => describesJoin(record) || record.removedAt !== undefined || pendingIds.has(record.memberId))
  return {
    joins: records.reverse().map(({ memberId, replaces, ...record }) => ({
      memberId: hexId(memberId),
      ...replaces === undefined ? {} : { replaces: hexId(replaces) },
      ...record,
      secretHash: undefined
    }))
  }
}
