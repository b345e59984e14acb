/**
 * The entry point for join requests. A request that cannot be served yet is held, as in long polling, and reevaluated
 * after every refresh of the shared view.
 */
import type { MemberId } from '../lib/etcd.ts'
import type { RetryableReason } from '../lib/reasons.ts'
import { admit } from './admit.ts'
import { offerSuccessor } from './cleanup.ts'
import type { AdmissionContext, RequestContext } from './context.ts'
import { RequestDeadline } from './deadline.ts'
import { dryRun, findPersistentBlocker } from './dry-run.ts'
import { evaluateLatest, triggersEviction } from './evaluate.ts'
import { REQUEST_CANCELED, verdictToBlocker } from './failures.ts'
import { identifyJoiner } from './host-proof.ts'
import type { Reconciler } from './reconciler.ts'
import { recordOwner } from './record-owner.ts'
import { buildJoinResult, describeOutage, omitReleasedLock } from './responses.ts'
import type { Gatekeeper, JoinOutcome, JoinRequestOptions, JoinResult } from './responses.ts'
import { mustWait } from './rules/types.ts'
import type { ClusterView, JoinRecord, JoinRequest, Refusal, Wait } from './rules/types.ts'
import { clusterBlocker, decideJoin } from './rules/verdict.ts'
import type { Verdict } from './rules/verdict.ts'
import { LOCK_KEY } from './state/join-lock.ts'
import { createBlockedJoinerReporter, createReplacementReporter, withdrawReports } from './state/joiner-reports.ts'
import type { BlockedJoinerReporter, ReplacementReporter } from './state/joiner-reports.ts'
import type { JoinQueue, Waiter } from './state/queue.ts'
import { createAdoptedRecord, updateRecord } from './state/records.ts'

/**
 * How long to back off after a failed admission, so that held requests do not overload etcd. Backoffs for transient
 * failures must be shorter than the queue's head start. Otherwise another server replica would admit a later joiner
 * while this replica is still backing off.
 */
const BACKOFF_MS: Readonly<Partial<Record<RetryableReason, number>>> = {
  Stabilizing: 100, EtcdBusy: 400, MemberDown: 400, EtcdPermissionDenied: 5_000
}
/**
 * How much later the joiners ahead may notice that admission is open again. No watch reports that a voter has
 * recovered, so their replica needs a poll interval and a probe timeout. And a response from outside the queue, such as
 * a proxy's during a restart, may have delayed them by up to 5 s, of which their head start covers only a part.
 */
const REOPENING_LAG_MS = 4_000
/**
 * How often the queue is read during a head start. If a joiner ahead has left the queue, this replica must notice that
 * before another, which already knows, admits a later joiner.
 */
const HEAD_START_POLL_MS = 200
/** Requests that are blocked for these reasons are neither held nor queued. */
const FAIL_FAST_REASONS: ReadonlySet<RetryableReason> = new Set(['QueueFull', 'JoinerUnreachable'])

/** The state shared by all requests to this server replica. */
interface GatekeeperState extends AdmissionContext {
  readonly reconciler: Reconciler
  readonly queue: JoinQueue
  readonly reportBlocked: BlockedJoinerReporter
  readonly reportReplacement: ReplacementReporter
  /** Wakes all held requests for reevaluation. */
  readonly notifier: Notifier
  isDraining: boolean
  /** Limits this replica to one attempt on the join lock at a time, since only one attempt can win. */
  isAdmitting: boolean
  /** When the join lock was first observed to be free. Head starts count from this time. Undefined while locked. */
  lockFreeSinceMs: number | undefined
  /** When admission was first observed to be open after it was last blocked. Undefined while it is blocked. */
  reopenedAtMs: number | undefined
  /** The result of the last failed admission, which is returned without a new attempt until `untilMs`. */
  backoff: { readonly untilMs: number, readonly wait: Wait } | undefined
  cancelHeadStartTimer: () => void
}

/** What the gatekeeper knows about one joiner, for the duration of one request. */
interface HeldRequest<Prepared = unknown> extends RequestContext, Pick<JoinRequestOptions<Prepared>, 'prepare'> {
  readonly waiter: Waiter
  /** The result of the last call to `prepare`. */
  prepared: Prepared | undefined
}

