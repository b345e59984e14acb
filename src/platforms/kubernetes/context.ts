/** What the parts of a pod share. */
import type { FastifyBaseLogger } from 'fastify'
import type { NodeOptions } from '../../cluster/node/node.ts'
import type { NodeFlags } from '../../config/options.ts'
import type { Clock } from '../../lib/clock.ts'
import type { ReasonCode } from '../../lib/reasons.ts'
import { redact } from '../../lib/redact.ts'
import type { TransientCode } from '../../member/errors.ts'
import type { Platform } from '../../member/platform.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import type { NodeLocks } from '../process/suspension.ts'
import type { PodErrorCode } from './errors.ts'
import type { ReleaseObjects } from './objects.ts'
import { RECOVERY_HINT } from './pod.ts'
import type { Pod } from './pod.ts'
import type { Voter } from './rollout-rules.ts'

/** Kubernetes deletes an Event after an hour. */
const REPEAT_EVENT_MS = 5 * 60_000
const MAX_KEY_LENGTH = 60
/** A pod that cannot join stops the rollout that would raise the quota, and its old member blocks `defrag`. */
const ALARM_HINT = 'If the database is full, see "The database is full" in deploy/helm/docs/guide.md'

/** The pod's own reasons, the server's and the joiner's. A newer server may send others, which are reported too. */
type KnownReason = PodErrorCode | ReasonCode | TransientCode | 'NoLeader'

/** A healthy cluster has these waits too, so they are reported only once they have lasted. */
const ROUTINE_REASONS: ReadonlySet<string> = new Set<KnownReason>([
  'WaitingForPods', 'WaitingForFounder', 'WaitingForToken', 'ServerUnreachable', 'JoinerUnreachable', 'JoinInProgress',
  'Queued', 'Stabilizing', 'ReplacementDelayed', 'Restoring', 'Unauthorized', 'RolloutWaiting'
])
const ROUTINE_WAIT_MS = 20_000
/** The reasons for which a pod may wait forever if the cluster has lost its quorum. */
export const QUORUM_REASONS: ReadonlySet<string> = new Set<KnownReason>([
  'WaitingForToken', 'ServerUnreachable', 'NoQuorum', 'QuorumUnknown', 'NoLeader', 'EtcdUnreachable',
  'TokenStoreUnavailable'
])

/** What a pod needs from its container and from etcd. */
export interface PodDeps extends NodeLocks {
  readonly runNode: (options: NodeOptions) => Promise<void>
  /**
   * Returns the cluster of a verified server that has quorum, and would take this pod.
   * @throws LockkeeperError that says why there is none
   */
  readonly requestOffer: (context: PodContext) => Promise<string>
  /** False also means no response. */
  readonly hasQuorum: (member: ActiveMember) => Promise<boolean>
  /** Probes the voters. Returns undefined if this pod's member has no quorum, or does not respond. */
  readonly readVoters: (context: PodContext) => Promise<readonly Voter[] | undefined>
  /** Runs one pass over the Secrets and the membership. Returns false if it must be repeated soon. */
  readonly reconcile: (context: PodContext, isFirst: boolean) => Promise<boolean>
}

export interface PodContext {
  readonly pod: Pod
  readonly platform: Platform
  readonly flags: NodeFlags
  readonly memberDir: MemberDir
  readonly objects: ReleaseObjects
  readonly deps: PodDeps
  readonly logger: FastifyBaseLogger
  /** Logs why the pod waits, and creates an Event. */
  readonly report: (reason: string, message: string) => void
  readonly signal: AbortSignal
}

function addHint (reason: string, cause: string): string {
  if (reason === 'Alarm') return `${cause}. ${ALARM_HINT}`
  return QUORUM_REASONS.has(reason) ? `${cause}. ${RECOVERY_HINT}` : cause
}

interface Occurrence {
  readonly firstSeenAtMs: number
  lastSeenAtMs: number
  lastReportedAtMs?: number
}

/** Creates {@link PodContext.report}, which skips what it has reported within the last minutes. */
export function createReporter (
  objects: ReleaseObjects, logger: FastifyBaseLogger, clock: Clock
): PodContext['report'] {
  const occurrences = new Map<string, Occurrence>()
  return (reason, cause) => {
    const message = addHint(reason, cause)
    // Ignore countdowns, and everything after the cause, such as an excerpt of etcd's log.
    const key = `${reason} ${message.replace(/\d/g, '').slice(0, MAX_KEY_LENGTH)}`
    const nowMs = clock.now()
    const previous = occurrences.get(key)
    const isOngoing = previous !== undefined && nowMs - previous.lastSeenAtMs <= REPEAT_EVENT_MS
    const occurrence: Occurrence = isOngoing ? previous : { firstSeenAtMs: nowMs, lastSeenAtMs: nowMs }
    occurrence.lastSeenAtMs = nowMs
    occurrences.set(key, occurrence)

    const { firstSeenAtMs, lastReportedAtMs } = occurrence
    if (ROUTINE_REASONS.has(reason) && nowMs - firstSeenAtMs < ROUTINE_WAIT_MS) return
    if (lastReportedAtMs !== undefined && nowMs - lastReportedAtMs < REPEAT_EVENT_MS) return
    occurrence.lastReportedAtMs = nowMs
    logger.warn({ event: 'pod-waiting', reason }, message)
    // Best effort: the API may be what the pod is waiting for.
    objects.createWarning(reason, redact(message)).catch(() => undefined)
  }
}
