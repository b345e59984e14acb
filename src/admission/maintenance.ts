/** Begins and ends a member's turn to be down. rules/maintenance.ts decides, and this module applies the decision. */
import { hexId, isOutcomeUnknown, primaryPeerUrl } from '../lib/etcd.ts'
import type { EtcdFailure, MemberId } from '../lib/etcd.ts'
import { poll } from '../lib/poll.ts'
import { describeInvoker } from '../lib/privileges.ts'
import { skipRepeats } from '../lib/progress.ts'
import type { AdmissionContext } from './context.ts'
import { failureToWait } from './failures.ts'
import { Handover } from './handover.ts'
import { proveBeforeStop } from './proof.ts'
import { describeOutage } from './responses.ts'
import { checkCaughtUp, checkMayStop, decideEnd, decideTurn } from './rules/maintenance.ts'
import type { EndRequest, EndStart, TurnRequest } from './rules/maintenance.ts'
import { DEFAULT_POLICY } from './rules/policy.ts'
import { displayName, explainStaleView, ignoreMaintenance } from './rules/quorum.ts'
import { classifyBlocker, extendWait, NO_WAIT } from './rules/restart.ts'
import type { RestartWait, WaitLimits } from './rules/restart.ts'
import { mustWait, refuse } from './rules/types.ts'
import type {
  ClusterView, LockValue, Maintenance, ObservedMember, Refusal, StoredMaintenance, Wait
} from './rules/types.ts'
import { putEvent } from './state/history.ts'
import { tryAcquireLock } from './state/join-lock.ts'
import type { JoinLock } from './state/join-lock.ts'
import { deleteMaintenance, renewMaintenance, writeMaintenance } from './state/maintenance.ts'

const RETRY_INTERVAL_MS = 500
const LOST_RACE = mustWait('JoinInProgress', 'another host is changing the cluster')

export interface MaintenanceRequest extends TurnRequest, Pick<Maintenance, 'memberId' | 'reason'> {}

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
  /** Set for a restart's turn. */
  readonly leaseId: string | undefined
  /** Set if the member is the leader, because this host cannot move the leadership. */
  readonly isLeader: boolean
}

export interface Ended {
  readonly kind: 'ended'
  /** The turn that this request has ended. Undefined if the member had none that it could end. */
  readonly turn: Maintenance | undefined
}

type Blocker = Wait | Refusal
type Attempt<Done> = (view: ClusterView | undefined) => Promise<Done | Blocker>

/** Waits for the member's turn, and takes it. Idempotent. It is for the caller to take the member down. */
export async function beginMaintenance (
  context: AdmissionContext, request: MaintenanceRequest, options: WaitOptions
): Promise<Begun | Blocker> {
  const handover = new Handover(context)
  return retryWhileBlocked(context, options, async view => tryBegin(context, request, handover, view))
}

/**
 * Like {@link beginMaintenance}, for a restart, which gives up on each kind of blocker after its own time.
 * @param findLimits returns the limits, given the wait so far
 */
export async function beginRestart (
  context: AdmissionContext, request: Omit<MaintenanceRequest, 'isRestart'>,
  findLimits: (wait: RestartWait) => WaitLimits, options: WaitOptions
): Promise<{ readonly result: Begun | Blocker, readonly wait: RestartWait }> {
  const { deps: { clock }, views } = context
  const handover = new Handover(context)
  let wait = NO_WAIT
  let countedUntilMs = clock.now()
  function isWorthWaiting (blocker: Wait): boolean {
    const kind = classifyBlocker(blocker, views.latest())
    wait = extendWait(wait, kind, clock.now() - countedUntilMs)
    countedUntilMs = clock.now()
    return (wait.spentMs[kind] ?? 0) < findLimits(wait)[kind]
  }
  const attempt: Attempt<Begun> = async view => tryBegin(context, { ...request, isRestart: true }, handover, view)
  const result = await retryWhileBlocked(context, options, attempt, isWorthWaiting)
  return { result, wait }
}

/** Returns the holder of a turn that a member takes itself. */
export function describeSelf (node: string): string {
  return `member ${node}`
}

/** Returns the lease of a restart's turn. A `turn-timeout` of 0 does not apply to an installer, which needs one. */
export function findTurnTtlMs ({ policy }: AdmissionContext): number {
  return policy().turnTimeoutMs || DEFAULT_POLICY.turnTimeoutMs
}

