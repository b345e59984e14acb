/** Decides whether a restore is safe, and explains its consequences. These functions perform no I/O. */
import { describeFence } from '../../member/fencing/fence.ts'
import type { SurveyedCluster } from '../../member/restore/survey.ts'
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

/** Lists the reasons not to restore. `--force` overrides all of them. */
export function findBlockers ({ source, local, clusters }: RestoreFacts): RestoreBlocker[] {
  const blockers: RestoreBlocker[] = []
  for (const { clusterId, hasQuorum, running } of clusters) {
    if (hasQuorum === true) {
      const message = `cluster ${clusterId} has quorum (running: ${running.map(({ peerUrl }) => peerUrl).join(', ')})` +
        '. To replace a failed member, or to add this host, run `lockkeeper install member --rejoin TOKEN`'
      blockers.push({ code: 'ClusterHasQuorum', message })
    } else if (hasQuorum === undefined) {
      const message = `cannot check whether cluster ${clusterId} has quorum, because its CA key is not available here`
      blockers.push({ code: 'QuorumUnknown', message })
    }
  }
  const notice = [local, ...clusters].flatMap(cluster => cluster?.notice ?? [])
    .find(({ supersededBy }) => clusters.every(({ clusterId }) => clusterId !== supersededBy))
  if (notice !== undefined) {
    const message = `${describeFence(notice)}. That cluster may be running, and cannot be fenced from here. ` +
      'To join it, run `lockkeeper install member --rejoin TOKEN`'
    blockers.push({ code: 'AlreadyRestored', message })
  }
  if (local !== undefined && local.ca.cert !== source.cluster.ca.cert) {
    const message = `this host is a member of cluster ${local.clusterId}, which has a different CA than the backup`
    blockers.push({ code: 'DataForeign', message })
  }
  const newer = source.file === undefined ? findNewerMember(local, clusters) : undefined
  return newer === undefined ? blockers : [...blockers, { code: 'NewerMemberExists', message: newer }]
}

/** In a cluster of five, two members can survive without quorum, and one of them may have more of the data. */
function findNewerMember (local: RestoreFacts['local'], clusters: RestoreFacts['clusters']): string | undefined {
  const { running = [] } = clusters.find(({ clusterId }) => clusterId === local?.clusterId) ?? {}
  const own = running.find(({ peerUrl }) => peerUrl === local?.peerUrls[0])?.revision
  const newer = running.find(({ revision = 0n }) => own !== undefined && revision > own)
  return newer && `the member at ${newer.peerUrl} has newer data (revision ${newer.revision ?? 0n}, ` +
    `against ${own ?? 0n} here). Run this command on that host`
}

/** Returns why a drill must not run on this host, if it must not. `--force` does not override this. */
export function findDrillBlocker ({ source, local }: Omit<RestoreFacts, 'clusters'>): string | undefined {
  // A cluster from an earlier drill has the backup's CA, another ID, and usually one member.
  if (local === undefined || (local.clusterId !== source.cluster.clusterId && local.peerUrls.length === 1)) {
    return undefined
  }
  return `cannot use --no-fence: this host is a member of cluster ${local.clusterId}, and a drill would replace that ` +
    'member. Use a spare host'
}

/** Describes the restore to the operator, one sentence per line. */
export function describeRestore (
  { source, local, clusters }: RestoreFacts,
  { node, peerUrl, hasNewCa }: { readonly node: string, readonly peerUrl: string, readonly hasNewCa: boolean }
): string[] {
  return [
    `Restore ${source.description}.`,
    source.dataLoss,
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
