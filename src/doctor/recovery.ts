/** Findings about restores and removals, which etcd's own state does not show. */
import { dirname } from 'node:path'
import { describeOutage } from '../admission/responses.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import type { EtcdHttpClient } from '../etcd/probe/http-client.ts'
import { diagnoseRemoval } from '../guard/diagnosis.ts'
import { hexId, memberId } from '../lib/etcd.ts'
import type { FenceNotice } from '../member/api/fence-schemas.ts'
import { selectBinary } from '../member/etcd/binary.ts'
import { findRunningClusters } from '../member/etcd/clusters.ts'
import { findEtcdutl } from '../member/etcd/etcdutl.ts'
import { explainFence, readKnownPeers } from '../member/fencing/fence.ts'
import { readFence } from '../member/fencing/files.ts'
import { listRecordNotices, NO_FENCES } from '../member/fencing/records.ts'
import type { ClusterAddresses, FenceRecord, FenceState } from '../member/fencing/records.ts'
import { readMemberFences } from '../member/fencing/state.ts'
import type { Platform } from '../member/platform.ts'
import { rejoinHint } from '../member/remedies.ts'
import type { MemberDir } from '../member/state/directory.ts'
import { isAdmitted, readMemberFile, readMoveAsideId } from '../member/state/member-file.ts'
import type { AdmittedMember } from '../member/state/member-file.ts'
import { explainOtherData, explainUnwritableVolume } from '../platforms/kubernetes/other-data.ts'
import type { Pod } from '../platforms/kubernetes/pod.ts'
import { createFinding, unavailableFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'
import type { DoctorContext } from './context.ts'
import { diagnoseFencing, surveyFencing } from './fencing.ts'
import type { FencingSurvey } from './fencing.ts'
import { diagnoseSilentEtcd, probePeerUrls } from './silent-etcd.ts'

/** Members of an attached cluster get no password. etcd denies a read only after a quorum has confirmed it. */
const NO_LOGIN = createFinding(
  'CheckIncomplete',
  'The local etcd is serving, but it requires a login, which this host lacks. So the cluster was not checked.',
  'Run this command on a host that runs a server. See "Authentication" in docs/existing-etcd.md.'
)

/**
 * Explains why etcd is unavailable. A member that was fenced or removed is down on purpose.
 * @param options set `omitLateWrites` beside {@link diagnoseRecovery}, which has a finding for them
 */
export async function diagnoseOutage (
  cluster: DoctorContext, platform: Platform | undefined, options?: { readonly omitLateWrites: boolean }
): Promise<Finding> {
  const k0sRemoval = cluster.server?.k0s === undefined ? undefined : await diagnoseRemoval()
  if (k0sRemoval !== undefined) return k0sRemoval
  const local = await readLocalState(cluster)
  const outage = describeOutage(cluster.views)
  if (platform === undefined || local === undefined) return unavailableFinding(outage)
  const { memberDir, member, notice } = local
  const isDownOnPurpose = notice !== undefined || member.phase === 'left'
  if (!isDownOnPurpose) {
    const lacksLogin = outage.reason === 'EtcdPermissionDenied' && member.standalone !== true
    if (lacksLogin && cluster.credentials.username === undefined && cluster.server === undefined) return NO_LOGIN
    if (outage.reason !== 'EtcdUnreachable') return unavailableFinding(outage)
    const { peerUrls } = await readKnownPeers(memberDir, member)
    const [own, ...peers] = await probePeerUrls([member.peerUrl, ...peerUrls], cluster.peerCredentials)
    return diagnoseSilentEtcd(outage, own?.state ?? 'unreachable', peers, platform.remedies)
  }
  if (notice === undefined) return removalFinding(member, platform)
  const { message, remediation } = await explainFence(platform, member, notice, options)
  return createFinding('MemberFenced', `${message}.`, `${remediation}.`)
}

function removalFinding ({ node, memberId }: AdmittedMember, { remedies }: Platform): Finding {
  return createFinding('MemberRemoved', `${node} left its cluster or was removed from it.`,
    `${rejoinHint(memberId, remedies)}.`)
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

/** Reports a pod that runs no member, because the data on its volume is not its own, or it cannot write there. */
export async function diagnoseVolume (pod: Pod, memberDir: MemberDir): Promise<Finding | undefined> {
  const found = await explainOtherData(pod, memberDir)
  if (found !== undefined) return createFinding('ForeignData', `${found.message}.`, `${found.remediation}.`)
  const denial = await explainUnwritableVolume(pod, memberDir)
  return denial && createFinding('VolumeNotWritable', `${denial.message}.`, `${denial.remediation}.`)
}

/** Warns if the host of a standalone member has no etcdutl where a restore would look for it. Never rejects. */
export async function checkEtcdutl ({ node }: DoctorContext, platform: Platform | undefined): Promise<Finding[]> {
  if (platform === undefined || node?.standalone !== true) return []
  try {
    const etcd = await platform.readInstalledEtcd?.() ?? (await selectBinary(undefined)).path
    if (await findEtcdutl(etcd) !== undefined) return []
    return [createFinding(
      'EtcdutlMissing',
      `A restore needs etcdutl 3.5.10 or newer, but none was found next to ${etcd} or on PATH.`,
      `Install it from https://github.com/etcd-io/etcd/releases into ${dirname(etcd)}, executable by all users.`
    )]
  } catch {
    return [] // A search that failed or timed out does not show that it is missing.
  }
}

/** Another cluster with a copy of this one's data. */
export interface OtherCluster extends ClusterAddresses, Pick<FenceRecord, 'otherNotices'> {
  readonly clusterId: string
  /** The notice between the two clusters, if there is one. */
  readonly notice?: FenceNotice | undefined
}

/** Reads the fencing state of the cluster, if it is standalone and the local member responds. */
export async function readClusterFences ({ node, deps }: DoctorContext, ownId: string): Promise<FenceState> {
  if (node?.standalone !== true || node.memberDir === undefined) return NO_FENCES
  return await readMemberFences(node.memberDir, { clusterId: ownId }, deps.store) ?? NO_FENCES
}

/** Reports the conflicts that the servers have recorded. Contacts no other cluster. */
export async function diagnoseConflicts (cluster: DoctorContext, view: ClusterView): Promise<Finding[]> {
  const ownId = hexId(memberId(view.clusterId))
  return (await readClusterFences(cluster, ownId)).conflicts.map(rival => splitBrainFinding(cluster, ownId, rival))
}

/**
 * Reports the recorded conflicts, any other cluster that runs under this one's CA, and the state of fencing.
 * @param peerClient must use the cluster's CA and a peer certificate
 */
export async function diagnoseRecovery (
  cluster: DoctorContext, view: ClusterView | undefined, peerClient: EtcdHttpClient
): Promise<Finding[]> {
  const local = await readLocalState(cluster)
  const survey = local && await surveyFencing(local.memberDir, local.member)
  const splitBrains = await diagnoseSplitBrain(cluster, view, peerClient, survey)
  return survey === undefined ? splitBrains : [...splitBrains, ...diagnoseFencing(survey)]
}

/** Reports the other clusters. The survey's notices reveal successors that no server of this one has recorded. */
async function diagnoseSplitBrain (
  cluster: DoctorContext, view: ClusterView | undefined, peerClient: EtcdHttpClient, survey: FencingSurvey | undefined
): Promise<Finding[]> {
  const local = await readLocalState(cluster)
  const ownId = view === undefined ? local?.member.clusterId : hexId(memberId(view.clusterId))
  // A fenced member is not running, so it cannot be part of a split brain.
  if (ownId === undefined || local?.notice !== undefined) return []
  const state = view === undefined ? NO_FENCES : await readClusterFences(cluster, ownId)
  let members: ReadonlyArray<Pick<ClusterAddresses, 'peerUrls'>> = []
  if (view !== undefined) members = view.members
  else if (local !== undefined) members = [await readKnownPeers(local.memberDir, local.member)]
  const { notices = [], servingIds = [] } = survey ?? {}
  const successors = { peerUrls: notices.map(({ peerUrl }) => peerUrl) }
  const rivals = await findOtherClusters(ownId, [...members, successors], state, peerClient)
  // A successor with a new CA cannot be verified at its peer port.
  for (const notice of notices) {
    const { supersededBy: clusterId, peerUrl, hasNewCa } = notice
    const isUnlisted = hasNewCa === true && !rivals.some(rival => rival.clusterId === clusterId)
    if (!isUnlisted || !servingIds.includes(clusterId)) continue
    rivals.push({ clusterId, peerUrls: [peerUrl], servers: [], notice })
  }
  return rivals.map(rival => splitBrainFinding(cluster, ownId, rival))
}

/** Finds the other clusters at the addresses of the members and of the fencing state. Adds the recorded conflicts. */
export async function findOtherClusters (
  ownId: string,
  members: ReadonlyArray<Pick<ClusterAddresses, 'peerUrls'>>,
  { records, conflicts }: FenceState,
  peerClient: EtcdHttpClient
): Promise<OtherCluster[]> {
  const rivals = new Map<string, OtherCluster>(conflicts.map(conflict => [conflict.clusterId, conflict]))
  const addresses = [...members, ...records, ...conflicts].flatMap(({ peerUrls }) => peerUrls)
  for (const { clusterId, peerUrls } of await findRunningClusters(peerClient, addresses)) {
    if (clusterId === ownId) continue
    const { servers = [], notice, otherNotices } =
      rivals.get(clusterId) ?? records.find(record => record.notice.clusterId === clusterId) ?? {}
    rivals.set(clusterId, { clusterId, peerUrls, servers, notice, otherNotices })
  }
  return [...rivals.values()]
}

function splitBrainFinding (
  { node }: DoctorContext, ownId: string, { clusterId, peerUrls, notice, otherNotices }: OtherCluster
): Finding {
  const history = notice === undefined
    ? ''
    : ` Cluster ${notice.supersededBy} was meant to replace ${notice.clusterId} at ${notice.issuedAt}.`
  const hasOtherCa = notice !== undefined && listRecordNotices({ notice, otherNotices }).some(each => each.hasNewCa)
  const keyAdvice = hasOtherCa ? ' Their CAs differ, so add --ca-key with pki/ca.key from the cluster to stop.' : ''
  // Under another CA, that cluster may know nothing of this one.
  const hostOption = hasOtherCa ? ' --host THIS_HOST' : ''
  const remediation = node?.standalone === true
    ? `To keep this one, run \`lockkeeper fence ${clusterId}\` on a node with quorum and the CA keys, even if the ` +
    `other one is gone by now. To keep the other, run \`lockkeeper fence ${ownId}${hostOption}\` there.` +
    `${keyAdvice} Neither deletes data.`
    : 'Compare their data, and decide which cluster to keep. On each host of the other one, stop etcd and join again.'
  return createFinding('SplitBrain', `Clients may reach two clusters (split brain): this one is ${ownId}, and ` +
    `${clusterId} was found at ${peerUrls.join(', ')}.${history} Each may have writes that the other lacks.`,
  remediation)
}

async function readLocalState (
  { node }: DoctorContext
): Promise<{ memberDir: MemberDir, member: AdmittedMember, notice: FenceNotice | undefined } | undefined> {
  const memberDir = node?.memberDir
  if (memberDir === undefined) return undefined
  const member = await readMemberFile(memberDir)
  return isAdmitted(member) ? { memberDir, member, notice: (await readFence(memberDir, member))?.notice } : undefined
}
