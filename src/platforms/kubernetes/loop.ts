/**
 * The main loop of a pod. It retries every failure itself: a container that exits is restarted after up to five
 * minutes, and meanwhile allows no `kubectl exec`, with which an operator would diagnose or restore it.
 */
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { errorCode, errorMessage, hasErrorCode } from '../../lib/errors.ts'
import { backoffMs, repeatEvery } from '../../lib/poll.ts'
import { UrgentStop } from '../../member/errors.ts'
import type { JoinEvent } from '../../member/events.ts'
import { tryUseNode } from '../process/suspension.ts'
import { QUORUM_REASONS } from './context.ts'
import type { PodContext } from './context.ts'
import { PodError } from './errors.ts'
import { enforceClaim } from './notices.ts'
import { readPublishedToken } from './offer.ts'
import { explainUnwritableVolume } from './other-data.ts'
import { checkExposure, createPasswordTask } from './passwords.ts'
import { prepareStop, replaceBlockingPods } from './rollout.ts'
import { prepareStart } from './start.ts'
import type { PodAction } from './start.ts'

const MAX_RETRY_MS = 4_000
/** Bounds how long a superseded member keeps serving, if the restore cannot reach it. */
const CLAIM_INTERVAL_MS = 3_000
const RECONCILE_INTERVAL_MS = 10_000
const RECONCILE_RETRY_MS = 2_000
/** The pod is ready as soon as etcd is, so authentication must follow quickly. */
const PASSWORD_RETRY_MS = 500
const ROLLOUT_INTERVAL_MS = 10_000
/**
 * Kubernetes takes a pod out of its Services while it sends SIGTERM, not before, and kube-proxy syncs once a second.
 * A client that etcd disconnects earlier may be routed back to this pod, and be refused.
 */
export const SERVICE_DRAIN_MS = 2_000
/** After this many attempts in a row have failed, which takes 15 s or more, a pod that has never served is stuck. */
const STUCK_AFTER_FAILURES = 6

/** Runs the pod's node until the context's signal aborts. */
export async function runPodLoop (context: PodContext): Promise<void> {
  const { deps: { clock }, signal } = context
  let failures = 0
  let successes = 0
  while (!signal.aborted) {
    const outcome = await runAttempt(context, () => { successes++ })
      .catch((error: unknown) => ({ kind: 'wait', error } as const))
    if (outcome.kind === 'decide-again') {
      failures = 0
      continue
    }
    failures++
    reportError(context, outcome.error)
    const isStuck = successes === 0 && failures >= STUCK_AFTER_FAILURES && errorCode(outcome.error) !== 'Restoring'
    if (isStuck) await unblockRollout(context, { isStuck })
    await clock.sleep(backoffMs(failures, MAX_RETRY_MS), signal)
  }
}

async function unblockRollout (context: PodContext, facts: { readonly isStuck: boolean }): Promise<void> {
  await replaceBlockingPods(context, facts).catch((error: unknown) => reportError(context, error))
}

function reportError ({ report, signal }: PodContext, error: unknown): void {
  if (!signal.aborted) report(errorCode(error), errorMessage(error))
}

type AttemptOutcome = Extract<PodAction, { kind: 'wait' | 'decide-again' }>

/**
 * Takes one step, or runs the node until it fails, a restore needs the volume, or the pod is stopped.
 * @param onVoter called once the member serves
 */
