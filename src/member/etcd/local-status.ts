/** Observes the local etcd: its cluster, its role, and whether it has a leader. */
import { join } from 'node:path'
import { ALARMS } from '../../admission/rules/types.ts'
import type { Alarm } from '../../admission/rules/types.ts'
import { fetchPeerMembers, fetchUnverifiedMembers, unverifiedPayload } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient, PeerMembers } from '../../etcd/probe/http-client.ts'
import { parseMetrics } from '../../etcd/probe/metrics.ts'
import { memberIdFromHex } from '../../lib/etcd.ts'
import type { Result } from '../../lib/result.ts'
import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { JoinError } from '../errors.ts'
import type { Platform } from '../platform.ts'
import { replaceHint } from '../remedies.ts'
import type { Remedies } from '../remedies.ts'
import { isAdmitted, readRecordedMember } from '../state/member-file.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { ignoreUnreadableData } from '../storage/data-file.ts'
import { readWalMetadata } from '../storage/wal.ts'
import { buildMemberConfig, toLocalUrls } from './config.ts'
import type { ExtraFlags, MemberConfig } from './config.ts'
import { withPeerClient } from './peers.ts'
import type { PeerUrlLists } from './peers.ts'
import { formatSnapshotProgress, readSnapshotProgress } from './snapshot-progress.ts'

/** The cluster as the local etcd reports it. */
export interface LocalStatus {
  readonly memberCount: number
  readonly isVoter: boolean
  readonly otherVoters: PeerUrlLists
}

/** `otherVoters` is set only if the member is running as a voter, but has no leader. */
type VoterCheck = Result & { readonly otherVoters?: PeerUrlLists }

/**
 * Checks once that the local member is running as a voter and has a leader.
 * @throws JoinError if etcd is not in the cluster that admitted the member
 */
export async function checkVoter (
  { memberDir, remedies }: Platform, extraFlags: ExtraFlags, timeoutMs = PROBE_TIMEOUT_MS
): Promise<VoterCheck> {
  const member = await readRecordedMember(memberDir)
  if (!isAdmitted(member) || member.etcd === undefined) {
    return { ok: false, message: `no member has started from ${memberDir.path}` }
  }
  const config = buildMemberConfig({ memberDir, extraFlags }, member, undefined)
  return withPeerClient({ ...member.etcd, ca: config.peerTls.ca ?? member.etcd.ca }, async client => {
    const status = await fetchLocalStatus(client, member, config, timeoutMs)
    if (status === undefined) return { ok: false, message: `etcd is not responding at ${member.peerUrl}` }
    if (!status.isVoter) return { ok: false, message: await describeLearner(client, member, config) }
    if (await hasLeader(client, config, timeoutMs)) return { ok: true }
    const message = await describeNoLeader(client, member, status, remedies)
    return { ok: false, message, otherVoters: status.otherVoters }
  })
}

/**
 * Fetches the local member's status from its peer port. The response is unverified, so it only indicates progress.
 * @returns undefined if the member does not respond
 * @throws JoinError if the member's WAL belongs to another cluster than the one that admitted it. etcd would only log
 *   "request cluster ID mismatch", and keep serving.
 */
export async function fetchLocalStatus (
  client: EtcdHttpClient, member: AdmittedMember, { etcdDataDir, listenPeerUrls }: MemberConfig,
  timeoutMs = PROBE_TIMEOUT_MS
): Promise<LocalStatus | undefined> {
  const query = async (url: string): Promise<PeerMembers | undefined> =>
    fetchUnverifiedMembers(client, url, timeoutMs)
  const [localUrl = member.peerUrl] = toLocalUrls(listenPeerUrls)
  // etcd rejects a connection from loopback if the member's certificate does not include that address.
  const mayUsePeerUrl = localUrl !== member.peerUrl && member.isBehindNat !== true
  const report = await query(localUrl) ?? (mayUsePeerUrl ? await query(member.peerUrl) : undefined)
  if (report === undefined) return undefined
  if (report.clusterId === member.clusterId) return toLocalStatus(report, member)
  const stored = await readWalMetadata(join(etcdDataDir, 'member', 'wal')).catch(ignoreUnreadableData)
  if (stored === undefined || stored.clusterId === member.clusterId) return undefined
  throw new JoinError('ClusterIdMismatch', `etcd is in cluster ${stored.clusterId}, but the member was admitted to ` +
    `cluster ${member.clusterId}`, { hint: 'Check its configuration and data directory' })
}

