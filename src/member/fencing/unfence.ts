/** Lets an operator choose a fenced cluster again. That is a fence in the other direction. */
import { RefusedError } from '../../lib/errors.ts'
import { hostOrUrl } from '../../lib/net.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { listSigners } from '../../pki/trust/trust.ts'
import type { FenceNotice } from '../api/fence-schemas.ts'
import { listOrigins } from '../etcd/clusters.ts'
import type { Platform, UnfenceRequest } from '../platform.ts'
import { readTrust } from '../state/certificates.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { ignoreUnreadableData } from '../storage/data-file.ts'
import { readLocalMember } from '../storage/local-member.ts'
import { httpFenceClient } from './client.ts'
import { canRegainQuorum } from './evidence.ts'
import { listPeerApiUrls, pollPeers, readKnownPeers } from './fence.ts'
import { liftFence, readFence, readSavedRecords, readServedAtMs, recordService, saveRecords } from './files.ts'
import { prepareOrders } from './orders.ts'
import { signRecord } from './records.ts'
import type { ClusterAddresses, FenceRecord } from './records.ts'
import { isInFuture, issueTimeMs, listCurrentSuccessors, timeAfter } from './rules.ts'
import { requireStopped, stopCluster, toPeerUrls } from './stop.ts'

/** A fenced member, and the operator's command. */
interface Undo extends UnfenceRequest, Pick<Platform, 'memberDir' | 'remedies'> {
  readonly member: AdmittedMember
  readonly peers: ClusterAddresses
}

/**
 * Fences the clusters that have replaced the member's own, and then lifts the fence on this host. Idempotent.
 * @param nextStep a sentence on how the member starts again
 * @returns sentences on the outcome, or undefined if the member is not fenced and no notice would stop it
 * @throws RefusedError if that could leave no cluster, unless the request is forced
 * @throws LockkeeperError if one of those clusters was not seen to stop. The member stays fenced.
 */
export async function unfenceHost (
  { memberDir, remedies }: Pick<Platform, 'memberDir' | 'remedies'>, member: AdmittedMember, request: UnfenceRequest,
  nextStep: string
): Promise<string | undefined> {
  const { clusterId } = member
  const undo = { ...request, memberDir, remedies, member, peers: await readKnownPeers(memberDir, member) }
  const fence = await readFence(memberDir, member)
  // The peers may hold other notices than this member, if several restores have superseded their cluster.
  const extraServers = listPeerApiUrls(toPeerUrls(request.hosts), undo.peers.servers)
  const { notices, claimedIds, ...evidence } =
    await pollPeers(memberDir, member, { notices: fence && [fence.notice], extraServers })
  const servedAtMs = Math.max(evidence.servedAtMs, await readServedAtMs(memberDir, member))
  const isSuperseded = notices.some(notice => notice.clusterId === clusterId && issueTimeMs(notice) > servedAtMs)
  if (fence === undefined && !isSuperseded) return undefined

  // A successor that is silent or has no quorum now may be back by the time that an order reaches it.
  let consent = claimedIds.length > 0 ? requireConsent(undo, claimedIds) : undefined
  await consent
  const nowMs = Date.now()
  const atMs = timeAfter(notices.filter(notice => !isInFuture(issueTimeMs(notice), nowMs)), nowMs)
  const stopped = []
  for (const notice of listCurrentSuccessors(notices, claimedIds)) {
    const beforeStop = async (): Promise<void> => consent ??= requireConsent(undo, [notice.supersededBy])
    stopped.push(await stopSuccessor(undo, notice, atMs, beforeStop))
  }
  // Write these records only after the successors have stopped, because either one lifts the peers' notice fences.
  await saveRecords(memberDir, member, stopped.flatMap(({ record }) => record ?? []))
  await recordService(memberDir, member, atMs)
  await liftFence(memberDir)
  return [...stopped.map(({ outcome }) => outcome), `${member.node} is no longer fenced. ${nextStep}.`].join(' ')
}

/** Asks before a cluster is stopped, and refuses if that could leave none. */
async function requireConsent (undo: Undo, successorIds: readonly string[]): Promise<void> {
  const { member, peers, isForced, confirm } = undo
  const successors = successorIds.join(' and ')
  const members = [member.peerUrl, ...peers.peerUrls]
  // Without its data, this member does not even know how many others there are.
  const stored = await readLocalMember(undo.memberDir.findEtcdDir()).catch(ignoreUnreadableData)
  const presentUrls = stored === undefined ? [] : [member.peerUrl, ...await findPresentPeers(undo)]
  if (!isForced && !canRegainQuorum(members, presentUrls)) {
    const missingHosts = members.filter(url => !presentUrls.includes(url)).map(hostOrUrl)
    throw new RefusedError(`refusing to unfence: that would stop cluster ${successors}, which is running, but ` +
      `cluster ${member.clusterId} needs data that was not found on ${missingHosts.join(', ')}`, {
      code: 'ClusterHasQuorum',
      hint: 'Boot those hosts if they are off. A fenced `lockkeeper run` cannot be found, so if they have ' +
        'their data, add --force',
      runbook: '"Undo a fence" in docs/backup.md'
    })
  }
  await confirm(`Stop cluster ${successors}, which is running? Its data is kept, but not merged.`)
}

/** Lists the peers whose host says that it still has the data of this cluster. */
async function findPresentPeers ({ member, peers: { peerUrls, servers } }: Undo): Promise<string[]> {
  const arePresent = await Promise.all(peerUrls.map(async url => {
    const reports = await Promise.all(listPeerApiUrls([url], servers).map(httpFenceClient.fetchReport))
    return reports.some(({ clusterId }) => clusterId === member.clusterId)
  }))
  return peerUrls.filter((_, index) => arePresent[index])
}

/** Stops one successor. Returns a record against it only if this host has the CA keys of both clusters. */
async function stopSuccessor (
  undo: Undo, { supersededBy: clusterId, peerUrl, hasNewCa }: FenceNotice, atMs: number,
  beforeStop: () => Promise<void>
): Promise<{ readonly outcome: string, readonly record: FenceRecord | undefined }> {
  const { memberDir, remedies, member, peers, hosts, isAssumedLost, otherCaKey } = undo
  // This cluster may once have replaced the successor, and the new record takes the place of that one.
  const previous = (await readSavedRecords(memberDir, member)).find(({ notice }) => notice.clusterId === clusterId)
  const addresses = {
    // The successor has probably reused the hosts of this cluster.
    peerUrls: [peerUrl, ...toPeerUrls(hosts), ...previous?.peerUrls ?? [], ...peers.peerUrls],
    servers: listOrigins([...previous?.servers ?? [], ...peers.servers])
  }
  const { ca } = await readTrust(memberDir)
  const caKeys = otherCaKey === undefined ? listSigners(ca).map(({ key }) => key) : [otherCaKey]
  const orders = prepareOrders(clusterId, caKeys, { ...member, caKey: ca?.key }, atMs)
  const request = { clusterId, ...addresses, member, isAssumedLost, beforeStop }
  const result = await stopCluster({ ...request, prepareOrders: async () => orders })
  const outcome = requireStopped(result, remedies)
  const hasWrongKey = hasNewCa === true && otherCaKey === undefined
  const [notice, ...others] = orders.map(order => order.notice)
  if (notice === undefined || ca?.key === undefined || hasWrongKey) return { outcome, record: undefined }
  return { outcome, record: { ...signRecord(notice, result, ca.key, others), unfencedBy: describeInvoker() } }
}