async function runAttempt (podContext: PodContext, onVoter: () => void): Promise<AttemptOutcome> {
  const { pod, memberDir, deps, logger, signal: podSignal } = podContext
  const stop = new AbortController()
  const release = await tryUseNode(deps, () => { stop.abort(new UrgentStop()) })
  if (release === undefined) {
    const error = new PodError('Restoring', '`lockkeeper restore` has stopped the member')
    return { kind: 'wait', error }
  }
  const context = { ...podContext, signal: stop.signal }
  let runsMember = false
  let hasServed = false
  const onPodStop = (): void => {
    const drained = hasServed ? deps.clock.sleep(SERVICE_DRAIN_MS, stop.signal) : undefined
    void prepareStop(context, { runsMember })
      .catch((error: unknown) => { logger.warn({ event: 'stop-unprepared' }, errorMessage(error)) })
      .then(async () => drained)
      .finally(() => { stop.abort() })
  }
  podSignal.addEventListener('abort', onPodStop)
  try {
    if (podSignal.aborted) return { kind: 'decide-again' }
    await checkExposure(pod, memberDir)
    const action = await prepareStart(context)
    if (action.kind === 'wait' || action.kind === 'decide-again') return action
    runsMember = true
    await runMember(context, action, () => {
      hasServed = true
      onVoter()
    })
  } catch (error) {
    if (!stop.signal.aborted) throw await explainFailure(context, error)
  } finally {
    podSignal.removeEventListener('abort', onPodStop)
    stop.abort()
    release()
  }
  return { kind: 'decide-again' }
}

async function explainFailure ({ pod, memberDir }: PodContext, cause: unknown): Promise<unknown> {
  const denial = hasErrorCode(cause, 'EACCES', 'ENOENT') ? await explainUnwritableVolume(pod, memberDir) : undefined
  return denial ? new PodError('VolumeNotWritable', denial.message, { cause, hint: denial.remediation }) : cause
}

async function runMember (
  context: PodContext, action: Exclude<PodAction, AttemptOutcome>, onVoter: () => void
): Promise<void> {
  const { platform, flags, deps, logger, report, signal } = context
  const isRestart = action.kind === 'start'
  const moveAside = isRestart ? undefined : action.moveAside
  const done = new AbortController()
  const running = { ...context, signal: AbortSignal.any([signal, done.signal]) }
  let claimWatch: Promise<void> | undefined
  let upkeep: Promise<void> | undefined
  // A restart must not wait for Kubernetes. If the member turns out to need a token, the next attempt joins.
  const token = async (): Promise<JoinToken> => {
    if (isRestart) throw new PodError('WaitingForToken', 'this member has to join again')
    return readPublishedToken(context)
  }
  const onEvent = (event: JoinEvent): void => {
    if (event.kind === 'warning' || event.kind === 'retrying') report(event.code, event.message)
    if (event.kind === 'waiting') report(event.reason, event.detail)
    if (event.kind === 'voter') onVoter()
    if (event.kind === 'started') claimWatch ??= watchClaim(running)
    if (event.kind === 'voter' || (event.kind === 'started' && isRestart)) upkeep ??= maintain(running)
  }
  try {
    // Without quorum the offer has lapsed. The pod must decide again, to tell a restore that it has no member.
    await deps.runNode({ platform, flags, logger, signal, moveAside, onEvent, token, giveUpOn: QUORUM_REASONS })
  } finally {
    done.abort()
    await Promise.all([claimWatch, upkeep])
  }
}

async function watchClaim (context: PodContext): Promise<void> {
  const enforce = async (): Promise<void> =>
    enforceClaim(context).catch((error: unknown) => reportError(context, error))
  await repeatEvery(CLAIM_INTERVAL_MS, context.signal, enforce, context.deps.clock)
}

/** Reconciles until the context's signal aborts. No task depends on another. */
async function maintain (context: PodContext): Promise<void> {
  const { pod, deps, signal } = context
  async function repeat (retryMs: number, task: (isFirst: boolean) => Promise<boolean>): Promise<void> {
    let hasSucceeded = false
    while (!signal.aborted) {
      const isDone: boolean = await task(!hasSucceeded).catch((error: unknown) => {
        reportError(context, error)
        return false
      })
      hasSucceeded ||= isDone
      await deps.clock.sleep(isDone ? RECONCILE_INTERVAL_MS : retryMs, signal)
    }
  }
  await Promise.all([
    repeat(RECONCILE_RETRY_MS, async isFirst => deps.reconcile(context, isFirst)),
    repeatEvery(ROLLOUT_INTERVAL_MS, signal, async () => unblockRollout(context, { isStuck: false }), deps.clock),
    pod.passwordFile === undefined ? undefined : repeat(PASSWORD_RETRY_MS, createPasswordTask(context))
  ])
}
