/** Decides whether a restore is safe, and explains its consequences. These functions perform no I/O. */
import { fallbackValue, filterSettings, isEtcdSettingName } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { formatUrl, urlHost, urlPort } from '../../lib/net.ts'
import { describeFence } from '../fencing/fence.ts'
import { formatRejoin } from '../remediation.ts'
import type { RestoreRecord } from './commit.ts'
import type { LocalCluster, RestoreSource } from './source.ts'
import type { FenceTarget } from './stage.ts'
import type { SurveyedCluster } from './survey.ts'

export const REJOIN = formatRejoin(undefined, 'install member')
/** The time for a superseded cluster to obey its notice. */
const FENCE_TIMEOUT_MS = 10_000
/** The time for a concurrent restore on another host to notice this one, and to yield. */
const YIELD_TIMEOUT_MS = 60_000

/** What is running at the old members' addresses. Empty for a drill. */
export interface Survey {
  /** The clusters that the restore supersedes. */
  readonly clusters: readonly SurveyedCluster[]
  /** The peer URLs from a plain snapshot at which an unverified server responds. */
  readonly unverifiedUrls: readonly string[]
}

export interface RestoreFacts extends Survey {
  readonly source: Pick<RestoreSource, 'format' | 'clusterId' | 'cas' | 'description' | 'dataLoss' | 'settings'>
  readonly local: Pick<LocalCluster, 'clusterId' | 'ca' | 'peerUrls'> | undefined
}

export interface RestoreBlocker {
  readonly code: 'ClusterHasQuorum' | 'QuorumUnknown' | 'AlreadyRestored' | 'DataForeign' | 'NewerMemberExists'
  readonly message: string
}

/** Lists the clusters that are working, or may be. Restoring would discard their latest writes. */
export function findQuorumBlockers ({ clusters, unverifiedUrls }: Survey): RestoreBlocker[] {
  const blockers: RestoreBlocker[] = []
  for (const { clusterId, quorum, running } of clusters) {
    if (quorum === 'unknown') {
      const message = `cannot check whether cluster ${clusterId} has quorum, because its CA key is not available here`
      blockers.push({ code: 'QuorumUnknown', message })
    } else if (quorum !== 'lost') {
      const message = `cluster ${clusterId} has quorum (running: ${running.map(({ url }) => url).join(', ')}). ` +
        `To replace a failed member, or to add this host, run ${REJOIN}`
      blockers.push({ code: 'ClusterHasQuorum', message })
    }
  }
  if (unverifiedUrls.length > 0) {
    const message = `the snapshot's cluster may still be running at ${unverifiedUrls.join(', ')}, and cannot be ` +
      'fenced. Stop and disable those members first'
    blockers.push({ code: 'QuorumUnknown', message })
  }
  return blockers
}

/** Lists the reasons not to restore. `--force` overrides all of them. */
export function findBlockers (facts: RestoreFacts): RestoreBlocker[] {
  return [...findQuorumBlockers(facts), ...findSuccessors(facts), ...findForeignData(facts), ...findNewerMembers(facts)]
}

/** Lists the clusters that an earlier restore created, that seem to be down, and that the operator may not know of. */
function findSuccessors ({ source, local, clusters }: RestoreFacts): RestoreBlocker[] {
  const blockers: RestoreBlocker[] = []
  for (const { notice } of clusters) {
    if (notice === undefined) continue
    const successor = clusters.find(({ clusterId }) => clusterId === notice.supersededBy)
    // `findQuorumBlockers` reports a successor that has quorum, or may have.
    if (successor?.quorum !== 'lost') continue
    const isSuperseded = successor.notice !== undefined
    const isKnown = successor.clusterId === local?.clusterId || successor.clusterId === source.clusterId
    if (isSuperseded || isKnown) continue
    const message = `${describeFence(notice)}. That cluster may still be running, or have newer data. ` +
      `To join it, run ${REJOIN}`
    blockers.push({ code: 'AlreadyRestored', message })
  }
  return blockers
}

function findForeignData ({ source: { cas: { ca } }, local }: RestoreFacts): RestoreBlocker[] {
  if (local === undefined || ca === undefined || local.ca.cert === ca.cert) return []
  const message = `this host is a member of cluster ${local.clusterId}, which has a different CA than the backup. ` +
    'If that CA was replaced to lock out a host, restoring without --new-ca gives that host access again'
  return [{ code: 'DataForeign', message }]
}

