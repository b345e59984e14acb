/** Reports the progress of dead-member cleanup. */
import { explainCleanup } from '../admission/rules/cleanup.ts'
import type { Policy } from '../admission/rules/policy.ts'
import { deadVoters } from '../admission/rules/quorum.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import type { CleanupStatus } from '../api/schemas.ts'
import { formatDuration } from '../lib/duration.ts'
import { hexId } from '../lib/etcd.ts'
import { secondsLeft } from './replacements.ts'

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
