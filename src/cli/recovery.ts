/** Findings about the aftermath of a restore or a removal, which etcd's own state does not show. */
import { describeOutage } from '../admission/responses.ts'
import { hexId, memberId } from '../admission/rules/types.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import type { FenceNotice } from '../api/schemas.ts'
import { errorFinding, unavailableFinding } from '../diagnostics/findings.ts'
import type { Finding } from '../diagnostics/findings.ts'
import { findRunningClusters } from '../etcd/probe/clusters.ts'
import type { EtcdHttpClient } from '../etcd/probe/http-client.ts'
import { findRejoinCommand } from '../member/directory.ts'
import { describeFence, readFence, readKnownPeers } from '../member/fencing/fence.ts'
import { readFenceRecords } from '../member/fencing/records.ts'
import { rejoinHint } from '../member/remediation.ts'
import { readMemberFile } from '../member/state-file.ts'
import type { MemberFile } from '../member/state-file.ts'
import type { Cluster } from './cluster.ts'

/** Explains why etcd is unavailable. A member that was fenced or removed is down on purpose. */
export async function diagnoseOutage (cluster: Cluster): Promise<Finding> {
  const { dataDir, member, notice } = await readLocalState(cluster) ?? {}
  if (dataDir === undefined || member === undefined || (notice === undefined && member.phase !== 'left')) {
    return unavailableFinding(describeOutage(cluster.views))
  }
  const state = notice === undefined ? 'left its cluster or was removed from it' : `is fenced: ${describeFence(notice)}`
  return errorFinding(notice === undefined ? 'MemberRemoved' : 'MemberFenced', `${member.node} ${state}.`,
    `${rejoinHint(member.memberId, findRejoinCommand(dataDir))}.`)
}

/**
 * Reports other clusters that run under this cluster's CA, at the addresses of its members or of the members that it
 * superseded. Clients cannot tell such clusters apart.
 * @param peerClient must use the cluster's CA and a peer certificate
 */
export async function diagnoseSplitBrain (
  cluster: Cluster, view: ClusterView | undefined, peerClient: EtcdHttpClient
): Promise<Finding[]> {
  const local = await readLocalState(cluster)
  const ownId = view === undefined ? local?.member.clusterId : hexId(memberId(view.clusterId))
  // A fenced member is not running, so it cannot be part of a split brain.
  if (ownId === undefined || local?.notice !== undefined) return []
  const records = view && await readFenceRecords(cluster.deps.store)
  const peerUrls = [
    ...view?.members ?? [],
    ...records?.ok === true ? records.value : [],
    ...view === undefined && local !== undefined ? [await readKnownPeers(local.dataDir, local.member)] : []
  ].flatMap(source => source.peerUrls)
  const clusters = await findRunningClusters(peerClient, peerUrls)
  return clusters.filter(({ clusterId }) => clusterId !== ownId).map(({ clusterId, respondingUrls }) => errorFinding(
    'SplitBrain',
    `Two clusters share this CA (split brain): this one is ${ownId}, and ${clusterId} is running at ` +
    `${respondingUrls.join(', ')}.`,
    'Decide which cluster to keep. On each host of the other one, stop etcd and join again' +
    (cluster.node?.standalone === true ? ' with `lockkeeper install member --rejoin --token-file -`.' : '.')
  ))
}

async function readLocalState (
  { node }: Cluster
): Promise<{ dataDir: string, member: MemberFile, notice: FenceNotice | undefined } | undefined> {
  const dataDir = node?.memberDir
  if (dataDir === undefined) return undefined
  const member = await readMemberFile(dataDir)
  return member && { dataDir, member, notice: await readFence(dataDir, member) }
}
