/** Begins and ends a member's maintenance. rules/maintenance.ts decides, and this module applies the decision. */
import { hexId, isOutcomeUnknown, primaryPeerUrl } from '../lib/etcd.ts'
import type { EtcdFailure, MemberId } from '../lib/etcd.ts'
import { poll } from '../lib/poll.ts'
import { skipRepeats } from '../lib/progress.ts'
import { COMMAND_TIMEOUT_MS } from '../lib/timeouts.ts'
import type { AdmissionContext } from './context.ts'
import { failureToWait } from './failures.ts'
import { proveBeforeStop } from './proof.ts'
import { describeOutage } from './responses.ts'
import { checkCaughtUp, decideMaintenance } from './rules/maintenance.ts'
import { explainStaleView, ignoreMaintenance, keepsQuorumWithout, readyVoters } from './rules/quorum.ts'
import { chooseTransferee } from './rules/transferee.ts'
import { mustWait, refuse } from './rules/types.ts'
import type { ClusterView, LockValue, Maintenance, ObservedMember, Refusal, Wait } from './rules/types.ts'
import { tryAcquireLock } from './state/join-lock.ts'
import type { JoinLock } from './state/join-lock.ts'
import { deleteMaintenance, writeMaintenance } from './state/maintenance.ts'

const RETRY_INTERVAL_MS = 500
const LOST_RACE = mustWait('MaintenanceInProgress', 'another host is changing the cluster')

export interface MaintenanceRequest extends Omit<Maintenance, 'since'> {
  /** Whether the operator accepts that a cluster of one or two voters stops while the member is down. */
  readonly allowOutage: boolean
}

export interface WaitOptions {
  /** How long to retry while the request is blocked. */
  readonly timeoutMs: number
  /** Prevents further attempts. */
  readonly signal?: AbortSignal | undefined
  /** Receives the reason for a wait, whenever that changes. */
  readonly onWait?: ((message: string) => void) | undefined
}

export interface Begun {
  readonly kind: 'begun'
  readonly maintenance: Maintenance
  /** Set if the member was the leader, and no other is known to have taken over. */
  readonly isLeader: boolean
}

export interface Ended {
  readonly kind: 'ended'
}

type Blocker = Wait | Refusal

/** Waits for the member's turn, and takes it. Idempotent. It is for the caller to take the member down. */
export async function beginMaintenance (
  context: AdmissionContext, request: MaintenanceRequest, options: WaitOptions
): Promise<Begun | Blocker> {
  return retryWhileBlocked(context, options, async view => tryBegin(context, request, view))
}

/**
 * Waits until the member has caught up, and gives up its turn. Succeeds at once if the member has no turn.
 * @param force gives up the turn whatever the member's state
 */
export async function endMaintenance (
  context: AdmissionContext, id: MemberId, force: boolean, options: WaitOptions
): Promise<Ended | Blocker> {
  return retryWhileBlocked(context, options, async (view): Promise<Ended | Blocker> => {
    if (view.stale) return explainStaleView(view)
    const { maintenance } = view
    if (maintenance?.memberId !== id) return { kind: 'ended' }
    const blocker = force ? undefined : await proveCaughtUp(context, ignoreMaintenance(view), id)
    if (blocker !== undefined) return blocker
    const deleted = await deleteMaintenance(context.deps.store, maintenance)
    if (!deleted.ok) return explainWriteFailure(deleted.failure)
    return deleted.value ? { kind: 'ended' } : LOST_RACE
  })
}

/** Repeats `attempt` with a fresh view for as long as it has to wait, and returns its last result. */
async function retryWhileBlocked<Done extends { readonly kind: string }> (
  { deps: { clock }, views }: AdmissionContext, { timeoutMs, signal, onWait }: WaitOptions,
  attempt: (view: ClusterView) => Promise<Done | Blocker>
): Promise<Done | Blocker> {
  const reportWait = skipRepeats(onWait)
  const mayPass = (result: Done | Blocker): result is Wait =>
    result.kind === 'wait' && 'reason' in result && result.reason !== 'EtcdPermissionDenied'
  return poll(async () => {
    const view = await views.refresh()
    const result = view === undefined ? describeOutage(views) : await attempt(view)
    if (mayPass(result)) reportWait(result.detail)
    return result
  }, result => !mayPass(result), { clock, intervalMs: RETRY_INTERVAL_MS, timeoutMs, signal })
}