/** Creates the gatekeeper of a server replica. Admitted joiners are handed to `reconciler` for promotion. */
export function createGatekeeper (context: AdmissionContext, reconciler: Reconciler, queue: JoinQueue): Gatekeeper {
  const { deps: { clock, store }, views } = context
  const state: GatekeeperState = {
    ...context,
    reconciler,
    queue,
    reportBlocked: createBlockedJoinerReporter(context.deps, views.recent),
    reportReplacement: createReplacementReporter(context.deps, context.policy),
    notifier: createNotifier(),
    isDraining: false,
    isAdmitting: false,
    lockFreeSinceMs: undefined,
    reopenedAtMs: undefined,
    backoff: undefined,
    cancelHeadStartTimer: () => undefined
  }
  views.onRefresh(() => {
    const view = views.latest()
    if (view?.lock !== undefined) state.lockFreeSinceMs = undefined
    else state.lockFreeSinceMs ??= clock.now()
    // A stuck join does not count. Replicas differ on whether it is stuck, but all see the release of its lock.
    const isBlocked = view === undefined || clusterBlocker(view, context.policy()) !== undefined
    if (isBlocked) state.reopenedAtMs = undefined
    else state.reopenedAtMs ??= clock.now()
    state.notifier.notifyAll()
  })
  // A lock that is acquired and released between two refreshes appears in no view, but must restart the head starts.
  store.onChange(event => {
    if (event.kind === 'keys' && event.keys.includes(LOCK_KEY)) state.lockFreeSinceMs = undefined
  })
  return {
    join: async (request, options) => join(state, request, options),
    async dryRun (request) {
      const result = await dryRun(context, request)
      const { verdict } = result
      const isBlocked = verdict.kind === 'wait' || verdict.kind === 'refuse'
      if (isBlocked && request.isWaiting === true) void state.reportBlocked(request, verdict)
      return result
    },
    reportRefusal: (joiner, refusal) => { void state.reportBlocked(joiner, refusal) },
    async findPersistentBlocker (client) {
      const blocker = await findPersistentBlocker(context, client)
      if (blocker?.kind === 'wait') void state.reportReplacement(blocker)
      return blocker
    },
    drain () {
      state.isDraining = true
      state.notifier.notifyAll()
    }
  }
}

async function join<Prepared> (
  state: GatekeeperState, request: JoinRequest, options: JoinRequestOptions<Prepared>
): Promise<JoinResult<Prepared>> {
  const deadline = new RequestDeadline(state.deps.clock, options.holdMs)
  const joiner = attachJoiner(state, request, options, deadline)
  // If the request is interrupted while MemberAdd is in flight, the admission completes in the background. The joiner's
  // next request then resumes the membership.
  const outcome = await deadline.race(hold(state, joiner, deadline), options.signal)
    .finally(() => { detachJoiner(state, joiner) })
  if (outcome.kind === 'disconnected') return outcome
  if (outcome.kind === 'timeout') return respond(state, joiner, explainTimeout(state, joiner.request))
  if (outcome.kind === 'member') void withdrawReports(state.deps, outcome.view, request)
  else void state.reportBlocked(request, outcome)
  return respond(state, joiner, outcome)
}

/** Attaches a request to the joiner's queue entry. The caller must call {@link detachJoiner}. */
function attachJoiner<Prepared> (
  state: GatekeeperState, request: JoinRequest, options: JoinRequestOptions<Prepared>, deadline: RequestDeadline
): HeldRequest<Prepared> {
  const joiner: HeldRequest<Prepared> = {
    request,
    requestedAt: state.deps.clock.date(),
    waiter: state.queue.attach(request),
    prepare: options.prepare,
    prepared: undefined,
    confirmToken: options.confirmToken,
    isDone: () => deadline.hasEnded,
    canWait: () => deadline.canWait && !state.isDraining,
    isDraining: () => state.isDraining,
    async identify (view) {
      joiner.request = await identifyJoiner(state.deps, request, view)
    },
    evaluate (view, ownLockRevision) {
      const mustYield = joiner.waiter.mustYield(view, ownLockRevision)
      return decideJoin(view, joiner.request, { policy: state.policy(), mustYield, ownLockRevision })
    }
  }
  return joiner
}