/** Repeats `attempt` with a fresh view for as long as it has to wait, and returns its last result. */
async function retryWhileBlocked<Done extends Begun | Ended> (
  { deps: { clock }, views }: AdmissionContext, { timeoutMs, signal, onWait }: WaitOptions, attempt: Attempt<Done>,
  isWorthWaiting = ({ reason }: Wait): boolean => reason !== 'EtcdPermissionDenied'
): Promise<Done | Blocker> {
  const reportWait = skipRepeats(onWait)
  function isFinal (result: Begun | Ended | Blocker): boolean {
    if (result.kind !== 'wait' || !isWorthWaiting(result)) return true
    reportWait(result.detail)
    return false
  }
  const options = { clock, intervalMs: RETRY_INTERVAL_MS, timeoutMs, signal }
  return poll(async () => attempt(await views.refresh()), isFinal, options)
}

async function tryBegin (
  context: AdmissionContext, request: MaintenanceRequest, handover: Handover, view: ClusterView | undefined
): Promise<Begun | Blocker> {
  const { deps, policy, replicaId, views } = context
  if (view === undefined) return describeOutage(views)
  const member = findMemberById(view, request.memberId)
  if (member === undefined) return explainAbsence(view, request.memberId)
  const verdict = decideTurn(view, member, request)
  if (verdict.kind === 'pass') return passInOwnTurn(context, verdict.turn)
  if (verdict.kind !== 'begin') return verdict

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
    const result = await beginLocked(context, request, handover, lock)
    if (result.kind === 'wait') await handover.moveBack(result)
    return result
  } finally {
    await lock.release()
  }
}

/** Leaves an operator's turn as it is. A restart's turn gets new time. */
async function passInOwnTurn ({ deps }: AdmissionContext, turn: StoredMaintenance): Promise<Begun | Wait> {
  const begun = { kind: 'begun', maintenance: turn, isLeader: false } as const
  if (turn.isRestart !== true) return { ...begun, leaseId: undefined }
  const renewed = await renewMaintenance(deps.store, turn)
  if (!renewed.ok) return failureToWait(renewed.failure)
  return renewed.value ? { ...begun, leaseId: turn.leaseId } : LOST_RACE
}

/** Proves, and takes the turn. A leader first hands over, and then needs a second proof under its successor. */
async function beginLocked (
  context: AdmissionContext, request: MaintenanceRequest, handover: Handover, lock: JoinLock
): Promise<Begun | Blocker> {
  const proof = await proveMayStop(context, request, lock)
  if (proof.kind !== 'proven') return proof
  const move = request.force === true ? 'settled' : await handover.moveAway(proof.view, proof.member)
  if (move === 'moved') return beginLocked(context, request, handover, lock)
  return move === 'settled' ? takeTurn(context, request, proof.view) : move
}

async function proveMayStop (
  { deps, views }: AdmissionContext, request: MaintenanceRequest, lock: JoinLock
): Promise<{ readonly kind: 'proven', readonly view: ClusterView, readonly member: ObservedMember } | Blocker> {
  // The first decision predates the lock.
  const view = await views.refresh()
  if (view === undefined) return describeOutage(views)
  const member = findMemberById(view, request.memberId)
  if (member === undefined) return explainAbsence(view, request.memberId)
  if (!view.stale && view.lock?.createRevision !== lock.revision) return LOST_RACE
  const verdict = decideTurn(view, member, request, lock.revision)
  if (verdict.kind === 'pass') return LOST_RACE
  if (verdict.kind !== 'begin') return verdict
  if (request.force === true) return { kind: 'proven', view, member }

  const proof = await proveBeforeStop(deps, { view, lock }, proven => checkMayStop(proven, member) === undefined)
  if (!proof.ok) return failureToWait(proof.failure)
  return checkMayStop(proof.value, member) ?? { kind: 'proven', view: proof.value, member }
}

