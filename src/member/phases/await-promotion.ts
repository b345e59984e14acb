/** The promotion phase: polls the local etcd until it is a voter in the expected cluster and has a leader. */
import { fetchUnverifiedMembers } from '../../etcd/probe/http-client.ts'
import type { MemberConfig } from '../config.ts'
import type { JoinContext } from '../context.ts'
import { JoinError } from '../errors.ts'
import type { WaitingEvent } from '../events.ts'
import { describeAlarm, describeNoLeader, fetchAlarm, hasLeader, toLocalStatus } from '../local-status.ts'
import type { LocalStatus } from '../local-status.ts'
import { checkNotSuperseded, fetchPeerReports, PROBE_TIMEOUT_MS } from '../peers.ts'
import type { PeerUrlLists } from '../peers.ts'
import { sleepUnlessAborted } from '../retry.ts'
import type { PreparedMember, RunningEtcd } from '../runners/runner.ts'
import { readSnapshotProgress } from '../snapshot-progress.ts'
import type { MemberFile } from '../state-file.ts'

const POLL_INTERVAL_MS = 100
const PEER_CHECK_INTERVAL_MS = 1_000
/** Covers an election (1 to 2 seconds) plus the time that etcd may need to publish its URLs (7 seconds). */
const LEADER_GRACE_MS = 10_000

/**
 * Waits until the member is a voter with a leader, then emits `voter`. Reports an incoming snapshot every second,
 * and an alarm or a missing leader once.
 * @param onPromoted called once, as soon as the member is a voter, even if it has no leader
 * @returns false if etcd exited first
 * @throws JoinError if etcd is in the wrong cluster. The caller must then stop it.
 */
export async function awaitPromotion (
  { runner, onEvent }: JoinContext,
  { member, config }: PreparedMember,
  etcd: RunningEtcd,
  onPromoted: () => Promise<void>
): Promise<boolean> {
  const startedAtMs = performance.now()
  let peersCheckedAtMs = startedAtMs
  let reportedPromotion = false
  let reportedReason: string | undefined
  for await (const { clusterId, memberCount, isVoter, otherVoters } of pollLocalStatus(etcd, member)) {
    checkClusterId(member, clusterId)
    if (isVoter && !reportedPromotion) {
      reportedPromotion = true
      await onPromoted()
    }
    if (isVoter && await hasLeader(etcd.client, config)) {
      const clientUrl = config.advertiseClientUrls.join(',')
      onEvent({ kind: 'voter', node: member.node, clusterId: member.clusterId, members: memberCount, clientUrl })
      return true
    }

    if (performance.now() - peersCheckedAtMs < PEER_CHECK_INTERVAL_MS) continue
    peersCheckedAtMs = performance.now()
    const progress = isVoter ? undefined : await readSnapshotProgress(config.etcdDataDir, member.databaseBytes)
    if (progress !== undefined) onEvent(progress)
    checkNotSuperseded({ ...member, clusterId }, await fetchPeerReports(etcd.client, otherVoters), runner.rejoinCommand)
    const waiting = isVoter
      ? explainVoterWait(otherVoters, performance.now() - startedAtMs)
      : await explainLearnerWait(etcd, config)
    if (waiting === undefined || waiting.reason === reportedReason) continue
    reportedReason = waiting.reason
    onEvent(waiting)
  }
  return false
}

function explainVoterWait (otherVoters: PeerUrlLists, elapsedMs: number): WaitingEvent | undefined {
  if (elapsedMs < LEADER_GRACE_MS) return undefined
  return { kind: 'waiting', reason: 'NoLeader', detail: describeNoLeader(otherVoters) }
}

async function explainLearnerWait ({ client }: RunningEtcd, config: MemberConfig): Promise<WaitingEvent | undefined> {
  const alarm = await fetchAlarm(client, config)
  return alarm === undefined ? undefined : { kind: 'waiting', reason: 'Alarm', detail: describeAlarm(alarm) }
}

/** Yields the status after every successful poll, until etcd exits. */
async function* pollLocalStatus ({ client, exited }: RunningEtcd, member: MemberFile): AsyncGenerator<LocalStatus> {
  const polling = new AbortController()
  void exited.then(() => { polling.abort() })
  while (!polling.signal.aborted) {
    const report = await fetchUnverifiedMembers(client, member.peerUrl, PROBE_TIMEOUT_MS)
    if (report !== undefined) yield toLocalStatus(report, member)
    await sleepUnlessAborted(POLL_INTERVAL_MS, polling.signal)
  }
}

/** In the wrong cluster, etcd only logs "request cluster ID mismatch" and keeps serving. */
function checkClusterId ({ clusterId: expectedId }: MemberFile, actualId: string): void {
  if (expectedId === undefined || actualId === expectedId) return
  throw new JoinError('ClusterIdMismatch',
    `stopped etcd: it is in cluster ${actualId}, but the member was admitted to cluster ${expectedId}`)
}
