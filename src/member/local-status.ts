/** Observes the local etcd: its cluster, its role, and whether it has a leader. */
import { ALARMS, memberIdFromHex } from '../admission/rules/types.ts'
import type { Alarm } from '../admission/rules/types.ts'
import { unverifiedPayload } from '../etcd/probe/http-client.ts'
import type { EtcdHttpClient, PeerMembers } from '../etcd/probe/http-client.ts'
import { parseMetrics } from '../etcd/probe/metrics.ts'
import type { Result } from '../lib/result.ts'
import { buildMemberConfig } from './config.ts'
import type { ExtraFlags, MemberConfig } from './config.ts'
import { JoinError } from './errors.ts'
import { fetchPeerReports, PROBE_TIMEOUT_MS, withPeerClient } from './peers.ts'
import type { PeerUrlLists } from './peers.ts'
import { formatSnapshotProgress, readSnapshotProgress } from './snapshot-progress.ts'
import { readMemberFile } from './state-file.ts'
import type { MemberFile } from './state-file.ts'

/** The cluster as the local etcd reports it. */
export interface LocalStatus {
  readonly clusterId: string
  readonly memberCount: number
  readonly isVoter: boolean
  readonly otherVoters: PeerUrlLists
}

/**
 * Checks once that the member in `dataDir` is running as a voter and has a leader.
 * @throws JoinError if etcd is not in the cluster that admitted the member
 */
export async function checkVoter (dataDir: string, extraFlags: ExtraFlags): Promise<Result> {
  const member = await readMemberFile(dataDir)
  if (member?.etcd === undefined) return { ok: false, message: `no member has started from ${dataDir}` }
  const config = buildMemberConfig({ dataDir, extraFlags }, member, undefined)
  return withPeerClient({ ...member.etcd, ca: config.peerTls.ca ?? member.etcd.ca }, async client => {
    // A host behind NAT may be unable to reach its own advertised URL.
    const [report] = await fetchPeerReports(client, [[...new Set([member.peerUrl, ...config.listenPeerUrls])]])
    if (report === undefined) return { ok: false, message: `etcd is not responding at ${member.peerUrl}` }
    const { clusterId, isVoter, otherVoters } = toLocalStatus(report, member)
    if (clusterId !== member.clusterId) {
      throw new JoinError('ClusterIdMismatch', `etcd is in cluster ${clusterId}, but the member was admitted to ` +
        `cluster ${member.clusterId ?? 'unknown'}. Stop etcd, and check its configuration and data directory`)
    }
    if (!isVoter) return { ok: false, message: await describeLearner(client, member, config) }
    return await hasLeader(client, config) ? { ok: true } : { ok: false, message: describeNoLeader(otherVoters) }
  })
}

async function describeLearner (client: EtcdHttpClient, member: MemberFile, config: MemberConfig): Promise<string> {
  const progress = await readSnapshotProgress(config.etcdDataDir, member.databaseBytes)
  if (progress !== undefined) return `${member.node} is a learner, and is ${formatSnapshotProgress(progress)}`
  const alarm = await fetchAlarm(client, config)
  return alarm === undefined ? `${member.node} is a learner, and is waiting to be promoted` : describeAlarm(alarm)
}

/** Extracts the local member's status from the member list that its etcd reports. */
export function toLocalStatus ({ clusterId, members }: PeerMembers, { memberId, peerUrl }: MemberFile): LocalStatus {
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

/** Checks etcd's metrics for a leader. At startup, the client port does not respond at all until there is one. */
export async function hasLeader (client: EtcdHttpClient, config: MemberConfig): Promise<boolean> {
  const localUrl = findLocalHttpUrl(config)
  if (localUrl === undefined) return true
  const response = await client.get(localUrl, '/metrics', PROBE_TIMEOUT_MS)
  // A rejected client certificate also shows that the port is being served.
  if (response === 'unidentified') return true
  const payload = unverifiedPayload(response)
  return payload !== undefined && parseMetrics(payload.text).hasLeader !== false
}

/** Returns the cluster's active alarm, if the local etcd reports one. etcd 3.4 does not name it. Never rejects. */
export async function fetchAlarm (client: EtcdHttpClient, config: MemberConfig): Promise<Alarm | undefined> {
  const localUrl = findLocalHttpUrl(config)
  if (localUrl === undefined) return undefined
  // A learner rejects the default, linearizable check, and logs a warning each time.
  const payload = unverifiedPayload(await client.get(localUrl, '/health?serializable=true', PROBE_TIMEOUT_MS))
  return ALARMS.find(alarm => payload?.text.includes(`"ALARM ${alarm}"`))
}

function findLocalHttpUrl ({ listenClientHttpUrls }: MemberConfig): string | undefined {
  return listenClientHttpUrls.find(url => /^https?:/.test(url))
    ?.replace('//0.0.0.0:', '//127.0.0.1:').replace('//[::]:', '//[::1]:')
}

/** Explains why a learner is not being promoted. */
export function describeAlarm (alarm: Alarm): string {
  const remediation = alarm === 'NOSPACE' ? 'lockkeeper defrag' : 'lockkeeper doctor'
  return `this learner cannot be promoted during etcd's ${alarm} alarm. Run \`${remediation}\` on a voter`
}

/** Explains why a voter has no leader. */
export function describeNoLeader (otherVoters: PeerUrlLists): string {
  return 'etcd is running but has no leader yet. If this persists, it cannot reach a quorum; ' +
    `check the other voters: ${otherVoters.flat().join(', ')}`
}
