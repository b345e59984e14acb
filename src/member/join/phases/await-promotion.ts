/** The promotion phase: polls the local etcd until it is a voter in the expected cluster and has a leader. */
import { systemClock } from '../../../lib/clock.ts'
import { renderFlags } from '../../etcd/config.ts'
import type { MemberConfig } from '../../etcd/config.ts'
import { describeAlarm, describeNoLeader, fetchAlarm, fetchLocalStatus, hasLeader } from '../../etcd/local-status.ts'
import type { LocalStatus } from '../../etcd/local-status.ts'
import { readSnapshotProgress } from '../../etcd/snapshot-progress.ts'
import type { WaitingEvent } from '../../events.ts'
import { writeEnvFile } from '../../state/env-file.ts'
import { updateMember, updateMembership } from '../../state/member-file.ts'
import type { AdmittedMember } from '../../state/member-file.ts'
import type { JoinContext } from '../context.ts'
import type { PreparedMember, RunningEtcd } from '../runners/runner.ts'

const POLL_INTERVAL_MS = 100
const REPORT_INTERVAL_MS = 1_000
/** Covers an election (1 to 2 seconds) plus the time that etcd may need to publish its URLs (7 seconds). */
const LEADER_GRACE_MS = 10_000

type ObservedEtcd = Pick<RunningEtcd, 'client'> & { readonly exited: Promise<unknown> }

/**
 * Waits until the member is a voter with a leader, records that and its configuration, and emits `voter`. Reports an
 * incoming snapshot every second, and an alarm or a missing leader once.
 * @param commit called once the member is a voter with a leader. If it returns true, `voter` follows in any case.
 * @returns false if etcd exited first, or the member was rolled back
 * @throws JoinError if etcd is in the wrong cluster. The caller must then stop it.
 */
export async function awaitPromotion (
  { memberDir, platform: { remedies }, onEvent }: JoinContext,
  prepared: PreparedMember,
  etcd: ObservedEtcd,
  commit: () => Promise<boolean>
): Promise<boolean> {
  const { member, config, binary, unsavedChange } = prepared
  const startedAtMs = performance.now()
  let reportedAtMs = startedAtMs
  let isPromotionRecorded = false
  let reportedReason: string | undefined
  for await (const status of pollLocalStatus(etcd, prepared)) {
    const { memberCount, isVoter } = status
    if (isVoter && !isPromotionRecorded) {
      isPromotionRecorded = true
      // These writes are best effort, because a full disk must not stop a voter.
      if (unsavedChange !== undefined) await updateMember(memberDir, unsavedChange).catch(() => undefined)
      await updateMembership(memberDir, member, promote).catch(() => undefined)
    }
    if (isVoter && await hasLeader(etcd.client, config)) {
      if (!await commit()) return false
      await writeEnvFile(memberDir.lastGoodFile, binary.path, renderFlags(config)).catch(() => undefined)
      const clientUrl = config.advertiseClientUrls.join(',')
      const { node, clusterId, phase } = member
      onEvent({ kind: 'voter', node, clusterId, members: memberCount, clientUrl, isRestart: phase === 'joined' })
      return true
    }

    if (performance.now() - reportedAtMs < REPORT_INTERVAL_MS) continue
    reportedAtMs = performance.now()
    const progress = isVoter ? undefined : await readSnapshotProgress(config.etcdDataDir, member.databaseBytes)
    if (progress !== undefined) onEvent(progress)
    if (isVoter && (performance.now() - startedAtMs < LEADER_GRACE_MS || reportedReason === 'NoLeader')) continue
    const waiting: WaitingEvent | undefined = isVoter
      ? { kind: 'waiting', reason: 'NoLeader', detail: await describeNoLeader(etcd.client, member, status, remedies) }
      : await explainLearnerWait(etcd, config)
    if (waiting === undefined || waiting.reason === reportedReason) continue
    reportedReason = waiting.reason
    onEvent(waiting)
  }
  return false
}

/** The member may have left since its etcd was last seen. */
function promote (member: AdmittedMember): AdmittedMember | undefined {
  return member.phase === 'started' ? { ...member, phase: 'joined' } : undefined
}

async function explainLearnerWait ({ client }: ObservedEtcd, config: MemberConfig): Promise<WaitingEvent | undefined> {
  const alarm = await fetchAlarm(client, config)
  return alarm === undefined ? undefined : { kind: 'waiting', reason: 'Alarm', detail: describeAlarm(alarm) }
}

/** Yields the status after every successful poll, until etcd exits. */
async function* pollLocalStatus (
  { client, exited }: ObservedEtcd, { member, config }: PreparedMember
): AsyncGenerator<LocalStatus> {
  const polling = new AbortController()
  void exited.then(() => { polling.abort() })
  while (!polling.signal.aborted) {
    const status = await fetchLocalStatus(client, member, config)
    if (status !== undefined) yield status
    await systemClock.sleep(POLL_INTERVAL_MS, polling.signal)
  }
}
