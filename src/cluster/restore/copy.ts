/** Gathers the facts for {@link decideCopy}, and applies its decision to the source of a restore. */
import type { Settings } from '../../config/settings.ts'
import { readRestoreRecord } from '../../member/fencing/restore-record.ts'
import { readClusterCache } from '../../member/state/cluster-cache.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { decideCopy, listLineage } from './copy-rules.ts'
import type { ClusterTraits, CopyReason } from './copy-rules.ts'
import type { RestoreHost } from './host.ts'
import { openLocalData } from './source.ts'
import type { LocalCluster, RestoreSource } from './source.ts'

interface OwnCluster extends ClusterTraits {
  readonly settings: Settings
}

/** Returns a backup as this node may restore it: unchanged, or as a copy. */
export async function admitBackup (
  host: RestoreHost, backup: RestoreSource, local: LocalCluster | undefined
): Promise<RestoreSource> {
  const own = await readOwnCluster(host, local)
  const source = {
    lineage: listLineage(backup.clusterId, backup.history),
    members: backup.members,
    caCert: backup.cas.ca?.cert,
    externalUrl: backup.settings?.['external-url']
  }
  const decision = decideCopy({ source, own, isOutside: host.isOutside })
  return decision.kind === 'copy' ? toCopy(backup, decision.reason) : backup
}

/** Returns the settings of the cluster to which this node belongs, as of its last sync. Empty if there is none. */
export async function readOwnSettings (host: RestoreHost, local: LocalCluster | undefined): Promise<Settings> {
  return (await readOwnCluster(host, local))?.settings ?? {}
}

/** Reports whether the member in a host's directory has been copied there, and so is not this node's own. */
export function isCopiedMember ({ isOutside }: RestoreHost, { member, ca }: LocalCluster): boolean {
  const source = { lineage: [member.clusterId], members: [member.peerUrl], caCert: ca.cert, externalUrl: undefined }
  return decideCopy({ source, own: undefined, isOutside }).kind === 'copy'
}

/**
 * Describes a copied member as a source.
 * @throws UsageError if it has no data
 */
export async function openCopiedMember (memberDir: MemberDir, copied: LocalCluster): Promise<RestoreSource> {
  const copy = toCopy(await openLocalData(memberDir, copied), 'other-release')
  return { ...copy, dataLoss: 'It lacks the writes that this member had not received when it was copied.' }
}

/** Keeps the data and the CAs, and removes the ID and the members' addresses, by which the original would be fenced. */
function toCopy (original: RestoreSource, copyReason: CopyReason): RestoreSource {
  return {
    ...original,
    description: `a copy of ${original.description}`,
    copyReason,
    clusterId: undefined,
    history: [],
    members: [],
    peerUrls: [],
    servers: []
  }
}

/** A node whose member has left, or was uninstalled, belongs to no cluster, although the files remain. */
async function readOwnCluster (host: RestoreHost, local: LocalCluster | undefined): Promise<OwnCluster | undefined> {
  if (local === undefined || local.member.phase === 'left') return undefined
  if (!await host.hasMember()) return undefined
  const { memberDir } = host
  return asMemberOwner(memberDir, async () => {
    const { settings } = await readClusterCache(memberDir)
    const notices = local.notice === undefined ? local.history : [...local.history, local.notice]
    const lineage = [...listLineage(local.clusterId, notices), ...await listPendingTargets(memberDir, local)]
    return { lineage, members: local.peerUrls, caCert: local.ca.cert, externalUrl: settings['external-url'], settings }
  })
}

/** An interrupted restore may not have saved its notices yet. */
async function listPendingTargets (memberDir: MemberDir, local: LocalCluster): Promise<string[]> {
  const record = await readRestoreRecord(memberDir)
  return record?.clusterId === local.clusterId ? record.targets.map(({ clusterId }) => clusterId) : []
}
