/** Lets an operator choose a fenced cluster again. */
import type { FenceNotice } from '../../api/schemas.ts'
import { RefusedError } from '../../lib/errors.ts'
import { urlHost } from '../../lib/net.ts'
import type { Platform } from '../platform.ts'
import type { Remedies } from '../remedies.ts'
import { readKnownServers } from '../state/cluster-cache.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { fetchFenceReport } from './client.ts'
import { listApiUrls, pollPeers } from './fence.ts'
import { liftFence, readFence, readServedAtMs, recordService } from './files.ts'
import { isInFuture, issueTimeMs, timeAfter } from './rules.ts'

/**
 * Lifts the fence on this host. That counts as serving, so no earlier notice stops the member again. Idempotent.
 * @returns false if the member was not fenced, and no notice would have stopped it
 * @throws RefusedError if a cluster that superseded it is serving, unless `isForced`
 */
export async function unfenceHost (
  { dataDir, remedies }: Pick<Platform, 'dataDir' | 'remedies'>, member: AdmittedMember, isForced: boolean
): Promise<boolean> {
  const fence = await readFence(dataDir, member)
  // The peers may hold other notices than this member, if several restores have superseded their cluster.
  const evidence = await pollPeers(dataDir, member)
  const servedAtMs = Math.max(evidence.servedAtMs, await readServedAtMs(dataDir, member))
  const notices = evidence.notices.filter(notice => notice.clusterId === member.clusterId && issueTimeMs(notice) > servedAtMs)
  if (fence !== undefined) notices.push(fence.notice)
  if (notices.length === 0) return false
  if (!isForced) await checkSuccessorsDown(notices, await readKnownServers(dataDir, member), remedies)
  const nowMs = Date.now()
  const pastNotices = notices.filter(notice => !isInFuture(issueTimeMs(notice), nowMs))
  await recordService(dataDir, member, timeAfter(pastNotices, nowMs))
  await liftFence(dataDir)
  return true
}

/** An unverified report is enough here, because a refusal changes nothing. */
async function checkSuccessorsDown (
  notices: readonly FenceNotice[], servers: readonly string[], remedies: Remedies
): Promise<void> {
  const urls = listApiUrls({ peerUrls: notices.map(({ peerUrl }) => peerUrl), servers })
  const servingIds = (await Promise.all(urls.map(fetchFenceReport))).map(({ servingClusterId }) => servingClusterId)
  const notice = notices.find(({ supersededBy }) => servingIds.includes(supersededBy))
  if (notice === undefined) return
  throw new RefusedError(`refusing to unfence: cluster ${notice.supersededBy} is serving, and has the writes since ` +
    `${notice.issuedAt}. To avoid a split brain, first stop its nodes, such as those on ` +
    `${urlHost(notice.peerUrl)}: ${remedies.stopNodes}. To run both, use --force`,
  { code: 'ClusterHasQuorum' })
}
