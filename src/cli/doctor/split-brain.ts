/** Finds other clusters with a copy of this one's data, which etcd's own state does not show. */
import type { ClusterView } from '../../admission/rules/types.ts'
import type { ViewCache } from '../../admission/view.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { fetchPeerMembers } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import { findRunningClusters } from '../../member/etcd/clusters.ts'
import { readKnownPeers } from '../../member/fencing/fence.ts'
import { listRecordNotices, NO_FENCES } from '../../member/fencing/records.ts'
import type { ClusterAddresses, FenceRecord, FenceState } from '../../member/fencing/records.ts'
import { readMemberFences } from '../../member/fencing/state.ts'
import { listFormerPeerUrls } from '../../server/k0s/controllers.ts'
import type { StartRecord } from '../../server/k0s/record-rules.ts'
import { readLocalMember } from './context.ts'
import type { DoctorContext, LocalMember } from './context.ts'
import { diagnoseFencing, surveyFencing } from './fencing.ts'
import type { FencingSurvey } from './fencing.ts'

/** Another cluster with a copy of this one's data. */
interface OtherCluster extends ClusterAddresses, Pick<FenceRecord, 'otherNotices'> {
  readonly clusterId: string
  /** The notice between the two clusters, if there is one. */
  readonly notice?: FenceNotice | undefined
}

/** Reads the fencing state of the cluster, if it is standalone and the local member responds. */
export async function readClusterFences (cluster: DoctorContext, ownId: string): Promise<FenceState> {
  return await tryReadFences(cluster, ownId) ?? NO_FENCES
}

async function tryReadFences ({ node, deps }: DoctorContext, ownId: string): Promise<FenceState | undefined> {
  if (node?.standalone !== true || node.memberDir === undefined) return NO_FENCES
  return readMemberFences(node.memberDir, { clusterId: ownId }, deps.store)
}

/** Reports the conflicts that the servers have recorded. Contacts no other cluster. */
export async function diagnoseConflicts (cluster: DoctorContext, view: ClusterView): Promise<Finding[]> {
  const ownId = hexId(memberId(view.clusterId))
  const state = await tryReadFences(cluster, ownId)
  return state?.conflicts.map(rival => splitBrainFinding(cluster, ownId, rival)) ?? diagnoseUnreadFences(view)
}

/** An outage has a finding of its own. */
function diagnoseUnreadFences (view: ClusterView | undefined): Finding[] {
  if (view?.stale !== false) return []
  return [createFinding('CheckIncomplete', 'Cannot read whether the servers have recorded a split brain.',
    'Repeat this command. That needs a response from etcd, and the member\'s CA certificate.')]
}

/**
 * Reports the recorded conflicts, any other cluster that runs under this one's CA, and the state of fencing.
 * @param peerClient must use the cluster's CA and a peer certificate
 */
export async function diagnoseRecovery (
  cluster: DoctorContext, view: ClusterView | undefined, peerClient: EtcdHttpClient
): Promise<Finding[]> {
  const local = await readLocalMember(cluster)
  const survey = local && await surveyFencing(local.memberDir, local.member)
  const splitBrains = await diagnoseSplitBrain(cluster, view, peerClient, local, survey)
  return survey === undefined ? splitBrains : [...splitBrains, ...diagnoseFencing(survey)]
}

/** Reports the other clusters. The survey's notices reveal successors that no server of this one has recorded. */
async function diagnoseSplitBrain (
  cluster: DoctorContext, view: ClusterView | undefined, peerClient: EtcdHttpClient, local: LocalMember | undefined,
  survey: FencingSurvey | undefined
): Promise<Finding[]> {
  const ownId = view === undefined ? local?.member.clusterId : hexId(memberId(view.clusterId))
  // A fenced member is not running, so it cannot be part of a split brain.
  if (ownId === undefined || survey?.fence !== undefined) return []
  const state = view === undefined ? NO_FENCES : await tryReadFences(cluster, ownId)
  let members: ReadonlyArray<Pick<ClusterAddresses, 'peerUrls'>> = []
  if (view !== undefined) members = view.members
  else if (local !== undefined) members = [await readKnownPeers(local.memberDir, local.member)]
  const { notices = [], servingIds = [] } = survey ?? {}
  const successors = { peerUrls: notices.map(({ peerUrl }) => peerUrl) }
  const rivals = await findOtherClusters(ownId, [...members, successors], state ?? NO_FENCES, peerClient)
  // A successor with a new CA cannot be verified at its peer port.
  for (const notice of notices) {
    const { supersededBy: clusterId, peerUrl, hasNewCa } = notice
    const isUnlisted = hasNewCa === true && !rivals.some(rival => rival.clusterId === clusterId)
    if (!isUnlisted || !servingIds.includes(clusterId)) continue
    rivals.push({ clusterId, peerUrls: [peerUrl], servers: [], notice })
  }
  const findings = rivals.map(rival => splitBrainFinding(cluster, ownId, rival))
  return state === undefined ? [...findings, ...diagnoseUnreadFences(view)] : findings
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

/**
 * Reports an etcd under this cluster's CA at the address of a former k0s controller that is no member. IDs are not
 * compared, because two restores of one backup, or two forced recoveries, can have the same.
 * @param peerClient must use the cluster's CA and a peer certificate
 */
export async function checkFormerControllers (
  record: StartRecord | undefined, views: Pick<ViewCache, 'latest' | 'refresh'>, peerClient: EtcdHttpClient
): Promise<Finding[]> {
  const view = views.latest()
  if (view === undefined) return []
  const formerUrls = listFormerPeerUrls(record, view.members)
  const responses = await Promise.all(formerUrls.map(async url => fetchPeerMembers(peerClient, url, READ_TIMEOUT_MS)))
  const runningUrls = formerUrls.filter((_url, index) => responses[index] !== undefined)
  if (runningUrls.length === 0) return []

  // A controller may have rejoined since the first read.
  const { members } = await views.refresh() ?? view
  const urls = listFormerPeerUrls(record, members).filter(url => runningUrls.includes(url))
  if (urls.length === 0) return []
  const message = 'Clients may reach two clusters (split brain): a former controller is not a member of this ' +
    `cluster, but runs an etcd under the same CA at ${urls.join(', ')}. Each may have writes that the other lacks.`
  return [createFinding('SplitBrain', message, 'Compare their data before you stop or rejoin any controller.')]
}
