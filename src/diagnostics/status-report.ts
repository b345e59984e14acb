/** The state of the cluster in the one form that the API, the command line and the page share. */
import { advise } from './findings.ts'
import type { Advice } from './findings.ts'
import { expectedSeconds, medianJoinMs, retryAfterSeconds, settlingLeftMs } from '../admission/rules/estimate.ts'
import { fitVoters, nameOf, pendingMembers, quorum, voters, whyPending } from '../admission/rules/quorum.ts'
import { hexId, isStarted } from '../admission/rules/types.ts'
import type { ClusterView, Health, JoinRecord, ObservedMember, Pause, ReplicaInfo } from '../admission/rules/types.ts'
import type { Policy } from '../admission/rules/policy.ts'
import { outlook } from '../admission/rules/verdict.ts'
import { REASONS } from '../admission/rules/reasons.ts'
import type { ReasonCode } from '../admission/rules/reasons.ts'

export interface MemberReport {
  /** Hexadecimal, like all member IDs here. */
  readonly id: string
  readonly name: string
  readonly peerURLs: readonly string[]
  readonly clientURLs: readonly string[]
  readonly role: 'learner' | 'voter'
  readonly started: boolean
  readonly health: Health
  readonly leader: boolean
  readonly version: string | null
  /** Bytes. */
  readonly dbSize: number | null
  /** Log entries behind the leader. */
  readonly raftLag: number | null
}

export interface MembersReport {
  readonly members: readonly MemberReport[]
  readonly quorum: number
  /** How many more voters may fail; negative without a quorum. */
  readonly tolerance: number
  /** There is no quorum, and this is what one member knows. */
  readonly stale: boolean
}

interface SlotReport {
  readonly node: string
  readonly peerAddress: string
  readonly memberId: string | null
  readonly replica: string
  readonly since: string
  /** Why it is no voter yet. */
  readonly why: string | null
}

interface LineReport {
  readonly position: number
  readonly node: string
  readonly peerAddress: string
  readonly replica: string
  readonly since: string
  /** In how many seconds its turn may come. */
  readonly expected: number
}

export interface AdmissionReport {
  /** Who is being let in. */
  readonly slot: SlotReport | null
  /** Who waits, in the order of their turns. */
  readonly line: readonly LineReport[]
  readonly pause: Pause | null
  /** Why a newcomer would not be let in now, and what to do; null if it would be. */
  readonly obstacle: { readonly reason: ReasonCode, readonly detail: string, readonly remedy: string } | null
  readonly advice: readonly Advice[]
  readonly policy: Policy
  readonly estimate: {
    readonly medianJoinSeconds: number
    readonly settlingSeconds: number
    /** What a joiner that asked now would be told. Seconds. */
    readonly retryAfter: number
  }
  readonly replicas: readonly ReplicaInfo[]
  readonly stale: boolean
}

export interface JoinReport extends Omit<JoinRecord, 'memberId' | 'replaces'> {
  readonly memberId: string
  readonly replaces?: string
}

export function reportMember (view: ClusterView, member: ObservedMember): MemberReport {
  const leader = view.members.find(({ id }) => id === view.leader)?.status
  const { status } = member
  return {
    id: hexId(member.id),
    name: nameOf(view, member),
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

export function reportMembers (view: ClusterView): MembersReport {
  const needed = quorum(voters(view).length)
  return {
    members: view.members.map(member => reportMember(view, member)),
    quorum: needed,
    tolerance: fitVoters(view).length - needed,
    stale: view.stale
  }
}

/** How many voters may still fail, as a sentence. */
export function toleranceInWords ({ members, quorum: needed, tolerance, stale }: MembersReport): string {
  const all = members.filter(({ role }) => role === 'voter').length
  const count = `${all} voter${all === 1 ? '' : 's'}`
  if (stale) return `No quorum: ${needed} of ${count} must be alive. etcd takes no writes.`
  if (tolerance < 0) return `${count}: too few of them answer this host. A quorum needs ${needed}.`
  if (tolerance > 0) return `${count}: ${tolerance === 1 ? 'one' : tolerance} more may fail.`
  if (all === 1) return `${count}: it must not fail.`
  return `${count}: none of ${needed === all ? 'them' : 'those alive'} may fail.`
}

export function reportAdmission (view: ClusterView, policy: Policy): AdmissionReport {
  const slot = view.slot?.value
  const pending = pendingMembers(view).find(({ id }) => slot?.memberId === undefined || id === slot.memberId)
  const verdict = outlook(view, policy)
  return {
    slot: slot === undefined ? null : {
      node: slot.node,
      peerAddress: slot.peerAddress,
      replica: slot.replica,
      since: slot.since,
      memberId: slot.memberId === undefined ? null : hexId(slot.memberId),
      why: (pending && whyPending(view, pending)) ?? null
    },
    line: view.line.map(({ node, peerAddress, replica, since }, position) => ({
      position,
      node,
      peerAddress,
      replica,
      since,
      expected: expectedSeconds(view, position)
    })),
    pause: view.pause ?? null,
    obstacle: verdict === undefined ? null : {
      reason: verdict.reason,
      detail: verdict.detail,
      remedy: REASONS[verdict.reason].remedy
    },
    advice: advise(view, policy),
    policy,
    estimate: {
      medianJoinSeconds: medianJoinMs(view) / 1_000,
      settlingSeconds: settlingLeftMs(view) / 1_000,
      retryAfter: verdict?.kind === 'wait'
        ? retryAfterSeconds(verdict.reason, view, undefined)
        : expectedSeconds(view, undefined)
    },
    replicas: view.replicas,
    stale: view.stale
  }
}

/** What has become of the members that were let in, the newest first. */
export function reportJoins (view: ClusterView): { readonly joins: readonly JoinReport[] } {
  return {
    joins: [...view.records.values()].reverse().map(({ memberId, replaces, ...record }) => ({
      memberId: hexId(memberId),
      ...replaces === undefined ? {} : { replaces: hexId(replaces) },
      ...record,
      secretHash: undefined
    }))
  }
}
