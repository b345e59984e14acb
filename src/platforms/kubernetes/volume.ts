/** Reads and changes what is on a pod's volume. */
import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import { bootstrapCluster, canBootstrapIn, splitSharedFlags } from '../../cluster/bootstrap/bootstrap.ts'
import { tryCas } from '../../cluster/bootstrap/trial.ts'
import { findUnfinishedRestore } from '../../cluster/restore/source.ts'
import { defaultDataDir } from '../../config/options.ts'
import { parseSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import * as durable from '../../lib/durable.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { readStateFile } from '../../lib/state-file.ts'
import { readFence } from '../../member/fencing/files.ts'
import { isHalfApplied, writeRestoreRecord } from '../../member/fencing/restore-record.ts'
import { moveEtcdDataAside, readDataIds } from '../../member/state/directory.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { serverMemberDir } from '../../member/state/discovery.ts'
import { listForeignEntries } from '../../member/state/foreign-data.ts'
import { readMemberFile, removeMemberFile } from '../../member/state/member-file.ts'
import { asideSuffix, hasWal } from '../../member/storage/data-dir.ts'
import { ignoreUnreadableData } from '../../member/storage/data-file.ts'
import { readLocalMember } from '../../member/storage/local-member.ts'
import { createClusterPki } from '../../pki/trust/pki-dir.ts'
import { serverFilePath } from '../../server/server-file.ts'
import type { PodContext } from './context.ts'
import { listChangedSources } from './imports.ts'
import { readRootPassword } from './passwords.ts'
import { podUrl } from './pod.ts'
import type { Pod } from './pod.ts'
import { isOwnMember } from './rules.ts'
import type { Volume, VolumeOwner } from './rules.ts'

/** Holds the volume's random ID while it takes part in a bootstrap. Data beside it has never been served. */
export const VOLUME_ID_FILE = 'volume-id'

/** Returns the mount point of the volume of the pod in which a command runs under `kubectl exec`. */
export function podVolumeDir (): string {
  return process.env['LOCKKEEPER_DATA_DIR'] ?? defaultDataDir(process.env)
}

/** Returns the member directory on {@link podVolumeDir}. */
export function podMemberDir (): MemberDir {
  return serverMemberDir(podVolumeDir())
}

/** Classifies the content of a pod's volume, given the member directory on it. Changes nothing. */
export async function readVolume (pod: Pod, memberDir: MemberDir): Promise<Volume> {
  if (await isHalfApplied(memberDir)) return { kind: 'half-restored' }
  const member = await readMemberFile(memberDir)
  if (await findOtherOwner(pod, memberDir) !== undefined) {
    const ids = member?.phase === 'left' ? undefined : await readDataIds(memberDir)
    return { kind: 'misplaced', clusterId: ids?.clusterId }
  }
  const volumeId = await readStateFile(memberDir.join(VOLUME_ID_FILE))
  if (!hasWal(memberDir.findEtcdDir())) {
    const hasForeignFiles = (await listForeignEntries(dirname(memberDir.path))).length > 0
    return hasForeignFiles ? { kind: 'foreign' } : { kind: 'empty', volumeId: volumeId ?? randomUUID() }
  }
  if (member?.phase === 'left') return { kind: 'left' }
  const fence = await readFence(memberDir, member)
  if (fence !== undefined) return { kind: 'fenced', clusterId: fence.notice.clusterId }
  const restore = await findUnfinishedRestore(memberDir)
  if (restore !== undefined && restore.hasClaimed !== true) return { kind: 'restored', clusterId: restore.clusterId }
  if ((await listChangedSources(memberDir)).length > 0) return { kind: 'outdated' }
  if (volumeId === undefined) return { kind: 'member' }
  return { kind: 'bootstrapped', volumeId, clusterId: (await readDataIds(memberDir))?.clusterId }
}

/** Returns the member whose files are in a directory, if it belongs to another pod. */
export async function findOtherOwner (pod: Pod, memberDir: MemberDir): Promise<VolumeOwner | undefined> {
  const etcdDir = memberDir.findEtcdDir()
  const member = await readMemberFile(memberDir)
  const stored = await readLocalMember(etcdDir).catch(ignoreUnreadableData)
  // Any etcd client can change the peer URL in the data, so the state file decides if both have the same member.
  const hasOtherData = stored !== undefined && stored.id !== member?.memberId
  const peerUrl = hasOtherData ? stored.peerUrls[0] ?? member?.peerUrl : member?.peerUrl
  if (peerUrl === undefined) return undefined
  const owner = { peerUrl, hasPeers: hasWal(etcdDir) && stored?.otherPeerUrls.length !== 0 }
  return isOwnMember(pod, owner) ? undefined : owner
}

/** Renames the member directory of another pod, so that none of its credentials or addresses are used again. */
export async function setMemberDirAside ({ memberDir, logger }: PodContext): Promise<void> {
  await forgetServer(memberDir)
  const path = memberDir.path + asideSuffix()
  await durable.rename(memberDir.path, path)
  logger.warn({ event: 'data-moved-aside', path }, 'another cluster takes this pod; renamed the other pod\'s member')
}

/**
 * Deletes the record of the last server that ran on the volume, whose URL may be that of another pod. Commands then
 * wait for this pod's server, which writes a new one.
 */
export async function forgetServer (memberDir: MemberDir): Promise<void> {
  await durable.remove(serverFilePath(dirname(memberDir.path)))
}

/** Stores the ID of an empty volume, before a claim names it. */
export async function saveVolumeId (memberDir: MemberDir, volumeId: string): Promise<void> {
  await durable.mkdir(memberDir.path, 0o700)
  await durable.writeFile(memberDir.join(VOLUME_ID_FILE), volumeId, 0o600)
}

/** Ends the volume's part in a bootstrap. This must precede any data that a client could see. */
export async function removeVolumeId (memberDir: MemberDir): Promise<void> {
  const path = memberDir.join(VOLUME_ID_FILE)
  if (!existsSync(path)) return
  // An interrupted bootstrap leaves a state file for a cluster that never existed.
  if (canBootstrapIn(memberDir)) await removeMemberFile(memberDir)
  await durable.remove(path)
}

/** Records that a restored cluster has had the claim, so that it can start without the Kubernetes API. */
export async function markClaimed (memberDir: MemberDir): Promise<void> {
  const restore = await findUnfinishedRestore(memberDir)
  if (restore !== undefined) await writeRestoreRecord(memberDir, { ...restore, hasClaimed: true })
}

/** Creates a cluster on the volume, without starting it. */
export async function bootstrapVolume (context: PodContext): Promise<void> {
  const { pod, flags, memberDir, logger, signal } = context
  logger.info({ event: 'bootstrapping', node: pod.name }, 'every volume is empty; bootstrapping a cluster')
  const spec = { memberDir, name: pod.name, peerUrl: podUrl(pod, PEER_PORT), settings: listChartSettings(context) }
  const rootPassword = await readRootPassword(pod)
  const pki = await createClusterPki(flags.pkiDir)
  if (flags.pkiDir !== undefined) await tryCas([pki.etcdCa, pki.clusterCa], undefined, signal)
  await bootstrapCluster({ ...spec, rootPassword, pki }, signal)
}

/** Renames the data of a cluster that has never served. */
export async function discardBootstrap (memberDir: MemberDir): Promise<void> {
  await removeMemberFile(memberDir)
  await moveEtcdDataAside({ memberDir, onEvent: () => undefined })
}

/** Returns the cluster settings that the chart determines. */
export function listChartSettings ({ flags }: PodContext): Settings {
  return parseSettings(splitSharedFlags(flags.etcdFlags).shared)
}
