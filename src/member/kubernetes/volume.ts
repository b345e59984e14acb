/** Reads and changes what is on a pod's volume. */
import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import { parseSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { readStateFile } from '../../lib/state-file.ts'
import { createClusterPki } from '../../pki/cluster-pki.ts'
import { bootstrapCluster, canBootstrapIn, splitSharedFlags } from '../bootstrap/bootstrap.ts'
import { hasWal } from '../etcd/data-dir.ts'
import { readFence } from '../fencing/files.ts'
import { PEER_PORT } from '../join/urls.ts'
import { isHalfApplied, writeRestoreRecord } from '../restore/commit.ts'
import { findUnfinishedRestore } from '../restore/source.ts'
import { findEtcdDataDir, moveEtcdDataAside, readDataIds } from '../state/directory.ts'
import { readMemberFile, removeMemberFile } from '../state/member-file.ts'
import type { PodContext } from './context.ts'
import { listServiceNames, podUrl } from './pod.ts'
import type { Volume } from './rules.ts'

/** Holds the volume's random ID while it takes part in a bootstrap. Data beside it has never been served. */
export const VOLUME_ID_FILE = 'volume-id'

/** Classifies the content of a member directory. Changes nothing. */
export async function readVolume (dataDir: string): Promise<Volume> {
  if (await isHalfApplied(dataDir)) return { kind: 'half-restored' }
  const volumeId = await readStateFile(join(dataDir, VOLUME_ID_FILE))
  if (!hasWal(findEtcdDataDir(dataDir))) return { kind: 'empty', volumeId: volumeId ?? randomUUID() }
  const member = await readMemberFile(dataDir)
  if (member?.phase === 'left') return { kind: 'left' }
  const fence = await readFence(dataDir, member)
  if (fence !== undefined) return { kind: 'fenced', clusterId: fence.notice.clusterId }
  const restore = await findUnfinishedRestore(dataDir)
  if (restore !== undefined && restore.hasClaimed !== true) return { kind: 'restored', clusterId: restore.clusterId }
  if (volumeId === undefined) return { kind: 'member' }
  return { kind: 'bootstrapped', volumeId, clusterId: (await readDataIds(dataDir))?.clusterId }
}

/** Stores the ID of an empty volume, before a claim names it. */
export async function saveVolumeId (dataDir: string, volumeId: string): Promise<void> {
  await mkdir(dataDir, { recursive: true, mode: 0o700 })
  await writeFileAtomic(join(dataDir, VOLUME_ID_FILE), volumeId)
}

/** Ends the volume's part in a bootstrap. This must precede any data that a client could see. */
export async function removeVolumeId (dataDir: string): Promise<void> {
  const path = join(dataDir, VOLUME_ID_FILE)
  if (!existsSync(path)) return
  // An interrupted bootstrap leaves a state file for a cluster that never existed.
  if (canBootstrapIn(dataDir)) await removeMemberFile(dataDir)
  await rm(path)
}

/** Records that a restored cluster has had the claim, so that it can start without the Kubernetes API. */
export async function markClaimed (dataDir: string): Promise<void> {
  const restore = await findUnfinishedRestore(dataDir)
  if (restore !== undefined) await writeRestoreRecord(dataDir, { ...restore, hasClaimed: true })
}

/** Creates a cluster on the volume, without starting it. */
export async function bootstrapVolume (context: PodContext): Promise<void> {
  const { pod, flags, dataDir, logger, signal } = context
  logger.info({ event: 'bootstrapping', node: pod.name }, 'every volume is empty; bootstrapping a cluster')
  const spec = { dataDir, name: pod.name, peerUrl: podUrl(pod, PEER_PORT), settings: listChartSettings(context) }
  await bootstrapCluster({ ...spec, pki: await createClusterPki(flags.pkiDir) }, signal)
}

/** Renames the data of a cluster that has never served. */
export async function discardBootstrap (dataDir: string): Promise<void> {
  await removeMemberFile(dataDir)
  await moveEtcdDataAside({ dataDir, onEvent: () => undefined })
}

/** Returns the cluster settings that the chart determines. */
export function listChartSettings ({ pod, flags }: PodContext): Settings {
  return parseSettings({ ...splitSharedFlags(flags.etcdFlags).shared, 'etcd-san': listServiceNames(pod).join(',') })
}
