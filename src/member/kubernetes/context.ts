/** What the parts of a pod share. */
import type { FastifyBaseLogger } from 'fastify'
import type { RunFlags } from '../../config/options.ts'
import { redact } from '../../lib/redact.ts'
import type { ReleaseObjects } from './objects.ts'
import { RECOVERY_HINT } from './pod.ts'
import type { Pod } from './pod.ts'

/** Kubernetes deletes an Event after an hour. */
const REPEAT_EVENT_MS = 5 * 60_000
const MAX_KEY_LENGTH = 60
/** A healthy cluster has these waits too, so they are reported only once they have lasted. */
const ROUTINE_REASONS = [
  'WaitingForPods', 'WaitingForFounder', 'WaitingForToken', 'ServerUnreachable', 'JoinerUnreachable', 'JoinInProgress',
  'Queued', 'Stabilizing', 'ReplacementDelayed', 'Restoring', 'Unauthorized'
]
const ROUTINE_WAIT_MS = 20_000
/** The reasons for which a pod may wait forever if the cluster has lost its quorum. */
const QUORUM_REASONS = [
  'WaitingForToken', 'ServerUnreachable', 'NoQuorum', 'NoLeader', 'EtcdUnreachable', 'TokenStoreUnavailable'
]

export interface PodContext {
  readonly pod: Pod
  readonly flags: RunFlags
  /** The member directory. */
  readonly dataDir: string
  readonly objects: ReleaseObjects
  readonly logger: FastifyBaseLogger
  /** Logs why the pod waits, and creates an Event. */
  readonly report: (reason: string, message: string) => void
  readonly signal: AbortSignal
}

/** Creates {@link PodContext.report}, which skips what it has reported within the last minutes. */
export function createReporter (objects: ReleaseObjects, logger: FastifyBaseLogger): PodContext['report'] {
  const dueAtMs = new Map<string, number>()
  return (reason, cause) => {
    const message = QUORUM_REASONS.includes(reason) ? `${cause}. ${RECOVERY_HINT}` : cause
    // Ignore countdowns, and everything after the cause, such as an excerpt of etcd's log.
    const key = `${reason} ${message.replace(/\d/g, '').slice(0, MAX_KEY_LENGTH)}`
    const nowMs = performance.now()
    const isNew = nowMs - (dueAtMs.get(key) ?? -Infinity) > REPEAT_EVENT_MS
    if (isNew) dueAtMs.set(key, ROUTINE_REASONS.includes(reason) ? nowMs + ROUTINE_WAIT_MS : nowMs)
    if (nowMs < (dueAtMs.get(key) ?? 0)) return
    dueAtMs.set(key, nowMs + REPEAT_EVENT_MS)
    logger.warn({ event: 'pod-waiting', reason }, message)
    // Best effort: the API may be what the pod is waiting for.
    objects.createWarning(reason, redact(message)).catch(() => undefined)
  }
}