async function describeLearner (client: EtcdHttpClient, member: AdmittedMember, config: MemberConfig): Promise<string> {
  const progress = await readSnapshotProgress(config.etcdDataDir, member.databaseBytes)
  if (progress !== undefined) return `${member.node} is a learner, and is ${formatSnapshotProgress(progress)}`
  const alarm = await fetchAlarm(client, config)
  return alarm === undefined ? `${member.node} is a learner, and is waiting to be promoted` : describeAlarm(alarm)
}

function toLocalStatus ({ members }: PeerMembers, { memberId }: AdmittedMember): LocalStatus {
  // Match by ID. While etcd replays its log, it may list a former member with the same peer URL.
  const self = members.find(({ id }) => id === memberIdFromHex(memberId))
  const otherVoters = members.filter(({ id, isLearner }) => id !== self?.id && isLearner !== true)
  return {
    memberCount: members.length,
    // Until etcd has applied its log, a learner is listed as a voter without client URLs (observed on 3.5.16).
    isVoter: self !== undefined && self.isLearner !== true && (self.clientURLs ?? []).length > 0,
    otherVoters: otherVoters.map(({ peerURLs }) => peerURLs)
  }
}

/** Checks etcd's metrics for a leader. At startup, the client port does not respond at all until there is one. */
export async function hasLeader (
  client: EtcdHttpClient, config: MemberConfig, timeoutMs = PROBE_TIMEOUT_MS
): Promise<boolean> {
  const [localUrl] = toLocalUrls(config.listenClientHttpUrls)
  if (localUrl === undefined) return true
  const response = await client.get(localUrl, '/metrics', timeoutMs)
  // A rejected client certificate also shows that the port is being served.
  if (response === 'unidentified') return true
  const payload = unverifiedPayload(response)
  return payload !== undefined && parseMetrics(payload.text).hasLeader !== false
}

/** Returns the cluster's active alarm, if the local etcd reports one. etcd 3.4 does not name it. Never rejects. */
export async function fetchAlarm (client: EtcdHttpClient, config: MemberConfig): Promise<Alarm | undefined> {
  const [localUrl] = toLocalUrls(config.listenClientHttpUrls)
  if (localUrl === undefined) return undefined
  // A learner rejects the default, linearizable check, and logs a warning each time.
  const payload = unverifiedPayload(await client.get(localUrl, '/health?serializable=true', PROBE_TIMEOUT_MS))
  return ALARMS.find(alarm => payload?.text.includes(`"ALARM ${alarm}"`))
}

/** Explains why a learner is not being promoted. */
export function describeAlarm (alarm: Alarm): string {
  return `this learner cannot be promoted during etcd's ${alarm} alarm. Run \`lockkeeper status\` on a voter`
}

/** Explains why a voter has no leader. */
export async function describeNoLeader (
  client: EtcdHttpClient, member: AdmittedMember, { otherVoters }: LocalStatus, remedies: Remedies
): Promise<string> {
  const { memberId, clusterId } = member
  const urls = otherVoters.flat()
  const reports = await Promise.all(urls.map(async url => fetchPeerMembers(client, url, PROBE_TIMEOUT_MS)))
  const foreignId = reports.find(report => report !== undefined && report.clusterId !== clusterId)?.clusterId
  const message = 'etcd is running but has no leader yet. If this persists, it cannot reach a quorum; ' +
    `check the other voters: ${urls.join(', ')}`
  if (foreignId === undefined) return message
  return `${message}. At least one now belongs to cluster ${foreignId}, possibly after a restore. ` +
    `Run \`lockkeeper doctor\` there, and decide which cluster to keep. ${replaceHint(memberId, remedies)}`
}
