/** The supervise phase: monitors a running etcd through promotion until it exits. */
import { fetchUnverifiedMembers } from '../../../etcd/probe/http-client.ts'
import { PROBE_TIMEOUT_MS } from '../../../lib/timeouts.ts'
import { UrgentStop } from '../../errors.ts'
import { handOverLeadership } from '../../etcd/handover.ts'
import type { EtcdExit } from '../../etcd/spawn.ts'
import { leaveCluster } from '../../leave/leave.ts'
import { moveEtcdDataAside } from '../../state/directory.ts'
import { isActive, isEstablished, updateMembership, withoutMembership } from '../../state/member-file.ts'
import type { AdmittedMember } from '../../state/member-file.ts'
import { hasWal } from '../../storage/data-dir.ts'
import { syncMember, syncPeriodically } from '../../sync/sync.ts'
import type { JoinContext } from '../context.ts'
import { Commitment, rollBackMembership } from '../rollback.ts'
import type { PreparedMember, RunningEtcd } from '../runners/runner.ts'
import { awaitPromotion } from './await-promotion.ts'

/** Must exceed the 5 seconds after a membership change during which etcd rejects removals. */
const LEAVE_TIMEOUT_MS = 8_000
/**
 * Only for an etcd that hangs; this is systemd's default too. A platform with a shorter grace period kills etcd itself.
 * A healthy etcd needs up to 7 s for each listener that has open watches.
 */
const PLANNED_STOP_GRACE_MS = 90_000

/**
 * Awaits the member's promotion and then etcd's exit, syncing the member in the meantime. If the join is aborted,
 * stops etcd, after first rolling back a new member that has not been reported as a voter.
 * @throws JoinError if etcd was stopped because it is in the wrong cluster
 * @throws the signal's reason if the join was aborted before that report
 */
export async function superviseEtcd (
  context: JoinContext, prepared: PreparedMember, etcd: RunningEtcd
): Promise<EtcdExit> {
  const { memberDir, signal } = context
  const { member } = prepared
  const commitment = new Commitment({ isCommitted: isEstablished(memberDir, member) })
  let hasServed = false

  const onAbort = (): void => {
    commitment.abort(async () => rollBackRunningMember(context, member))
    void commitment.wasRolledBack().then(async () => stopEtcd(context, member, etcd, { hasServed }))
  }

  const exited = new AbortController()
  void syncPeriodically(context, exited.signal)
  signal.addEventListener('abort', onAbort, { once: true })
  if (signal.aborted) onAbort()
  try {
    hasServed = await awaitPromotion(context, prepared, etcd, async () => commitment.commit())
    if (hasServed && isActive(member)) context.onReady?.(member)
    // Only a voter can publish its flags and its peer URL. If this fails, the periodic sync repeats it.
    if (hasServed) await syncMember(context.platform).catch(() => undefined)
    await etcd.exited
  } catch (error) {
    etcd.terminate()
    await etcd.exited
    throw error
  } finally {
    signal.removeEventListener('abort', onAbort)
    exited.abort()
    etcd.client.close()
  }
  await recordExit(context, member, await commitment.wasRolledBack())
  if (!commitment.isCommitted) signal.throwIfAborted()
  return etcd.exited
}

/**
 * Rolls back a new member. If it has just been promoted, the server refuses the rollback, and stopping etcd could break
 * quorum. In that case the member leaves the cluster through its local etcd.
 */
async function rollBackRunningMember (context: JoinContext, member: AdmittedMember): Promise<boolean> {
  return rollBackMembership(context, member, async () => {
    // An error must not prevent shutdown. It is reported as `rollback-failed`.
    const result = await leaveCluster(context.platform, { timeoutMs: LEAVE_TIMEOUT_MS }).catch(() => undefined)
    return result?.kind === 'left'
  })
}

/** @param hasServed false if etcd has not had a leader yet. Its client port would not respond. */
async function stopEtcd (
  { memberDir, signal, onEvent }: JoinContext, member: AdmittedMember, etcd: RunningEtcd,
  { hasServed }: { readonly hasServed: boolean }
): Promise<void> {
  const report = await fetchUnverifiedMembers(etcd.client, member.peerUrl, PROBE_TIMEOUT_MS)
  onEvent({ kind: 'stopping', voters: report?.members.filter(({ isLearner }) => isLearner !== true).length })
  const isPlanned = hasServed && !(signal.reason instanceof UrgentStop)
  if (isPlanned) await handOverLeadership(memberDir, onEvent)
  etcd.client.close() // etcd waits a second for an open connection to its peer port.
  etcd.terminate(isPlanned ? PLANNED_STOP_GRACE_MS : undefined)
}

async function recordExit (context: JoinContext, member: AdmittedMember, wasRolledBack: boolean): Promise<void> {
  const { memberDir } = context
  if (wasRolledBack) {
    await moveEtcdDataAside(context)
    await updateMembership(memberDir, member, withoutMembership)
  } else if (member.phase === 'started' && !hasWal(memberDir.findEtcdDir())) {
    // Without a WAL, etcd cannot have participated in Raft, so the membership is still unused.
    await updateMembership(memberDir, member, current => ({ ...current, phase: 'admitted' }))
  }
}