async function tryBegin (
  context: AdmissionContext, request: MaintenanceRequest, view: ClusterView
): Promise<Begun | Blocker> {
  const { deps, policy, replicaId } = context
  const member = view.members.find(({ id }) => id === request.memberId)
  if (member === undefined) return explainAbsence(view, request.memberId)
  const verdict = decideMaintenance(view, member, request)
  if (verdict.kind === 'wait' || verdict.kind === 'refuse') return verdict
  if (verdict.kind === 'begin-at-once') return takeTurn(context, request, view, member)

  const holder: LockValue = {
    operation: 'maintenance',
    node: member.name,
    peerAddress: primaryPeerUrl(member),
    replica: replicaId,
    since: deps.clock.date()
  }
  const acquired = await tryAcquireLock(deps, holder, policy().lockTtlMs)
  if (!acquired.ok) return failureToWait(acquired.failure)
  const lock = acquired.value
  if (lock === undefined) return LOST_RACE
  try {
    return await beginLocked(context, request, lock)
  } finally {
    await lock.release()
  }
}

async function beginLocked (
  context: AdmissionContext, request: MaintenanceRequest, lock: JoinLock
): Promise<Begun | Blocker> {
  const { deps, views } = context
  const findMember = ({ members }: ClusterView): ObservedMember | undefined =>
    members.find(({ id }) => id === request.memberId)
  // The first decision predates the lock.
  const view = await views.refresh()
  if (view === undefined) return describeOutage(views)
  const member = findMember(view)
  if (member === undefined) return explainAbsence(view, request.memberId)
  if (!view.stale && view.lock?.createRevision !== lock.revision) return LOST_RACE
  const rulesContext = { allowOutage: request.allowOutage, ownLockRevision: lock.revision }
  const verdict = decideMaintenance(view, member, rulesContext)
  if (verdict.kind === 'wait' || verdict.kind === 'refuse') return verdict

  const proof = await proveBeforeStop(deps, { view, lock }, proven => keepsQuorumWithout(proven, member))
  if (!proof.ok) return failureToWait(proof.failure)
  const provenVerdict = decideMaintenance(proof.value, member, rulesContext)
  if (provenVerdict.kind === 'wait' || provenVerdict.kind === 'refuse') return provenVerdict
  return takeTurn(context, request, proof.value, member)
}

/** Stores the turn, and then moves the leadership away. A repeated request keeps the first one's time and reason. */
async function takeTurn (
  { deps: { clock, membership, store } }: AdmissionContext, { memberId, user, reason }: MaintenanceRequest,
  view: ClusterView, member: ObservedMember
): Promise<Begun | Wait> {
  const first = view.maintenance ?? { user, reason, since: clock.date() }
  const maintenance: Maintenance = { memberId, user: first.user, reason: first.reason, since: first.since }
  const written = await writeMaintenance(store, view, maintenance)
  if (!written.ok) return explainWriteFailure(written.failure)
  if (!written.value) return LOST_RACE

  if (view.leader !== member.id) return { kind: 'begun', maintenance, isLeader: false }
  const transferee = chooseTransferee(readyVoters(view), member, view.replicas)
  const moved = transferee && await membership.moveLeader(member, transferee.id, { timeoutMs: COMMAND_TIMEOUT_MS })
  return { kind: 'begun', maintenance, isLeader: moved?.ok !== true }
}

/** A member that has just started responds before it has the entries that it missed, so it must apply a new one. */
async function proveCaughtUp ({ deps }: AdmissionContext, view: ClusterView, id: MemberId): Promise<Wait | undefined> {
  function check (current: ClusterView): Wait | undefined {
    const member = current.members.find(candidate => candidate.id === id)
    return member && checkCaughtUp(member)
  }
  const blocker = check(view)
  if (blocker !== undefined) return blocker
  const proof = await proveBeforeStop(deps, { view, lock: undefined }, proven => check(proven) === undefined)
  return proof.ok ? check(proof.value) : failureToWait(proof.failure)
}

function explainAbsence (view: ClusterView, id: MemberId): Blocker {
  return view.stale ? explainStaleView(view) : refuse('NotFound', `member ${hexId(id)} is no longer in the cluster`)
}

function explainWriteFailure (failure: EtcdFailure): Wait {
  const wait = failureToWait(failure)
  return isOutcomeUnknown(failure) ? { ...wait, detail: `${wait.detail}. etcd may have applied the change` } : wait
}
