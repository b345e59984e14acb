/** Reports the servers' countdowns for a dead voter: until cleanup removes it, or until a joiner can replace it. */
import { explainCleanup } from '../../admission/rules/cleanup.ts'
import type { Policy } from '../../admission/rules/policy.ts'
import { deadVoters } from '../../admission/rules/quorum.ts'
import type { ClusterView, WaitingReplacement } from '../../admission/rules/types.ts'
import { formatDuration } from '../../lib/duration.ts'
import { hexId } from '../../lib/etcd.ts'
import type { CleanupStatus, ReplacementStatus } from '../schemas/schemas.ts'

/**
 * Returns the state of each dead voter, or nothing if cleanup is disabled. Countdowns come from the servers, because a
 * command has only just started observing the cluster.
 * @param nowMs the wall-clock time
 */
export function reportCleanups (view: ClusterView, policy: Policy, nowMs = Date.now()): CleanupStatus[] {
  return deadVoters(view).flatMap(voter => {
    const [earliest] = view.cleanups.filter(({ memberId }) => memberId === voter.id)
      .sort((a, b) => secondsLeft(a, nowMs) - secondsLeft(b, nowMs))
    if (earliest === undefined && policy.deadMemberTimeoutMs === 0) return []
    return {
      node: voter.name,
      memberId: hexId(voter.id),
      remainingSeconds: earliest === undefined ? null : secondsLeft(earliest, nowMs),
      needsSuccessor: earliest?.needsSuccessor === true && !view.successors.includes(voter.id),
      blocker: explainCleanup(view, voter) ?? null
    }
  })
}

/** Describes in one sentence when a dead voter will be removed, or why it will not be. */
export function formatCleanup ({ remainingSeconds, needsSuccessor, blocker }: CleanupStatus): string {
  if (blocker !== null || remainingSeconds === null) return `Dead-member cleanup is blocked: ${blocker}.`
  const delay = remainingSeconds === 0 ? '' : ` in ${formatDuration(remainingSeconds * 1_000)}`
  if (!needsSuccessor) return `Dead-member cleanup removes it${delay || ' now'}.`
  return `Dead-member cleanup removes it${delay}${delay && ', but'} only once a joiner is waiting to take its place ` +
    '(--min-voters).'
}

/**
 * Returns the earliest replacement of each voter that is still down.
 * @param nowMs the wall-clock time
 */
export function reportReplacements ({ members, replacements }: ClusterView, nowMs = Date.now()): ReplacementStatus[] {
  return members.filter(({ alive }) => !alive).flatMap(({ id, name }) => {
    const entries = replacements.filter(({ memberId }) => memberId === id).map(entry => ({
      node: name, memberId: hexId(id), verified: entry.isVerified, remainingSeconds: secondsLeft(entry, nowMs)
    }))
    return entries.sort((a, b) => a.remainingSeconds - b.remainingSeconds).slice(0, 1)
  })
}

/** Formats when a replacement can proceed, such as "in 4m10s". */
export function formatReplacementTime ({ remainingSeconds }: ReplacementStatus): string {
  return remainingSeconds === 0 ? 'at its next attempt' : `in ${formatDuration(remainingSeconds * 1_000)}`
}

/** Returns the time left on a countdown that a server published. `nowMs` is the wall-clock time. */
export function secondsLeft (entry: Pick<WaitingReplacement, 'remainingMs' | 'recordedAt'>, nowMs: number): number {
  // The timestamp may come from another host's clock.
  const ageMs = Math.max(0, nowMs - Date.parse(entry.recordedAt)) || 0
  return Math.max(0, Math.ceil((entry.remainingMs - ageMs) / 1_000))
}
