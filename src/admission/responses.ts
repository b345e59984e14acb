/** The interface between admission and the HTTP routes, and the functions that build its results. */
import { primaryPeerUrl } from '../lib/etcd.ts'
import type { MemberId } from '../lib/etcd.ts'
import { QUEUED_RETRY_AFTER_SECONDS, REASONS } from '../lib/reasons.ts'
import type { EtcdSettings } from './ports.ts'
import { estimateWaitSeconds } from './rules/estimate.ts'
import { initialCluster } from './rules/initial-cluster.ts'
import type { Policy } from './rules/policy.ts'
import { countWaiting, ownsJoinLock } from './rules/queue-order.ts'
import { displayName, findMembershipLock, missingVoters, pendingMembers } from './rules/quorum.ts'
import { mustWait } from './rules/types.ts'
import type { ClusterView, JoinerDescription, JoinRequest, Refusal, Wait } from './rules/types.ts'
import type { Verdict } from './rules/verdict.ts'

export interface Gatekeeper {
  /** Admits a joiner, waiting up to `holdMs` for its turn. Idempotent: a retry returns the same membership. */
  join: <Prepared>(request: JoinRequest, options: JoinRequestOptions<Prepared>) => Promise<JoinResult<Prepared>>
  /** Evaluates a request without changing the membership or entering the queue. */
  dryRun: (request: JoinRequest) => Promise<DryRunResult>
  /** Shows operators a request that was refused before it reached `join` or `dryRun`. Best effort. */
  reportRefusal: (joiner: JoinerDescription, refusal: Refusal) => void
  /**
   * Returns the blocker that is likely to outlast a joiner's retries, if any. Used before the joiner has sent its name
   * and peer URL, when only its IP address is known.
   */
  findPersistentBlocker: (client: UnnamedClient) => Promise<Wait | Refusal | undefined>
  /** Completes all held requests with a short Retry-After, and stops holding new ones. */
  drain: () => void
}

/** A client that has not sent a join request yet. */
export interface UnnamedClient extends Pick<JoinRequest, 'token' | 'sourceAddress'> {
  /** The client's apparent IP address. Unlike `sourceAddress`, it may come from a proxy and proves nothing. */
  readonly address: string
}

export interface JoinRequestOptions<Prepared = unknown> {
  /** How long to hold a request that must wait. 0 disables holding. */
  readonly holdMs: number
  /** Aborts when the client disconnects. */
  readonly signal: AbortSignal
  /** Bounded work that may fail, such as reading CA files. It precedes MemberAdd, so a failure leaves no member. */
  readonly prepare?: (() => Promise<Prepared>) | undefined
  /** Checks that the token has neither expired nor been revoked since the request arrived. Returns the blocker. */
  readonly confirmToken?: (() => Promise<Wait | Refusal | undefined>) | undefined
}

export type JoinResult<Prepared = unknown> =
  | {
    readonly kind: 'member'
    readonly memberId: MemberId
    /** In decimal. */
    readonly clusterId: string
    readonly role: 'learner' | 'voter'
    /** One `name=url` entry per member, with unique names. The joiner's URL appears exactly as it was sent. */
    readonly initialCluster: readonly string[]
    /** The result of `prepare`, which does not run for a request that only resumes a membership. */
    readonly prepared?: Prepared | undefined
  }
  | Wait & { readonly retryAfterSeconds: number, readonly joinStatus: JoinStatus }
  | Refusal & { readonly joinStatus: JoinStatus }
  /** The client disconnected, so no response can be sent. */
  | { readonly kind: 'disconnected' }

/** The admission state that is reported to a joiner along with a wait or a refusal. */
export interface JoinStatus {
  /** In decimal. Undefined if etcd is unavailable. */
  readonly clusterId: string | undefined
  /** The join in progress, if any. */
  readonly pending: PendingJoin | undefined
  readonly queue: {
    /** Zero-based, and undefined if the joiner is not queued. */
    readonly position: number | undefined
    readonly length: number
    readonly estimatedWaitSeconds?: number | undefined
  }
  readonly missingVoters: readonly MemberId[]
}

interface PendingJoin {
  readonly node: string
  readonly peerAddress: string
  /** Undefined until MemberAdd succeeds. */
  readonly memberId: MemberId | undefined
}

