/** The promotion phase: polls the local etcd until it is a voter in the expected cluster and has a leader. */
import { memberIdFromHex } from '../../admission/rules/types.ts'
import { parseMetrics } from '../../etcd/probe/metrics.ts'
import { fetchPeerMembers } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient, PeerMembers } from '../../etcd/probe/http-client.ts'
import type { MemberConfig } from '../config.ts'
import type { JoinContext } from '../context.ts'
import { JoinError } from '../errors.ts'
import type { WaitingEvent } from '../events.ts'
import { checkNotSuperseded, fetchPeerReports, PROBE_TIMEOUT_MS } from '../peers.ts'
import type { PeerUrlLists } from '../peers.ts'
import { sleepUnlessAborted } from '../retry.ts'
import type { PreparedMember, RunningEtcd } from '../runners/runner.ts'
import type { MemberFile } from '../state-file.ts'

const POLL_INTERVAL_MS = 100
const PEER_CHECK_INTERVAL_MS = 1_000
/** Covers an election (1 to 2 seconds) plus the time that etcd may need to publish its URLs (7 seconds). */
const LEADER_GRACE_MS = 10_000

/** The cluster as the local etcd reports it. */
interface LocalStatus {
  readonly clusterId: string
  readonly memberCount: number
  readonly isVoter: boolean
  readonly otherVoters: PeerUrlLists
}

/**
 * Waits until the member is a voter with a leader, then emits `voter`.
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
  let reportedNoLeader = false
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
    checkNotSuperseded({ ...member, clusterId }, await fetchPeerReports(etcd.client, otherVoters), runner.rejoinCommand)
    if (isVoter && !reportedNoLeader && performance.now() - startedAtMs >= LEADER_GRACE_MS) {
      reportedNoLeader = true
      onEvent(noLeaderEvent(otherVoters))
    }
  }
  return false
}

/** Yields the status after every successful poll, until etcd exits. */
async function* pollLocalStatus ({ client, exited }: RunningEtcd, member: MemberFile): AsyncGenerator<LocalStatus> {
  const polling = new AbortController()
  void exited.then(() => { polling.abort() })
  while (!polling.signal.aborted) {
    const report = await fetchPeerMembers(client, member.peerUrl, PROBE_TIMEOUT_MS)
    if (report !== undefined) yield toLocalStatus(report, member)
    await sleepUnlessAborted(POLL_INTERVAL_MS, polling.signal)
  }
}

function toLocalStatus ({ clusterId, members }: PeerMembers, { memberId, peerUrl }: MemberFile): LocalStatus {
  // Match by ID if possible. While etcd replays its log, it may list a former member with the same peer URL.
  const self = members.find(({ id, peerURLs }) => {
    return memberId === undefined ? peerURLs.includes(peerUrl) : id === memberIdFromHex(memberId)
  })
  const otherVoters = members.filter(({ id, isLearner }) => id !== self?.id && isLearner !== true)
  return {
    clusterId,
    memberCount: members.length,
    // Until etcd has applied its log, a learner is listed as a voter without client URLs (observed on 3.5.16).
    isVoter: self !== undefined && self.isLearner !== true && (self.clientURLs ?? []).length > 0,
    otherVoters: otherVoters.map(({ peerURLs }) => peerURLs)
  }
}

/** In the wrong cluster, etcd only logs "request cluster ID mismatch" and keeps serving. */
function checkClusterId ({ clusterId: expectedId }: MemberFile, actualId: string): void {
  if (expectedId === undefined || actualId === expectedId) return
  throw new JoinError('ClusterIdMismatch',
    `stopped etcd: it is in cluster ${actualId}, but the member was admitted to cluster ${expectedId}`)
}

/** Checks etcd's metrics for a leader. At startup, the client port does not respond at all until there is one. */
async function hasLeader (client: EtcdHttpClient, config: MemberConfig): Promise<boolean> {
  const listenUrl = config.listenClientHttpUrls.find(url => /^https?:/.test(url))
  if (listenUrl === undefined) return true
  const localUrl = listenUrl.replace('//0.0.0.0:', '//127.0.0.1:').replace('//[::]:', '//[::1]:')
  const response = await client.get(localUrl, '/metrics', PROBE_TIMEOUT_MS)
  // A rejected client certificate also shows that the port is being served.
  if (response === 'unidentified') return true
  return response !== undefined && parseMetrics(response.text).hasLeader !== false
}

function noLeaderEvent (otherVoters: PeerUrlLists): WaitingEvent {
  const detail = 'etcd is running but has no leader, because it cannot reach a quorum of voters. ' +
    `Check the other voters: ${otherVoters.flat().join(', ')}`
  return { kind: 'waiting', reason: 'NoLeader', detail }
}