/** Stores the turn. An operator's repeated request keeps the first one's time and reason. */
async function takeTurn (
  context: AdmissionContext, { memberId, user, reason, isRestart }: MaintenanceRequest, view: ClusterView
): Promise<Begun | Wait> {
  const { clock, store } = context.deps
  const first = view.maintenance?.isRestart === true ? undefined : view.maintenance
  const maintenance: Maintenance = first === undefined
    ? { memberId, user, reason, since: clock.date(), isRestart }
    : { memberId, user, reason: first.reason, since: first.since, repeatedAt: clock.date() }
  const action = isRestart === true ? 'restart' : 'maintenance-begin'
  const event = putEvent({ at: clock.date(), actor: user, action, subject: nameMember(view, memberId), reason })
  const written = await writeMaintenance(store, view, maintenance, findTurnTtlMs(context), first ? [] : [event])
  if (!written.ok) return explainWriteFailure(written.failure)
  if (written.value === false) return LOST_RACE
  return { kind: 'begun', maintenance, leaseId: written.value.leaseId, isLeader: view.leader === memberId }
}

/**
 * Waits until the member has caught up, and gives up its turn. Succeeds at once if the member has no turn.
 * @param firstRead what the caller has seen of the turn, if it has read the cluster itself
 */
export async function endMaintenance (
  context: AdmissionContext, request: EndRequest, options: WaitOptions, firstRead: EndStart = {}
): Promise<Ended | Blocker> {
  const { deps: { clock, store }, views } = context
  const startedAtMs = Date.parse(clock.date())
  let start = firstRead
  /** Set once etcd may have applied a deletion without responding. */
  let unconfirmed: Maintenance | undefined
  return retryWhileBlocked<Ended>(context, options, async view => {
    // A restart's turn is ended at boot, when the clock may be wrong, and only its own host repeats it.
    const lacksRevision = view?.stale !== false && request.isRestart !== true
    if (lacksRevision) start = { requestedAtMs: startedAtMs, ...start }
    if (view === undefined) return describeOutage(views)
    const verdict = decideEnd(view, request, start)
    if (verdict.kind === 'no-turn') return { kind: 'ended', turn: unconfirmed }
    if (verdict.kind !== 'end') return verdict
    start = { modRevision: verdict.turn.modRevision }
    const blocker = request.force ? undefined : await proveCaughtUp(context, ignoreMaintenance(view), request.memberId)
    if (blocker !== undefined) return blocker
    const { memberId, force, holder, isRestart, user: actor = holder ?? describeInvoker() } = request
    const event = { at: clock.date(), actor, subject: nameMember(view, memberId), reason: force ? 'forced' : undefined }
    // A restart that ends its own turn adds nothing to the event of its beginning.
    const events = isRestart === true ? [] : [putEvent({ ...event, action: 'maintenance-end' })]
    const deleted = await deleteMaintenance(store, verdict.turn, events)
    if (deleted.ok) return deleted.value ? { kind: 'ended', turn: verdict.turn } : LOST_RACE
    if (isOutcomeUnknown(deleted.failure)) unconfirmed = verdict.turn
    return explainWriteFailure(deleted.failure)
  })
}

/** A member that has just started responds before it has the entries that it missed, so it must apply a new one. */
async function proveCaughtUp ({ deps }: AdmissionContext, view: ClusterView, id: MemberId): Promise<Wait | undefined> {
  function check (current: ClusterView): Wait | undefined {
    const member = findMemberById(current, id)
    return member && checkCaughtUp(member)
  }
  const blocker = check(view)
  if (blocker !== undefined) return blocker
  const proof = await proveBeforeStop(deps, { view, lock: undefined }, proven => check(proven) === undefined)
  return proof.ok ? check(proof.value) : failureToWait(proof.failure)
}

function findMemberById ({ members }: ClusterView, id: MemberId): ObservedMember | undefined {
  return members.find(member => member.id === id)
}

function nameMember (view: ClusterView, id: MemberId): string {
  return displayName(view, findMemberById(view, id) ?? { id, name: '' })
}

function explainAbsence (view: ClusterView, id: MemberId): Blocker {
  return view.stale ? explainStaleView(view) : refuse('NotFound', `member ${hexId(id)} is no longer in the cluster`)
}

function explainWriteFailure (failure: EtcdFailure): Wait {
  const wait = failureToWait(failure)
  return isOutcomeUnknown(failure) ? { ...wait, detail: `${wait.detail}. etcd may have applied the change` } : wait
}
