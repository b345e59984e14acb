/** Chooses the next step for a database that is full, or almost. The alerts in alerts.yml apply the same rule. */
import { hexId } from '../../lib/etcd.ts'
import { displayName, isInMaintenance, missingVoters } from './quorum.ts'
import type { ClusterView, MemberStatus, ObservedMember } from './types.ts'

/** It is below the fraction at which `defrag` clears the alarm, so that advice to defragment has a margin. */
const QUOTA_USAGE_THRESHOLD = 0.8

/** Reports whether a database of this size would be almost full. False if the size or the quota is unknown. */
export function isAlmostFull (sizeBytes: number | undefined, { quotaBytes = Infinity }: MemberStatus): boolean {
  return sizeBytes !== undefined && sizeBytes >= quotaBytes * QUOTA_USAGE_THRESHOLD
}

/**
 * Returns the next step for the whole cluster, as a sentence without its period. The fullest member decides, because
 * its alarm stops all writes. If no size is known, `defrag` is the step that loses nothing, and it reports the sizes.
 */
export function adviseOnFullDatabase (view: ClusterView): string {
  const staysFull = view.members.some(({ status }) => status && isAlmostFull(status.dbSizeInUseBytes, status))
  const step = staysFull
    ? 'delete any keys that you do not need, and run `lockkeeper defrag --compact`, which discards the history'
    : 'run `lockkeeper defrag`'
  const prerequisites = new Set(missingVoters(view).flatMap(voter => listStepsToReturn(view, voter)))
  return prerequisites.size === 0
    ? `To make room, ${step}`
    : `Defragmenting needs every voter, so first ${[...prerequisites].join(', and ')}. Then ${step}`
}

/** A voter in its turn counts as missing even while it runs. */
function listStepsToReturn (view: ClusterView, voter: ObservedMember): string[] {
  const start = 'start or remove each that is missing'
  if (!isInMaintenance(view, voter)) return [start]
  if (view.maintenance?.isRestart === true) return [`wait for the restart of ${displayName(view, voter)}`]
  return [...voter.ready ? [] : [start], `run \`lockkeeper maintenance end ${hexId(voter.id)}\``]
}