export interface DryRunResult {
  readonly verdict: Verdict
  /** True if the result is based on a linearizable read. */
  readonly isAuthoritative: boolean
  readonly retryAfterSeconds: number
  readonly joinStatus: JoinStatus
  /** The peer URLs of each member that this server can reach. The joiner must be able to reach these members too. */
  readonly peerUrls: ReadonlyArray<readonly string[]>
  readonly etcd: EtcdProfile
}

/** The cluster properties that the joiner's etcd must be compatible with. */
interface EtcdProfile extends EtcdSettings {
  /** The distinct versions of the reachable members, such as 3.6.17. */
  readonly versions: readonly string[]
  /** The largest database size among the members in bytes, or 0 if no member reports a size. */
  readonly dbSize: number
}

/** Read access to the cached cluster view. */
export interface ViewSource {
  /** Returns the cached view, which can be several seconds old when idle, or undefined if etcd is unavailable. */
  latest: () => ClusterView | undefined
  /** Like `latest`, but refreshes first if the server is idle and the cached view is more than a second old. */
  recent: () => Promise<ClusterView | undefined>
  /** Returns the reason the view is missing or stale, or undefined if a linearizable read succeeded recently. */
  outage: () => Wait | undefined
}

/** The outcome of a join request, before response details are added. */
export type JoinOutcome =
  Wait | Refusal | { readonly kind: 'member', readonly view: ClusterView, readonly id: MemberId }

interface ResponseContext {
  /** Undefined if etcd is unavailable. */
  readonly view: ClusterView | undefined
  /** The joiner's position in the queue. */
  readonly position: number | undefined
  /** Whether the joiner has an entry. Unlike its position, that is known while etcd is unavailable. */
  readonly isQueued: boolean
  readonly isDraining: boolean
  readonly policy: Policy
  /** The wall-clock time. */
  readonly nowMs: number
}

/** Returns the wait to report when no view is available. */
export function describeOutage (views: ViewSource): Wait {
  return views.outage() ?? mustWait('EtcdUnreachable', 'etcd did not respond')
}

/** Hides a join lock that a failed admission has just released, but that the cached view still shows. */
export function omitReleasedLock (
  view: ClusterView | undefined, request: JoinRequest, outcome: JoinOutcome
): ClusterView | undefined {
  const mayStillOwnLock = outcome.kind === 'wait' && outcome.reason === 'JoinInProgress'
  return view === undefined || mayStillOwnLock || !ownsJoinLock(view, request) ? view : { ...view, lock: undefined }
}

/** Completes an outcome with the initial cluster for a member, or with the join status for a wait or a refusal. */
export function buildJoinResult (
  outcome: JoinOutcome,
  { node, peerAddress }: JoinRequest,
  { view, position, isQueued, isDraining, policy, nowMs }: ResponseContext
): JoinResult {
  if (outcome.kind === 'refuse') return { ...outcome, joinStatus: buildJoinStatus(view, position) }
  if (outcome.kind === 'wait') {
    const status = buildJoinStatus(view, position)
    const hasPosition = view !== undefined && position !== undefined
    const estimatedWaitSeconds = hasPosition ? estimateWaitSeconds(view, policy, position, nowMs) : undefined
    return {
      ...outcome,
      // During a shutdown, another replica or the restarted server can serve the retry.
      retryAfterSeconds: isQueued || isDraining ? QUEUED_RETRY_AFTER_SECONDS : REASONS[outcome.reason].retryAfter,
      joinStatus: { ...status, queue: { ...status.queue, estimatedWaitSeconds } }
    }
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

/** Summarizes the view for a joiner at the given queue position. */
export function buildJoinStatus (view: ClusterView | undefined, position: number | undefined): JoinStatus {
  if (view === undefined) {
    return { clusterId: undefined, pending: undefined, queue: { position, length: 0 }, missingVoters: [] }
  }
  return {
    clusterId: view.clusterId,
    pending: findPendingJoin(view),
    // The view may predate the joiner's queue entry.
    queue: { position, length: Math.max(countWaiting(view), (position ?? -1) + 1) },
    missingVoters: missingVoters(view).map(({ id }) => id)
  }
}

function findPendingJoin (view: ClusterView): PendingJoin | undefined {
  const [member] = pendingMembers(view)
  if (member !== undefined) {
    return { node: displayName(view, member), peerAddress: primaryPeerUrl(member), memberId: member.id }
  }
  const lock = findMembershipLock(view)
  return lock && { node: lock.node, peerAddress: lock.peerAddress, memberId: lock.memberId }
}