/** Detaches a request, and wakes those that may be yielding to it. Their head start could end before the next view. */
function detachJoiner (state: GatekeeperState, { waiter }: HeldRequest): void {
  waiter.detach()
  const canAdmit = state.lockFreeSinceMs !== undefined && state.reopenedAtMs !== undefined && !state.isAdmitting
  if (canAdmit) state.notifier.notifyAll()
}

function respond<Prepared> (
  state: GatekeeperState, { request, waiter, prepared }: HeldRequest<Prepared>, outcome: JoinOutcome
): JoinResult<Prepared> {
  const { deps: { clock }, views, policy, isDraining } = state
  const view = omitReleasedLock(views.latest(), request, outcome)
  const position = view && waiter.position(view)
  const nowMs = Date.parse(clock.date())
  const isQueued = waiter.isQueued()
  const result = buildJoinResult(outcome, request, { view, position, isQueued, isDraining, policy: policy(), nowMs })
  return result.kind === 'member' ? { ...result, prepared } : result
}

/** Processes the request repeatedly until its outcome is final or its hold expires. */
async function hold (state: GatekeeperState, joiner: HeldRequest, deadline: RequestDeadline): Promise<JoinOutcome> {
  await joiner.identify(await state.views.recent())
  for (;;) {
    // Subscribe first, so that a notification sent during `processOnce` is not lost.
    const notified = state.notifier.next()
    const outcome = await processOnce(state, joiner)
    if (outcome.kind !== 'wait' || FAIL_FAST_REASONS.has(outcome.reason) || !joiner.canWait()) return outcome
    await Promise.race([notified, deadline.holdExpired])
  }
}

/** Evaluates the request and acts on the verdict. */
async function processOnce (state: GatekeeperState, joiner: HeldRequest): Promise<JoinOutcome> {
  const { waiter } = joiner
  const evaluation = await evaluateLatest(state.views, joiner.evaluate)
  if (evaluation === undefined) return describeOutage(state.views)
  const { view, verdict } = evaluation
  switch (verdict.kind) {
    case 'refuse':
      return updateQueue(waiter, view, verdict)
    case 'resume':
      return resume(state, joiner, view)
    case 'wait': {
      if (triggersEviction(verdict, view)) await markDataLost(state, verdict.evict, joiner.request)
      void state.reportReplacement(verdict)
      const blocker = await offerSuccessor(state, joiner, view, verdict) ?? verdict
      return updateQueue(waiter, view, blocker)
    }
    case 'admit':
    case 'replace': {
      const blocker = await tryAdmit(state, joiner, view, verdict)
      // `resume` dequeues the joiner. Revoking its lease twice would make every etcd member log a warning.
      if (blocker === undefined) return resume(state, joiner)
      return updateQueue(waiter, view, blocker)
    }
  }
}

/** Admits the joiner if it is next, and hands the join to the reconciler. Returns undefined on success. */
async function tryAdmit (
  state: GatekeeperState, joiner: HeldRequest, view: ClusterView, verdict: Verdict
): Promise<Wait | Refusal | undefined> {
  const { deps: { clock }, backoff } = state
  if (state.isAdmitting) return mustWait('JoinInProgress', 'another controller is joining')
  // A replacement skips the backoff, because the dead voter that it removes may be the cause of the failure.
  if (verdict.kind === 'admit' && backoff !== undefined && clock.now() < backoff.untilMs) return backoff.wait

  // All replicas race for a free lock. To preserve queue order, give a head start to the joiners ahead of this one.
  const delayMs = remainingHeadStartMs(state, joiner.waiter.headStartMs(view), verdict)
  state.cancelHeadStartTimer()
  if (delayMs > 0) {
    state.cancelHeadStartTimer = clock.after(Math.min(delayMs, HEAD_START_POLL_MS), () => {
      if (delayMs > HEAD_START_POLL_MS) void state.views.refresh()
      state.notifier.notifyAll()
    })
    return mustWait('Queued', 'another joiner is ahead in the queue')
  }

  state.isAdmitting = true
  try {
    // Prepare before acquiring the lock, so that a hung file system cannot block joins on other replicas.
    joiner.prepared = await joiner.prepare?.()
    if (joiner.isDone()) return REQUEST_CANCELED
    const result = await admit(state, joiner)
    if (result.kind === 'admitted') {
      state.reconciler.track(result.join)
      return undefined
    }
    if (result.kind === 'wait') startBackoff(state, result)
    return result
  } finally {
    state.isAdmitting = false
  }
}

