/** Guards each step of a defragmentation with the join lock and a health check of all voters. */
import { failureToWait } from '../../admission/failures.ts'
import { proveBeforeStop } from '../../admission/proof.ts'
import { describeOutage } from '../../admission/responses.ts'
import { formatMember, voters } from '../../admission/rules/quorum.ts'
import { mustWait } from '../../admission/rules/types.ts'
import type { ClusterView, LockValue, ObservedMember, Wait } from '../../admission/rules/types.ts'
import { tryAcquireLock } from '../../admission/state/join-lock.ts'
import type { JoinLock } from '../../admission/state/join-lock.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import type { EtcdFailure, FailureKind, MemberId } from '../../lib/etcd.ts'
import { skipRepeats } from '../../lib/progress.ts'
import { QUICK_CALL } from './ports.ts'
import type { Database, DefragContext, DefragOptions } from './ports.ts'
import { findCompetingOperation, findDegradation } from './rules.ts'

export const RETRY_INTERVAL_MS = 500
/** Outlasts an election, or a lost probe on a busy host. */
const DEGRADED_GRACE_MS = 5_000
/**
 * A member that is being defragmented may block every keep-alive, so the lease must outlast a whole step without one.
 * Just before a keep-alive is due, the lease is still valid for 0.47 × TTL (see lease.ts).
 */
const LOCK_TTL_PER_TIMEOUT = 2.5
/** These failures mean that this host has no access to a member's client port, not that the member is unhealthy. */
const NO_ACCESS: readonly FailureKind[] = ['never-sent', 'invalid', 'auth']

/** Ends a run early. Its `code` is a wait reason, or a code that docs/reference.md lists for the command. */
export class DefragError extends LockkeeperError {
  override readonly name = 'DefragError'
}

/** The state that the steps of one run share. */
export interface Run extends DefragContext, DefragOptions {
  /** Undefined until the first step, in a dry run, and while a NOSPACE alarm prevents taking the lock. */
  lock?: JoinLock | undefined
  /** The voters that this host could access at the first step. They must stay accessible. */
  accessible?: ReadonlySet<MemberId>
}

interface Accessible {
  readonly kind: 'accessible'
  readonly member: ObservedMember
  readonly database: Database
}

interface Inaccessible {
  readonly kind: 'inaccessible'
  readonly member: ObservedMember
  readonly failure: EtcdFailure
}

/** A cluster whose voters are all healthy. Each voter is in one of the two lists. */
export interface HealthyCluster {
  readonly kind: 'healthy'
  readonly view: ClusterView
  readonly accessible: readonly Accessible[]
  readonly inaccessible: readonly Inaccessible[]
}

/** Returns the TTL of the join lock, which is how long it blocks joins if the process is killed. */
export function lockTtlMs ({ timeoutMs }: DefragOptions): number {
  return timeoutMs * LOCK_TTL_PER_TIMEOUT
}

/**
 * Waits until the run holds the join lock (unless etcd is too full to store it) and all voters are healthy.
 * @throws DefragError if the cluster stays degraded, the lock stays taken or is lost, or the run is interrupted
 */
export async function awaitHealthyCluster (run: Run): Promise<HealthyCluster> {
  const { clock } = run.deps
  const deadlineMs = clock.now() + run.timeoutMs
  let degradedSinceMs: number | undefined
  const reportWait = skipRepeats(run.onProgress)
  for (;;) {
    const result = await lockAndSurvey(run)
    if (run.signal.aborted) throw new DefragError('interrupted', { code: 'Interrupted' })
    if (result.kind === 'healthy') return result
    const isBusy = ['JoinInProgress', 'Defragmenting', 'MaintenanceInProgress'].includes(result.reason)
    degradedSinceMs = isBusy ? undefined : degradedSinceMs ?? clock.now()
    const limitMs = degradedSinceMs === undefined ? deadlineMs : degradedSinceMs + DEGRADED_GRACE_MS
    if (clock.now() >= limitMs) throw new DefragError(result.detail, { code: result.reason })
    reportWait(`waiting: ${result.detail}`)
    await clock.sleep(RETRY_INTERVAL_MS, run.signal)
  }
}

async function lockAndSurvey (run: Run): Promise<HealthyCluster | Wait> {
  const view = await run.views.refresh()
  if (view === undefined) return describeOutage(run.views)
  const { lock } = run
  if (lock !== undefined && (!lock.isActive() || (!view.stale && view.lock?.createRevision !== lock.revision))) {
    throw new DefragError('the join lock was lost', { code: 'LockLost' })
  }
  // Another defragmentation makes the cluster look degraded, so report it first.
  const blocker = (lock === undefined ? findCompetingOperation(view) : undefined) ?? findDegradation(view)
  if (blocker !== undefined) return blocker
  if (lock !== undefined) return surveyAndProve(run, view, lock)
  // A run without the lock tries again at every step, because an operator may have cleared the alarm meanwhile.
  if (run.dryRun || view.alarms.includes('NOSPACE')) return surveyVoters(run, view)

  const since = run.deps.clock.date()
  const value: LockValue = { operation: 'defrag', node: run.host, peerAddress: '', replica: 'command line', since }
  const acquired = await tryAcquireLock(run.deps, value, lockTtlMs(run))
  // This write may be the one that raises the alarm. The next view then shows it.
  if (!acquired.ok) return failureToWait(acquired.failure)
  run.lock = acquired.value
  if (run.lock === undefined) return mustWait('JoinInProgress', 'another client acquired the join lock first')
  // Only a view that is read under the lock rules out a membership change since the checks above.
  return lockAndSurvey(run)
}

async function surveyAndProve (run: Run, view: ClusterView, lock: JoinLock): Promise<HealthyCluster | Wait> {
  const survey = await surveyVoters(run, view)
  if (survey.kind === 'wait') return survey
  // The proof comes last, because it expires. The survey can wait for seconds at a client port that drops packets.
  const proof = await proveBeforeStop(run.deps, { view, lock })
  if (!proof.ok) return failureToWait(proof.failure)
  return findDegradation(proof.value) ?? survey
}

async function surveyVoters (run: Run, view: ClusterView): Promise<HealthyCluster | Wait> {
  const results = await Promise.all(voters(view).map(async (member): Promise<Accessible | Inaccessible | Wait> => {
    const result = await run.defragmenter.inspect(member, QUICK_CALL)
    if (result.ok) return { kind: 'accessible', member, database: result.value }
    const { failure } = result
    const hasNoAccess = NO_ACCESS.includes(failure.kind) && run.accessible?.has(member.id) !== true
    if (hasNoAccess) return { kind: 'inaccessible', member, failure }
    return mustWait('MemberDown', `${formatMember(member)} is busy or has not caught up: ${failure.message}`)
  }))
  return results.find(result => result.kind === 'wait') ?? {
    kind: 'healthy',
    view,
    accessible: results.filter(result => result.kind === 'accessible'),
    inaccessible: results.filter(result => result.kind === 'inaccessible')
  }
}
