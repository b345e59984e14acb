/** What the admission core answers to the routes. */
import type { EtcdSettings } from './ports.ts'
import { retryAfterSeconds } from './rules/estimate.ts'
import { initialCluster } from './rules/initial-cluster.ts'
import { missingVoters, displayName, pendingMembers } from './rules/quorum.ts'
import { mustWait } from './rules/types.ts'
import type { ClusterView, JoinRequest, MemberId, Refusal, Wait } from './rules/types.ts'
import type { Verdict } from './rules/verdict.ts'

/** While this server shuts down: another one, or its next start, will answer soon. */
const DRAINING_RETRY_S = 1

/** Where a joiner stands, for the body of a 503 and for people. */
export interface JoinStatus {
  /** Decimal; undefined while etcd has never answered. */
  readonly clusterId: string | undefined
  /** Who is being let in now. */
  readonly pending: PendingJoin | undefined
  /** 0 for the next; no position for one that has no place in the line. */
  readonly queue: { readonly position: number | undefined; readonly length: number }
  /** Voters that are missing. */
  readonly missingVoters: readonly MemberId[]
}

export interface PendingJoin {
  readonly node: string
  readonly peerAddress: string
  readonly memberId: MemberId | undefined
}

export type JoinResult =
  | {
    readonly kind: 'member'
    readonly memberId: MemberId
    /** Decimal. */
    readonly clusterId: string
    readonly role: 'learner' | 'voter'
    /** `name=url` for each member, with unique names, and the joiner's own exactly as it was sent. */
    readonly initialCluster: readonly string[]
  }
  | Wait & { readonly retryAfterSeconds: number; readonly joinStatus: JoinStatus }
  | Refusal & { readonly joinStatus: JoinStatus }
  /** The client hung up: nobody is there to answer. */
  | { readonly kind: 'disconnected' }

export interface HoldOptions {
  /** How long the request may be held when it has to wait. Milliseconds; 0 answers at once. */
  readonly holdMs: number
  /** Aborts when the client has hung up. */
  readonly signal: AbortSignal
  /** Called before a new membership is made, for what may fail besides etcd. */
  readonly prepare?: (() => Promise<void>) | undefined
  /**
   * Asks whether the token is good for a new membership (a trial), or counts one. Resolves with undefined when all is
   * well. Absent when the token has no limit.
   */
  readonly redeemToken?: ((isTrial: boolean) => Promise<Wait | Refusal | undefined>) | undefined
}

/** Every join request goes through it. */
export interface Gatekeeper {
  join: (request: JoinRequest, options: HoldOptions) => Promise<JoinResult>
  /** The verdict alone: nothing is changed, no place in the line is taken. */
  dryRun: (request: JoinRequest) => Promise<DryRunResult>
  /**
   * What would keep a joiner out for longer than it waits, before it says who it is. Undefined where it may be let in.
   * @param address where it asks from, which tells a member that has lost its data from a newcomer
   */
  findPersistentBlocker: (address: string) => Promise<Wait | Refusal | undefined>
  /** Answers every held request with a 503 and a short Retry-After, and holds no more. */
  drain: () => void
}

export interface DryRunResult {
  readonly verdict: Verdict
  /** etcd has answered with a quorum, so the verdict and what follows rest on more than memories. */
  readonly isAuthoritative: boolean
  readonly retryAfterSeconds: number
  readonly joinStatus: JoinStatus
  /** Of each member that answers this server. The joiner has to reach them too. */
  readonly peerUrls: ReadonlyArray<readonly string[]>
  readonly etcd: EtcdProfile
}

/** What the joiner's etcd has to get along with. */
export interface EtcdProfile extends EtcdSettings {
  /** Of the members that answer, such as 3.6.17. */
  readonly versions: readonly string[]
  /** The size of the largest member's database; 0 when none says it. */
  readonly databaseBytes: number
}

/** The shared view, for routes that only show it. */
export interface ViewSource {
  /** The last view, which is some seconds old while nothing happens. Undefined when no etcd answers. */
  latest: () => ClusterView | undefined
  /** A view that is a second old at the most. Undefined when no etcd answers. */
  recent: () => Promise<ClusterView | undefined>
  /** Why the latest view cannot be relied upon; undefined when etcd answered with a quorum a moment ago. */
  outage: () => Wait | undefined
}

export function describeOutage (views: ViewSource): Wait {
  return views.outage() ?? mustWait('EtcdUnreachable', 'etcd has not answered')
}

/** What a look at the cluster has come to. */
export type Outcome = Wait | Refusal | { readonly kind: 'member', readonly view: ClusterView, readonly id: MemberId }

interface Situation {
  /** Undefined when no etcd answers. */
  readonly view: ClusterView | undefined
  /** In the line. */
  readonly position: number | undefined
  readonly isDraining: boolean
}

export function buildJoinResult (outcome: Outcome, { node, peerAddress }: JoinRequest, situation: Situation): JoinResult {
  const { view, position, isDraining } = situation
  if (outcome.kind === 'refuse') return { ...outcome, joinStatus: buildJoinStatus(view, position) }
  if (outcome.kind === 'wait') {
    const retryAfterS = isDraining ? DRAINING_RETRY_S : retryAfterSeconds(outcome.reason, view, position)
    return { ...outcome, retryAfterSeconds: retryAfterS, joinStatus: buildJoinStatus(view, position) }
  }
  const { id, view: { members, clusterId } } = outcome
  return {
    kind: 'member',
    memberId: id,
    clusterId,
    role: members.some(member => member.id === id && member.isLearner) ? 'learner' : 'voter',
    initialCluster: initialCluster(members, id, node, peerAddress)
  }
}

export function buildJoinStatus (view: ClusterView | undefined, position: number | undefined): JoinStatus {
  if (view === undefined) {
    return { clusterId: undefined, pending: undefined, queue: { position, length: 0 }, missingVoters: [] }
  }
  return {
    clusterId: view.clusterId,
    pending: pendingIn(view),
    // Its own place may be newer than the view.
    queue: { position, length: Math.max(view.queue.length, position === undefined ? 0 : position + 1) },
    missingVoters: missingVoters(view).map(({ id }) => id)
  }
}

function pendingIn (view: ClusterView): PendingJoin | undefined {
  const [member] = pendingMembers(view)
  if (member !== undefined) {
    return { node: displayName(view, member), peerAddress: member.peerUrls[0] ?? '', memberId: member.id }
  }
  const slot = view.lock?.value
  return slot && { node: slot.node, peerAddress: slot.peerAddress, memberId: slot.memberId }
}