/** Returns what is left of a head start. It counts from when the joiners ahead could first have taken the lock. */
function remainingHeadStartMs (state: GatekeeperState, headStartMs: number, verdict: Verdict): number {
  if (headStartMs === 0) return 0
  const nowMs = state.deps.clock.now()
  const { lockFreeSinceMs = nowMs, reopenedAtMs = nowMs } = state
  // A replacement cannot wait for admission to reopen, because its dead voter may be what blocks the others.
  if (verdict.kind === 'replace') return lockFreeSinceMs + headStartMs - nowMs
  return Math.max(lockFreeSinceMs, reopenedAtMs + REOPENING_LAG_MS) + headStartMs - nowMs
}

function startBackoff (state: GatekeeperState, wait: Wait): void {
  const { clock } = state.deps
  const backoffMs = BACKOFF_MS[wait.reason]
  if (backoffMs === undefined) return
  state.backoff = { untilMs: clock.now() + backoffMs, wait }
  // The next refresh may be seconds away, so schedule the retry explicitly.
  clock.after(backoffMs + 1, state.notifier.notifyAll)
}

/**
 * Returns the joiner's existing membership with a fresh member list, because etcd refuses to start with an outdated
 * `--initial-cluster`. If `cached` shows that quorum is lost, the list cannot change and the refresh is skipped.
 */
async function resume (context: AdmissionContext, joiner: HeldRequest, cached?: ClusterView): Promise<JoinOutcome> {
  const { views } = context
  const view = cached?.stale === true ? cached : await views.refresh()
  if (view === undefined) return describeOutage(views)
  const verdict = joiner.evaluate(view)
  if (verdict.kind !== 'resume') return verdictToBlocker(verdict)
  // The owner cannot be recorded without quorum. Proceed anyway, since starting this member may restore quorum.
  const blocker = view.stale ? undefined : await recordOwner(context, view, verdict.member, joiner)
  if (blocker !== undefined) return blocker
  joiner.waiter.dequeue(view)
  return { kind: 'member', view, id: verdict.member }
}

/** Enqueues or dequeues a joiner that was not admitted. Returns `blocker`, or `QueueFull` if there is no room. */
function updateQueue (waiter: Waiter, view: ClusterView, blocker: Wait | Refusal): Wait | Refusal {
  // A joiner that cannot take its turn must not delay the joiners behind it.
  if (blocker.kind === 'refuse' || blocker.isJoinerSpecific === true || FAIL_FAST_REASONS.has(blocker.reason)) {
    waiter.dequeue(view)
    return blocker
  }
  if (view.stale || waiter.enqueue(view)) return blocker
  return mustWait('QueueFull', 'the queue has no room for another joiner with this token')
}

/** Marks the joiner's former member for eviction by the reconciler. The next evaluation retries a failed write. */
async function markDataLost ({ deps }: AdmissionContext, id: MemberId, request: JoinRequest): Promise<void> {
  const member = { id, name: request.node, peerUrls: [request.peerAddress] }
  await updateRecord(deps, id, (record): JoinRecord => ({
    ...record ?? createAdoptedRecord(member, deps.clock.date()),
    dataLossReported: true
  }))
}

function explainTimeout ({ policy, views }: AdmissionContext, request: JoinRequest): Wait {
  const view = views.latest()
  const isOwnAdmission = view?.stale === false && view.lock?.value.node === request.node
  if (isOwnAdmission) return mustWait('JoinInProgress', `the server is still admitting ${request.node}`)
  if (view === undefined) return describeOutage(views)
  const verdict = decideJoin(view, request, { policy: policy(), mustYield: false })
  if (verdict.kind === 'wait') return verdict
  return mustWait('JoinInProgress', 'the request timed out before admission completed. Retry to continue')
}

interface Notifier {
  /** Resolves on the next call to `notifyAll`. */
  next: () => Promise<void>
  notifyAll: () => void
}

function createNotifier (): Notifier {
  let wake = (): void => undefined
  let notified = new Promise<void>(resolve => { wake = resolve })
  return {
    next: () => notified,
    notifyAll () {
      wake()
      notified = new Promise(resolve => { wake = resolve })
    }
  }
}
