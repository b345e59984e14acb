/** Decides when a member may be defragmented, without side effects. */
import { checkChangeInProgress, checkJoinLock } from '../../admission/rules/changes.ts'
import {
  areDisconnected, describeMaintenance, explainStaleView, formatMember, missingVoters, missingVotersSuffix,
  pendingMembers, voters
} from '../../admission/rules/quorum.ts'
import { mustWait } from '../../admission/rules/types.ts'
import type { ClusterView, Wait } from '../../admission/rules/types.ts'

/**
 * Returns the join, removal, restart or defragmentation that must finish before the caller may take the join lock.
 *
 * A learner does not count during a NOSPACE alarm. It cannot be promoted until the alarm is cleared, and its reconciler
 * holds the lock all that time, so waiting for it would deadlock.
 */
export function findCompetingOperation (view: ClusterView): Wait | undefined {
  const restart = view.maintenance?.isRestart === true ? describeMaintenance(view) : undefined
  if (restart !== undefined) return mustWait('MaintenanceInProgress', restart)
  const [pending] = pendingMembers(view)
  if (pending === undefined || view.lock?.value.operation !== undefined) return checkJoinLock(view)
  // A voter that has not started is reported as missing.
  if (!pending.isLearner) return checkJoinLock(view)
  return view.alarms.includes('NOSPACE') ? undefined : checkChangeInProgress(view)
}

/**
 * Returns the reason that no voter can safely be taken offline, or undefined if all voters are healthy. That is more
 * than `checkMayStop` requires, because a defragmentation can always wait.
 */
export function findDegradation (view: ClusterView): Wait | undefined {
  if (view.alarms.includes('CORRUPT')) return mustWait('Alarm', 'etcd has an active CORRUPT alarm')
  if (view.stale) return explainStaleView(view)
  if (missingVoters(view).length > 0) {
    return mustWait('MemberDown', `the cluster is degraded${missingVotersSuffix(view)}`)
  }
  for (const voter of voters(view)) {
    const peer = voters(view).find(candidate => areDisconnected(voter, candidate))
    if (peer === undefined) continue
    return mustWait('MemberDown', `${formatMember(voter)} and ${formatMember(peer)} are not connected to each other`)
  }
  return undefined
}
