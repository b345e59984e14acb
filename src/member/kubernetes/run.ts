/**
 * The main process of a pod. It retries every failure itself: a container that exits is restarted after up to five
 * minutes, and meanwhile allows no `kubectl exec`, with which an operator would diagnose or restore it.
 */
import { systemClock } from '../../lib/clock.ts'
import { isLocked, tryLock } from '../../lib/directory-lock.ts'
import { errorCode, errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { backoffMs, repeatEvery } from '../../lib/poll.ts'
import type { JoinToken } from '../../tokens/join-token.ts'
import { toJoinToken } from '../../tokens/servers.ts'
import { runNode } from '../backend/node.ts'
import { hasWal } from '../etcd/data-dir.ts'
import type { JoinEvent } from '../join/events.ts'
import { PEER_PORT } from '../join/urls.ts'
import { findEtcdDataDir } from '../state/directory.ts'
import { serverMemberDir } from '../state/discovery.ts'
import { createReporter } from './context.ts'
import type { PodContext } from './context.ts'
import { ReleaseObjects } from './objects.ts'
import { listClientFlags, PasswordPort } from './passwords.ts'
import { listPodNames, podUrl } from './pod.ts'
import { leaveIfSurplus, reconcile } from './reconcile.ts'
import { HOLD_LOCK, POD_LOCK } from './restore.ts'
import { prepareVolume } from './volume.ts'

const HOLD_POLL_MS = 500
const MAX_RETRY_MS = 4_000
const [RECONCILE_INTERVAL_MS, RECONCILE_RETRY_MS] = [10_000, 2_000]
/** The pod is ready as soon as etcd is, so the password port must follow quickly. */
const PASSWORD_RETRY_MS = 500
/**
 * A restore can take the claim while a member starts or has no quorum. Once the member has served for this long, a
 * claim that names another cluster is not reason enough to stop it.
 */
const CLAIM_CHECK_MS = 60_000

/** Runs the pod's node until `signal` aborts. */
export async function runPod (options: Pick<PodContext, 'pod' | 'flags' | 'logger' | 'signal'>): Promise<void> {
  const { pod, logger, signal } = options
  const etcdFlags = [...listClientFlags(pod), ...options.flags.etcdFlags]
  const flags = { ...options.flags, name: pod.name, peerUrl: podUrl(pod, PEER_PORT), etcdFlags }
  const objects = new ReleaseObjects(pod)
  const report = createReporter(objects, logger)
  const context = { ...options, flags, objects, report, dataDir: serverMemberDir(flags.dataDir) }
  for (let failures = 0; !signal.aborted;) {
    try {
      await runAttempt(context)
      failures = 0
    } catch (error) {
      reportError(context, error)
      await systemClock.sleep(backoffMs(++failures, MAX_RETRY_MS), signal)
    }
  }
}

function reportError ({ report, signal }: PodContext, error: unknown): void {
  if (!signal.aborted) report(errorCode(error), errorMessage(error))
}

/** Runs the node until it fails, a restore needs the volume, or the pod is stopped. */
async function runAttempt (podContext: PodContext): Promise<void> {
  const { logger, signal: podSignal } = podContext
  // A restore first takes its own lock, and then waits for this one. So one of the two always sees the other.
  const unlock = await tryLock(POD_LOCK)
  const stop = new AbortController()
  const context = { ...podContext, signal: stop.signal }
  const onPodStop = (): void => {
    void leaveIfSurplus(context)
      .catch((error: unknown) => { logger.warn({ event: 'leave-failed' }, errorMessage(error)) })
      .finally(() => { stop.abort() })
  }
  podSignal.addEventListener('abort', onPodStop)
  try {
    if (unlock === undefined || await isLocked(HOLD_LOCK)) {
      throw new LockkeeperError('`lockkeeper restore` has stopped the member', { code: 'Restoring' })
    }
    if (podSignal.aborted) return
    void repeatEvery(HOLD_POLL_MS, stop.signal, async () => { if (await isLocked(HOLD_LOCK)) stop.abort() })
    const start = await prepareVolume(context)
    if (start !== 'retry') await runMember(context, start.moveAside, stop)
  } catch (error) {
    if (!stop.signal.aborted) throw error
  } finally {
    podSignal.removeEventListener('abort', onPodStop)
    stop.abort()
    unlock?.()
  }
}

async function runMember (context: PodContext, moveAside: string | undefined, stop: AbortController): Promise<void> {
  const { flags, dataDir, logger, report, signal } = context
  const done = new AbortController()
  let upkeep: Promise<void> | undefined
  const isRestart = moveAside === undefined && hasWal(findEtcdDataDir(dataDir))
  // The joiner would also read the token for a restart, which must not wait for Kubernetes.
  const token = async (): Promise<JoinToken> => {
    if (isRestart && upkeep === undefined) throw new LockkeeperError('a restart needs no token')
    return readToken(context)
  }
  const onEvent = (event: JoinEvent): void => {
    if (event.kind === 'warning' || event.kind === 'retrying') report(event.code, event.message)
    if (event.kind === 'waiting') report(event.reason, event.detail)
    if (event.kind === 'voter' || (event.kind === 'started' && isRestart)) {
      upkeep ??= maintain({ ...context, signal: AbortSignal.any([signal, done.signal]) }, stop)
    }
  }
  try {
    await runNode({ flags, logger, signal, moveAside, onEvent, token })
  } finally {
    done.abort()
    await upkeep
  }
}

/** Reconciles until the context's signal aborts. Neither task depends on the other. */
async function maintain (context: PodContext, stop: AbortController): Promise<void> {
  const { pod: { passwordFile }, dataDir, signal } = context
  let lastOutageMs = performance.now()
  const onNoQuorum = (): void => { lastOutageMs = performance.now() }
  const passwordPort = passwordFile === undefined ? undefined : new PasswordPort(dataDir, passwordFile)
  async function repeat (retryMs: number, task: (isFirst: boolean) => Promise<boolean>): Promise<void> {
    for (let hasSucceeded = false; !signal.aborted;) {
      const isDone: boolean = await task(!hasSucceeded).catch((error: unknown) => {
        reportError(context, error)
        if (errorCode(error) === 'ClusterIdMismatch' && performance.now() - lastOutageMs < CLAIM_CHECK_MS) stop.abort()
        return false
      })
      hasSucceeded ||= isDone
      await systemClock.sleep(isDone ? RECONCILE_INTERVAL_MS : retryMs, signal)
    }
  }
  await Promise.all([
    repeat(RECONCILE_RETRY_MS, async isFirst => reconcile(context, isFirst, onNoQuorum)),
    passwordPort && repeat(PASSWORD_RETRY_MS, async () => passwordPort.reconcile())
  ])
  passwordPort?.close()
}

/** Reads the token that the members publish. It lists every other pod as a server. */
async function readToken ({ pod, flags, objects }: PodContext): Promise<JoinToken> {
  const { token, 'ca.crt': ca } = (await objects.readSecret('join')).value
  if (token === undefined || ca === undefined) {
    throw new LockkeeperError('no member has published a join token yet', { code: 'WaitingForToken' })
  }
  const others = listPodNames(pod, (await objects.countPods()).replicas).filter(name => name !== pod.name)
  const urls = (others.length > 0 ? others : [pod.name]).map(name => podUrl(pod, flags.listen.port, name))
  return toJoinToken(urls, ca, token)
}
