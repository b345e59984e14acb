/** Explains why this host has no etcd that serves clients. */
import { describeOutage } from '../../admission/responses.ts'
import type { Wait } from '../../admission/rules/types.ts'
import { createFinding, unavailableFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import type { PeerCredentials } from '../../etcd/probe/http-client.ts'
import { timePeerPort } from '../../etcd/probe/peer-timing.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { explainFence, readKnownPeers } from '../../member/fencing/fence.ts'
import { readFence } from '../../member/fencing/files.ts'
import type { Platform } from '../../member/platform.ts'
import { rejoinHint } from '../../member/remedies.ts'
import type { Remedies } from '../../member/remedies.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isEstablished, readMemberFile, readMoveAsideId } from '../../member/state/member-file.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { EtcdDataError } from '../../member/storage/data-file.ts'
import { diagnoseRemoval } from '../../platforms/k0s/diagnosis.ts'
import { readLocalMember } from './context.ts'
import type { DoctorContext } from './context.ts'

/** Members of an attached cluster get no password. etcd denies a read only after a quorum has confirmed it. */
const NO_LOGIN = createFinding(
  'CheckIncomplete',
  'The local etcd is serving, but it requires a login, which this host lacks. So the cluster was not checked.',
  'Run this command on a host that runs a server. See "Authentication" in docs/existing-etcd.md.'
)

export interface ProbedPeer {
  readonly url: string
  readonly state: 'running' | 'slow' | 'down' | 'unreachable'
}

/**
 * Explains why etcd is unavailable. A member that was fenced or removed is down on purpose.
 * @param options set `omitLateWrites` beside `diagnoseRecovery`, which has a finding for them
 */
export async function diagnoseOutage (
  cluster: DoctorContext, platform: Platform | undefined, options?: { readonly omitLateWrites: boolean }
): Promise<Finding> {
  const k0sRemoval = cluster.server?.k0s === undefined ? undefined : await diagnoseRemoval()
  if (k0sRemoval !== undefined) return k0sRemoval
  const local = await readLocalMember(cluster)
  const outage = describeOutage(cluster.views)
  if (platform === undefined || local === undefined) return unavailableFinding(outage)
  const { memberDir, member } = local
  const fence = await readFence(memberDir, member)
  if (fence !== undefined) {
    const { message, remediation } = await explainFence(platform, member, fence.notice, options)
    return createFinding('MemberFenced', `${message}.`, `${remediation}.`)
  }
  if (member.phase === 'left') return removalFinding(member, platform)
  const lacksLogin = outage.reason === 'EtcdPermissionDenied' && member.standalone !== true
  if (lacksLogin && cluster.credentials.username === undefined && cluster.server === undefined) return NO_LOGIN
  if (outage.reason !== 'EtcdUnreachable') return unavailableFinding(outage)
  if (hasLostWal(memberDir, member)) return dataLossFinding(member, platform)
  const { peerUrls } = await readKnownPeers(memberDir, member)
  const [own, ...peers] = await probePeerUrls([member.peerUrl, ...peerUrls], cluster.peerCredentials)
  return diagnoseSilentEtcd(outage, own?.state ?? 'unreachable', peers, platform.remedies)
}

function removalFinding ({ node, memberId }: AdmittedMember, { remedies }: Platform): Finding {
  return createFinding('MemberRemoved', `${node} left its cluster or was removed from it.`,
    `${rejoinHint(memberId, remedies)}.`)
}

function hasLostWal (memberDir: MemberDir, member: AdmittedMember): boolean {
  try {
    return isEstablished(memberDir, member) && !hasWal(memberDir.findEtcdDir())
  } catch (error) {
    // A directory that cannot be read may have the WAL. The member's own error names it.
    if (error instanceof EtcdDataError) return false
    throw error
  }
}

function dataLossFinding ({ node, memberId }: AdmittedMember, { memberDir, remedies }: Platform): Finding {
  return createFinding('MemberMissing',
    `${node} cannot start with its data, because ${memberDir.findEtcdDir()} has no write-ahead log.`,
    'If its disk is not mounted, mount it. Otherwise, if the other members have quorum, ' +
    `${remedies.replace(memberId)}. If the quorum is permanently lost, ${remedies.recoverQuorum}.`)
}

/** Probes the peer ports, which respond even without quorum. Never rejects. */
async function probePeerUrls (urls: readonly string[], credentials: PeerCredentials): Promise<ProbedPeer[]> {
  const client = createEtcdHttpClient(credentials)
  async function probe (url: string): Promise<ProbedPeer> {
    const hasResponded = client.get(url, '/raft/probing', COMMAND_TIMEOUT_MS, { isStrict: true }).then(Boolean)
    const { responseMs, peerFailure } = await timePeerPort(url, hasResponded, COMMAND_TIMEOUT_MS)
    if (responseMs !== undefined) return { url, state: 'running' }
    if (peerFailure === undefined) return { url, state: 'unreachable' }
    return { url, state: peerFailure === 'stalled' ? 'slow' : 'down' }
  }
  return Promise.all(urls.map(probe)).finally(client.close)
}

/** Adds the state of the local member and of its last known peers to an outage, and advises accordingly. */
export function diagnoseSilentEtcd (
  outage: Wait, local: ProbedPeer['state'], peers: readonly ProbedPeer[], remedies: Remedies
): Finding {
  const finding = unavailableFinding(outage)
  const states = [`This member is ${local}`, ...peers.map(({ url, state }) => `${url} is ${state}`)]
  const message = `${finding.message} ${states.join(', ')}.`
  const hasRunningPeer = peers.some(({ state }) => state === 'running')
  const askPeer = hasRunningPeer ? ' The cluster may be serving: run `lockkeeper status` on a running member.' : ''
  if (local === 'slow') {
    return { ...finding, message, remediation: `It is overloaded or frozen. Check this host's CPU and disk.${askPeer}` }
  }
  if (local === 'down') {
    const remediation = `To see why it stopped, ${remedies.readLog}. Unless it is meant to stay down, ` +
      `${remedies.restart}.${askPeer}`
    return { ...finding, message, remediation }
  }
  // The count may include learners, which the stored membership does not reliably mark (etcd #19557).
  const upCount = 1 + peers.filter(({ state }) => state === 'running' || state === 'slow').length
  const isWaitingForPeers = local === 'running' && upCount <= (peers.length + 1) / 2
  if (!isWaitingForPeers) return { ...finding, message, remediation: finding.remediation + askPeer }
  return {
    ...finding,
    message,
    remediation: 'It probably has no quorum, and serves no clients until a majority of the voters is up. Check the ' +
      'other hosts, and start their members. See "Quorum is lost" in docs/runbooks.md.'
  }
}

/** Reports a member directory without an active member, on a host that therefore knows no cluster. */
export async function diagnoseMissingMember (platform: Platform): Promise<Finding> {
  const { memberDir, remedies } = platform
  const member = await readMemberFile(memberDir).catch(() => undefined)
  if (member?.phase === 'left') return removalFinding(member, platform)
  const hint = rejoinHint(await readMoveAsideId(memberDir), remedies)
  return createFinding('MemberMissing',
    `The member in ${memberDir.path} has not joined yet, has left, or has lost its data.`,
    `${hint}. If the cluster has permanently lost its quorum, ${remedies.recoverQuorum}.`)
}
