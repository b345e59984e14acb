/** Decides whether a restore is safe, and explains its consequences. These functions perform no I/O. */
import { describeFence } from '../fencing/fence.ts'
import type { SurveyedCluster } from './survey.ts'
import type { LocalCluster, RestoreSource } from './source.ts'

export interface RestoreFacts {
  readonly source: Pick<RestoreSource, 'cluster' | 'description' | 'dataLoss' | 'file'>
  readonly local: Pick<LocalCluster, 'clusterId' | 'ca' | 'peerUrls' | 'notice'> | undefined
  /** The clusters that the restore supersedes. Empty for a drill. */
  readonly clusters: readonly SurveyedCluster[]
}

export interface RestoreBlocker {
  readonly code: 'ClusterHasQuorum' | 'QuorumUnknown' | 'AlreadyRestored' | 'DataForeign' | 'NewerMemberExists'
  readonly message: string
}

/** Lists the clusters that are working, or may be. Restoring would discard their latest writes. */
export function findQuorumBlockers (clusters: RestoreFacts['clusters']): RestoreBlocker[] {
  return clusters.flatMap(({ clusterId, hasQuorum, running }): RestoreBlocker[] => {
    if (hasQuorum === undefined) {
      const message = `cannot check whether cluster ${clusterId} has quorum, because its CA key is not available here`
      return [{ code: 'QuorumUnknown', message }]
    }
    const message = `cluster ${clusterId} has quorum (running: ${running.map(({ url }) => url).join(', ')}). ` +
      'To replace a failed member, or to add this host, run `lockkeeper install member --rejoin --token-file -`'
    return hasQuorum ? [{ code: 'ClusterHasQuorum', message }] : []
  })
}

/** Lists the reasons not to restore. `--force` overrides all of them. */
export function findBlockers (facts: RestoreFacts): RestoreBlocker[] {
  const { source, local, clusters } = facts
  const blockers = findQuorumBlockers(clusters)
  const notice = [local, ...clusters].flatMap(cluster => cluster?.notice ?? [])
    .find(({ supersededBy }) => clusters.every(({ clusterId }) => clusterId !== supersededBy))
  if (notice !== undefined) {
    const message = `${describeFence(notice)}. That cluster may be running, and cannot be fenced from here. ` +
      'To join it, run `lockkeeper install member --rejoin --token-file -`'
    blockers.push({ code: 'AlreadyRestored', message })
  }
  if (local !== undefined && local.ca.cert !== source.cluster.ca.cert) {
    const message = `this host is a member of cluster ${local.clusterId}, which has a different CA than the backup. ` +
      'If that CA was replaced to lock out a host, restoring without --new-ca gives that host access again'
    blockers.push({ code: 'DataForeign', message })
  }
  const { ownRevision, others } = compareSurvivors(facts)
  const newer = others.find(({ revision = 0n }) => ownRevision !== undefined && revision > ownRevision)
  if (newer !== undefined) {
    const message = `the member at ${newer.url} has newer data (revision ${newer.revision ?? 0n}, ` +
      `against ${ownRevision ?? 0n} here). Run this command on that host`
    blockers.push({ code: 'NewerMemberExists', message })
  }
  return blockers
}

/** In a cluster of five, two members can survive without quorum, and one of them may have more of the data. */
function compareSurvivors (
  { source, local, clusters }: RestoreFacts
): { readonly ownRevision: bigint | undefined, readonly others: SurveyedCluster['running'] } {
  const cluster = clusters.find(({ clusterId }) => source.file === undefined && clusterId === local?.clusterId)
  const own = cluster?.running.find(({ url }) => url === local?.peerUrls[0])
  return { ownRevision: own?.revision, others: cluster?.running.filter(member => member !== own) ?? [] }
}

/** Describes the restore to the operator, one sentence per line. */
export function describeRestore (
  facts: RestoreFacts,
  { node, peerUrl, hasNewCa }: { readonly node: string, readonly peerUrl: string, readonly hasNewCa: boolean }
): string[] {
  const { source, local, clusters } = facts
  const { ownRevision, others } = compareSurvivors(facts)
  return [
    `Restore ${source.description}.`,
    source.dataLoss,
    ...others.filter(({ revision }) => revision === undefined || ownRevision === undefined)
      .map(({ url }) => `The member at ${url} is running too, and may have newer data. The revisions are unknown.`),
    `Start a new cluster with ${node} at ${peerUrl} as its only member.`,
    ...local === undefined ? [] : ['Stop the member on this host. Its data is renamed, not deleted.'],
    ...clusters.length === 0
      ? ['Do not fence the original cluster. Keep its clients away from this one: both accept the same certificates.']
      : clusters.map(({ clusterId, ca, peerUrls }) => ca.key === undefined
          ? `Cluster ${clusterId} cannot be fenced without its CA key. Stop its members first: ${peerUrls.join(', ')}.`
          : `Fence cluster ${clusterId}, which stops its members permanently: ${peerUrls.join(', ')}.`),
    ...hasNewCa ? ['Create new CAs. All members and clients need new certificates.'] : [],
    'Delete all join tokens. Bump the revision and mark it compacted, so that watching clients resync.'
  ]
}
