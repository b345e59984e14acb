/** Decides whether another change is in progress. Joins, removals, turns and defragmentations go one at a time. */
import { hexId } from '../../lib/etcd.ts'
import { displayName, formatMember, pendingMembers } from './quorum.ts'
import { mustWait } from './types.ts'
import type { ClusterView, ObservedMember, Wait } from './types.ts'

/**
 * Returns a wait if a member is pending, or if another holder has the join lock.
 * @param ownLockRevision the create revision of the join lock, if the caller holds it
 * @param explain says why a learner is still pending
 */
export function checkChangeInProgress (
  view: ClusterView, ownLockRevision?: bigint, explain?: (learner: ObservedMember) => string | undefined
): Wait | undefined {
  const [pending] = pendingMembers(view)
  if (pending === undefined) return checkJoinLock(view, ownLockRevision)
  if (!pending.isLearner) {
    return mustWait('JoinInProgress', `${formatMember(pending)} was added as a voter but has not started. ` +
      `Start it, or run \`lockkeeper member remove ${hexId(pending.id)}\``)
  }
  const status = explain?.(pending)
  const detail = `controllers join one at a time, and ${displayName(view, pending)} is joining`
  return mustWait('JoinInProgress', status === undefined ? detail : `${detail} (${status})`)
}

/** Returns a wait that names the holder of the join lock, unless the lock is free or is the caller's. */
export function checkJoinLock ({ lock }: ClusterView, ownLockRevision?: bigint): Wait | undefined {
  if (lock === undefined || lock.createRevision === ownLockRevision) return undefined
  const { node, operation } = lock.value
  if (operation === 'defrag') return mustWait('Defragmenting', `\`lockkeeper defrag\` on ${node} holds the join lock`)
  if (operation === 'maintenance') return mustWait('JoinInProgress', `${node} holds the join lock to take its turn`)
  return mustWait('JoinInProgress', `controllers join one at a time, and ${node} is joining or leaving`)
}
