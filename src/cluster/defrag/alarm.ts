import { formatMember } from '../../admission/rules/quorum.ts'
import { revokeLease } from '../../admission/state/lease.ts'
import { hexId } from '../../lib/etcd.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { formatSize } from '../../lib/size.ts'
import { DefragError } from './guard.ts'
import type { HealthyCluster, Run } from './guard.ts'
import { QUICK_CALL } from './ports.ts'

/** Above this fraction of the quota, the alarm would soon return. etcd-operator uses the same limit. */
const MAX_QUOTA_USAGE = 0.9
/** A full member raises its alarm in the background, after it has applied a write. */
const ALARM_DELAY_MS = 1_000
const TEST_LEASE_TTL_MS = 5_000

/**
 * Clears the NOSPACE alarms if every accessible voter has room, then verifies that etcd accepts a write.
 * The alarm of an inaccessible voter is left for the run on its own host, which can see its size.
 * @throws DefragError `NoRoom`, `LearnerFull` or `AlarmActive` if etcd still rejects writes
 */
export async function clearNoSpaceAlarm (run: Run, { view, accessible, inaccessible }: HealthyCluster): Promise<void> {
  const { deps, defragmenter } = run
  const full: string[] = []
  for (const { member, database: { sizeBytes, quotaBytes } } of accessible) {
    if (quotaBytes === undefined || sizeBytes < quotaBytes * MAX_QUOTA_USAGE) continue
    full.push(`${formatMember(member)} uses ${formatSize(sizeBytes)} of ${formatSize(quotaBytes)}`)
  }
  if (full.length > 0) {
    throw new DefragError(`cannot clear the NOSPACE alarm: every member must be below ${MAX_QUOTA_USAGE * 100}% of ` +
      `its quota, but ${full.join(', ')}`, { code: 'NoRoom' })
  }

  for (const id of await listAlarms(run)) {
    // The second listing shows whether the call took effect, even if its response is lost.
    if (!inaccessible.some(({ member }) => member.id === id)) await defragmenter.clearNoSpaceAlarm(id, QUICK_CALL)
  }
  // Every member checks a lease grant against its own quota, including those that this host cannot access.
  const granted = await deps.store.leaseGrant(TEST_LEASE_TTL_MS, QUICK_CALL)
  if (granted.ok) await revokeLease(deps, granted.value)
  await deps.clock.sleep(ALARM_DELAY_MS)
  const alarms = await listAlarms(run)
  const learner = view.members.find(({ id, isLearner }) => isLearner && alarms.includes(id))
  if (learner !== undefined) {
    throw new DefragError(`the learner ${formatMember(learner)} is full and raises the NOSPACE alarm, but etcd ` +
      'cannot defragment a learner', { code: 'LearnerFull' })
  }
  const remaining = alarms.map(id => {
    const member = view.members.find(candidate => candidate.id === id)
    return member === undefined ? hexId(id) : formatMember(member)
  })
  if (remaining.length > 0) {
    throw new DefragError(`the NOSPACE alarm is still active for ${remaining.join(', ')}`, { code: 'AlarmActive' })
  }
  if (granted.ok) return
  throw new DefragError(`cannot verify that etcd accepts writes: ${granted.failure.message}`, { code: 'CallFailed' })
}

async function listAlarms ({ defragmenter }: Run): Promise<readonly MemberId[]> {
  const alarms = await defragmenter.listNoSpaceAlarms(QUICK_CALL)
  if (alarms.ok) return alarms.value
  throw new DefragError(`cannot list etcd's alarms: ${alarms.failure.message}`, { code: 'CallFailed' })
}
