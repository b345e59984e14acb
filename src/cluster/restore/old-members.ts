/** What a committed restore does about the clusters that it supersedes: it fences them, and looks for survivors. */
import { urlHost } from '../../lib/net.ts'
import { saveRecords } from '../../member/fencing/files.ts'
import { isAuthenticNotice } from '../../member/fencing/notice.ts'
import { orderStop, sendNotice, supersede } from '../../member/fencing/orders.ts'
import type { Successor } from '../../member/fencing/orders.ts'
import { listRecordNotices } from '../../member/fencing/records.ts'
import type { RestoreRecord } from '../../member/fencing/restore-record.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import type { PlanContext } from '../plan/context.ts'
import type { RestoreHost } from './host.ts'
import { chooseDelivery, classifyOldMembers } from './rules.ts'
import type { DeliveryDecision, Survey } from './rules.ts'
import type { LocalCluster } from './source.ts'
import { findUnverifiedMembers, selectOwnUrls, surveyClusters } from './survey.ts'
import type { KnownCluster } from './survey.ts'

const FENCEABLE_OUTLOOK = 'Keep etcd stopped there until they rejoin. A notice stops them only on a best-effort ' +
  'basis, and a majority of them can take writes before it arrives'
const UNFENCEABLE_OUTLOOK = 'They cannot be fenced without their cluster\'s ID and CA key. Keep them from starting'

export interface FinishOptions {
  readonly host: RestoreHost
  readonly isDrill: boolean
  readonly isForced: boolean
  /** The clusters to which --force does not apply. */
  readonly protectedIds: readonly string[]
  readonly hasNewCa: boolean
  readonly isResumed: boolean
  /** The clusters that the restore supersedes. */
  readonly known: readonly KnownCluster[]
  /** The members that a plain snapshot lists. */
  readonly snapshotPeerUrls: readonly string[]
}

/** A restore whose files are in place. */
export interface Restored extends FinishOptions {
  readonly record: RestoreRecord
  /** The restored member. */
  readonly local: LocalCluster
  readonly successor: Successor
  /** The time of the notices that a binding arbiter has published, in milliseconds since the epoch. */
  readonly chosenAtMs?: number
}

/** Lists the superseded clusters to which --force applies. */
export function listForcedIds ({ record, isForced, protectedIds }: Restored): string[] {
  if (!isForced) return []
  return record.targets.map(({ clusterId }) => clusterId).filter(clusterId => !protectedIds.includes(clusterId))
}

/** Contacts the old members' servers once, and returns the hosts that confirmed that their member is stopped. */
export async function fenceOldMembers (restored: Restored): Promise<string[]> {
  const { host: { memberDir }, record, local, successor, chosenAtMs } = restored
  const forcedIds = listForcedIds(restored)
  const times = { chosenAtMs, stagedAtMs: record.issuedAtMs, nowMs: Date.now() }
  const choose = (clusterId: string): DeliveryDecision =>
    chooseDelivery({ ...times, isForced: forcedIds.includes(clusterId) })
  const records = supersede(record.targets, successor, clusterId => choose(clusterId).atMs)
  await asMemberOwner(memberDir, async () => saveRecords(memberDir, local.member, records))
  const notices = records.flatMap(listRecordNotices)
  const fencedHosts = await Promise.all(record.targets.map(async target => {
    const notice = notices.find(each => each.clusterId === target.clusterId && isAuthenticNotice(each, target.ca.key))
    const deliver = choose(target.clusterId).kind === 'order' ? orderStop : sendNotice
    return notice === undefined ? [] : deliver(target, notice)
  }))
  return [...new Set(fencedHosts.flat())]
}

/** Finds what is running at the old members' addresses, apart from the restored cluster. */
export async function surveyOthers ({ known, snapshotPeerUrls, local }: Restored): Promise<Survey> {
  // Another restore of the same data is probably on the host of an old member, and may have the same CA as this one.
  const peerUrls = [...snapshotPeerUrls, ...known.flatMap(cluster => cluster.peerUrls)]
  const clusters = await surveyClusters([...known, { clusterId: undefined, ca: local.ca, peerUrls, servers: [] }])
  const unverifiedUrls = await findUnverifiedMembers(await omitOwnUrls(snapshotPeerUrls, local), clusters)
  return { clusters: clusters.filter(({ clusterId }) => clusterId !== local.clusterId), unverifiedUrls }
}

/** Names the hosts whose old members could still start. */
export async function warnOfUnfenced (
  restored: Restored, survey: Survey, fencedHosts: readonly string[], { onEvent }: PlanContext
): Promise<void> {
  const { fenceableUrls, unfenceableUrls } = classifyOldMembers(survey, restored.known, restored.snapshotPeerUrls)
  const groups = [
    { peerUrls: fenceableUrls, outlook: FENCEABLE_OUTLOOK },
    { peerUrls: unfenceableUrls, outlook: UNFENCEABLE_OUTLOOK }
  ]
  for (const { peerUrls, outlook } of groups) {
    const hosts = await listUnfencedHosts(restored, peerUrls, fencedHosts)
    if (hosts.length === 0) continue
    const message = `the old members on these hosts are not fenced: ${hosts.join(', ')}. ${outlook}`
    onEvent({ kind: 'warning', code: 'MembersNotFenced', message })
  }
}

async function listUnfencedHosts (
  { host: { arbiter }, local }: Restored, peerUrls: readonly string[], fencedHosts: readonly string[]
): Promise<string[]> {
  const otherUrls = await omitOwnUrls(peerUrls, local)
  const hosts = [...new Set(otherUrls.map(urlHost))]
  return hosts.filter(host => !fencedHosts.includes(host) && !arbiter.notifies(host))
}

async function omitOwnUrls (urls: readonly string[], { member }: LocalCluster): Promise<string[]> {
  const ownUrls = await selectOwnUrls(urls, member.peerUrl)
  return urls.filter(url => !ownUrls.includes(url))
}