function findNewerMembers (facts: RestoreFacts): RestoreBlocker[] {
  const { ownRevision, others } = compareSurvivors(facts)
  if (ownRevision === undefined) return []
  const blockers: RestoreBlocker[] = []
  for (const { url, revision } of others) {
    if (revision === undefined || revision <= ownRevision) continue
    const message = `the member at ${url} has newer data (revision ${revision}, against ${ownRevision} here). ` +
      'Run this command on that host'
    blockers.push({ code: 'NewerMemberExists', message })
  }
  return blockers
}

/** In a cluster of five, two members can survive without quorum, and one of them may have more of the data. */
function compareSurvivors (
  { source, local, clusters }: RestoreFacts
): { readonly ownRevision: bigint | undefined, readonly others: SurveyedCluster['running'] } {
  if (source.format !== 'local' || local === undefined) return { ownRevision: undefined, others: [] }
  const running = clusters.find(({ clusterId }) => clusterId === local.clusterId)?.running ?? []
  const own = running.find(({ url }) => url === local.peerUrls[0])
  return { ownRevision: own?.revision, others: running.filter(member => member !== own) }
}

/**
 * Lists the clusters that can be fenced, and the addresses to which the servers will keep sending their notices.
 * @param trustedUrls if set, omits the other peer URLs unless a member responded there. A host that is being locked out
 *   can list any URL.
 */
export function listTargets ({ clusters }: Survey, trustedUrls?: readonly string[]): FenceTarget[] {
  return clusters.flatMap(({ clusterId, ca: { key: caKey }, peerUrls: listedUrls, servers, running }) => {
    if (caKey === undefined) return []
    const isRunning = (url: string): boolean => running.some(member => member.url === url)
    const peerUrls = listedUrls.filter(url => trustedUrls === undefined || trustedUrls.includes(url) || isRunning(url))
    // Any etcd client can register a server URL. Unless it served this cluster, use only its port, on a member's host.
    const confirmed = servers.filter(isRunning)
    const ports = new Set(servers.map(urlPort))
    const onMember = peerUrls.slice(0, 1).flatMap(url => [...ports].map(port => formatUrl('https', urlHost(url), port)))
    return [{ clusterId, caKey, peerUrls, servers: [...confirmed, ...onMember] }]
  })
}

/** Another cluster that serves the same data as a restored member. */
export interface Rival {
  /** Undefined if it cannot be verified. */
  readonly clusterId: string | undefined
  readonly url: string
}

/** The only cluster that may run on a group of hosts, according to the system that manages them. */
export interface Claimant extends Rival {
  readonly clusterId: string
  /** As that system reports it, even if this host cannot reach or verify the cluster. */
  readonly hasQuorum: boolean
}

/** Reports whether a restore may take the claim from a cluster. It may not from a restore that has overtaken it. */
export function canSupersede ({ clusterId, fences, predecessorId }: RestoreRecord, claimedId: string): boolean {
  // A member that this restore has fenced may already have recorded the new cluster.
  return [clusterId, predecessorId, ...fences.map(({ notice }) => notice.clusterId)].includes(claimedId)
}

/** Reports whether an interrupted restore must yield to the cluster that has the claim now. */
export function mustYield (record: RestoreRecord, { clusterId, hasQuorum }: Claimant, isForced: boolean): boolean {
  return !canSupersede(record, clusterId) || (hasQuorum && !isForced && clusterId !== record.clusterId)
}

/** Lists the clusters that a restored member must not run beside, by URL. With --force, they must be verified. */
export function findRivals ({ clusters, unverifiedUrls }: Survey, ownClusterId: string, isForced: boolean): Rival[] {
  const rivals: Rival[] = []
  if (!isForced) rivals.push(...unverifiedUrls.map(url => ({ clusterId: undefined, url })))
  for (const { clusterId, quorum, running: [member], peerUrls: [namedUrl] } of clusters) {
    if (clusterId === ownClusterId || member === undefined) continue
    // Another restore with --new-ca cannot be verified, but its notice is signed by the old CA.
    const isSuccessor = clusters.some(({ notice }) => notice?.supersededBy === clusterId)
    if (quorum === 'present') rivals.push({ clusterId, url: member.url })
    else if (quorum === 'reported' && isSuccessor && !isForced) rivals.push({ clusterId, url: namedUrl ?? member.url })
  }
  return rivals.sort((a, b) => a.url < b.url ? -1 : 1)
}

/**
 * Returns how long a restored member waits for a rival to stop, before it stops instead. Of two concurrent restores,
 * the one with the lower peer URL waits, and the other yields at once.
 * @param fencedIds the clusters that this restore has sent a notice
 */
export function chooseWaitMs (rival: Rival, ownPeerUrl: string, fencedIds: readonly string[]): number {
  if (rival.clusterId !== undefined && fencedIds.includes(rival.clusterId)) return FENCE_TIMEOUT_MS
  return ownPeerUrl < rival.url ? YIELD_TIMEOUT_MS : 0
}

/** Returns the settings of the restored cluster. */
export function chooseSettings (
  { settings, databaseBytes }: Pick<RestoreSource, 'settings' | 'databaseBytes'>,
  { hasNewCa, isDrill }: { readonly hasNewCa: boolean, readonly isDrill: boolean }
): Settings {
  const kept = new Map(Object.entries(settings))
  for (const name of kept.keys()) {
    // The host that is being locked out could write these. Applications may depend on etcd's flags, so those stay.
    if (hasNewCa && !isEtcdSettingName(name)) kept.delete(name)
  }
  // Otherwise the drill's tokens would point to the original cluster.
  if (isDrill) kept.delete('external-url')
  // A full database would reject the writes of the restore itself. A negative quota is unlimited.
  const quotaBytes = Number(kept.get('quota-backend-bytes') ?? fallbackValue('quota-backend-bytes'))
  if (quotaBytes > 0 && databaseBytes > 0.9 * quotaBytes) kept.set('quota-backend-bytes', String(2 * databaseBytes))
  return filterSettings(Object.fromEntries(kept))
}

export interface RestoreChoices {
  readonly node: string
  readonly peerUrl: string
  readonly settings: Settings
  readonly hasNewCa: boolean
  readonly isDrill: boolean
  readonly isForced: boolean
}

/** Describes the restore to the operator, one sentence per line. */
export function describeRestore (facts: RestoreFacts, choices: RestoreChoices): string[] {
  const { source, local } = facts
  const lines = [`Restore ${source.description}.`, source.dataLoss]
  const { ownRevision, others } = compareSurvivors(facts)
  for (const { url, revision } of others) {
    if (revision !== undefined && ownRevision !== undefined) continue
    lines.push(`The member at ${url} is running too, and may have newer data. The revisions are unknown.`)
  }
  lines.push(`Start a new cluster with ${choices.node} at ${choices.peerUrl} as its only member.`)
  if (local !== undefined) lines.push('Stop the member on this host. Its data is renamed, not deleted.')
  lines.push(...describeFencing(facts, choices))
  if (choices.hasNewCa) {
    lines.push('Use new CAs, and disable etcd\'s authentication. All members and clients need new certificates.')
  }
  const kept = formatSettings(choices.settings)
  const dropped = formatSettings(source.settings).filter(setting => !kept.includes(setting))
  lines.push(kept.length === 0 ? 'Use the default settings.' : `Use these settings: ${kept.join(' ')}`)
  if (dropped.length > 0) lines.push(`Discard these settings: ${dropped.join(' ')}`)
  lines.push('Delete all join tokens. Bump the revision and mark it compacted, so that watching clients resync.')
  return lines
}

function describeFencing ({ source, clusters }: RestoreFacts, { isDrill, isForced }: RestoreChoices): string[] {
  if (isDrill) return ['Do not fence the original cluster. Keep its clients away from this one.']
  const lines = clusters.map(({ clusterId, ca, peerUrls }) => {
    const members = peerUrls.join(', ')
    if (ca.key === undefined) return `Cluster ${clusterId} cannot be fenced without its CA key. First stop: ${members}.`
    return `Fence cluster ${clusterId}${isForced ? ', even if it is serving' : ' unless it is serving'}: ${members}.`
  })
  if (source.clusterId === undefined) {
    lines.push('A plain snapshot does not identify its cluster, so members that are down now will not be fenced.')
  } else if (source.format !== 'local') {
    lines.push('If this backup was restored before, that cluster is fenced only if it uses one of these addresses.')
  }
  return lines
}

function formatSettings (settings: Settings): string[] {
  return Object.entries(settings).map(([name, value]) => `${name}=${value}`)
}
