/** Decides from the pod's volume and the claim whether the pod bootstraps, joins, restarts its member or waits. */
import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import { parseSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { readStateFile } from '../../lib/state-file.ts'
import { createClusterPki } from '../../pki/cluster-pki.ts'
import { bootstrapCluster, canBootstrapIn, splitSharedFlags } from '../bootstrap/bootstrap.ts'
import { hasWal } from '../etcd/data-dir.ts'
import { readFence, receiveNotice } from '../fencing/fence.ts'
import { UNKNOWN_CLUSTER_ID } from '../fencing/notice.ts'
import { NO_HISTORY } from '../fencing/rules.ts'
import { PEER_PORT } from '../join/urls.ts'
import { writeRestoreRecord } from '../restore/commit.ts'
import { findUnfinishedRestore } from '../restore/source.ts'
import { findEtcdDataDir, moveEtcdDataAside, readDataIds } from '../state/directory.ts'
import { isAdmitted, readMemberFile, removeMemberFile } from '../state/member-file.ts'
import { decideBootstrap } from './claim.ts'
import type { Claim } from './claim.ts'
import type { PodContext } from './context.ts'
import { formatReplacePod, isSurplus, listServiceNames, podUrl } from './pod.ts'

/** Holds the volume's random ID while it takes part in a bootstrap. Data beside it has never been served. */
export const VOLUME_ID_FILE = 'volume-id'

/** `moveAside` is the ID of a member that the pod replaces. */
export type PodStart = { readonly moveAside?: string } | 'retry'

/**
 * Prepares the volume for the joiner. A member that has its data needs nothing from Kubernetes (I12).
 * @throws LockkeeperError that explains why the pod has to wait
 */
export async function prepareVolume (context: PodContext): Promise<PodStart> {
  const { dataDir } = context
  const claim = await context.objects.readClaim().then(({ value }) => value, () => undefined)
  for (const notice of claim?.clusterId === undefined ? [] : claim.notices ?? []) {
    await receiveNotice(dataDir, notice, NO_HISTORY)
  }
  await checkRestore(dataDir, claim)
  if (!hasWal(findEtcdDataDir(dataDir))) return await awaitCluster(context) ? findReplacedMember(context) : 'retry'
  if (existsSync(join(dataDir, VOLUME_ID_FILE))) return closeClaim(context)
  return findReplacedMember(context, claim)
}

/**
 * Checks that the claim, if it is closed, names the member's cluster.
 * @throws LockkeeperError with the ways to choose between the two
 */
export function checkClaim ({ pod, objects }: PodContext, claim: Claim | undefined, clusterId: string): void {
  if (claim?.clusterId === undefined || claim.clusterId === clusterId) return
  throw new LockkeeperError(`the claim names cluster ${claim.clusterId}, but this volume belongs to ${clusterId}. ` +
    `To join ${claim.clusterId} and lose this volume's data, run ${formatReplacePod(pod)}. ` +
    `To lose all data of ${claim.clusterId} instead, delete its pods and volumes, then ${objects.formatDeleteClaim()}`,
  { code: 'ClusterIdMismatch' })
}

/** Returns the cluster settings that the chart determines. */
export function listChartSettings ({ pod, flags }: PodContext): Settings {
  return parseSettings({ ...splitSharedFlags(flags.etcdFlags).shared, 'etcd-san': listServiceNames(pod).join(',') })
}

/** Like a bootstrap, a restore creates a cluster that must not serve before it has the claim. */
async function checkRestore (dataDir: string, claim: Claim | undefined): Promise<void> {
  const restore = await findUnfinishedRestore(dataDir)
  if (restore === undefined || restore.hasClaimed === true) return
  if (restore.clusterId === claim?.clusterId) return writeRestoreRecord(dataDir, { ...restore, hasClaimed: true })
  throw new LockkeeperError('the restore on this pod has not finished. Run the same `lockkeeper restore` command ' +
    'again. If another cluster has taken over by then, this pod joins it', { code: 'RestoreIncomplete' })
}

/** Takes one step toward a bootstrap. Returns true if there is a cluster to join instead. */
async function awaitCluster (context: PodContext): Promise<boolean> {
  const { pod, flags, dataDir, objects, logger, signal } = context
  const idFile = join(dataDir, VOLUME_ID_FILE)
  const { value: claim, write } = await objects.readClaim()
  if (claim?.clusterId !== undefined) {
    // An interrupted bootstrap leaves a state file for a cluster that never existed.
    if (existsSync(idFile) && canBootstrapIn(dataDir)) await removeMemberFile(dataDir)
    await rm(idFile, { force: true })
    return true
  }
  await mkdir(dataDir, { recursive: true, mode: 0o700 })
  if (!existsSync(idFile)) await writeFileAtomic(idFile, randomUUID())
  const [volumeId = '', { replicas }] = [await readStateFile(idFile), await objects.countPods()]
  const trace = await findTrace(context, replicas)
  const step = decideBootstrap(pod, { claim, volumeId, replicas, trace, isAllowed: flags.init === true })
  if (step.kind === 'wait') throw new LockkeeperError(step.message, { code: step.reason })
  if (step.kind === 'write') {
    await write(step.claim)
  } else {
    logger.info({ event: 'bootstrapping', node: pod.name }, 'every volume is empty; bootstrapping a cluster')
    const spec = { dataDir, name: pod.name, peerUrl: podUrl(pod, PEER_PORT), settings: listChartSettings(context) }
    await bootstrapCluster({ ...spec, pki: await createClusterPki(flags.pkiDir) }, signal)
  }
  return false
}

/** Looks for traces of an earlier cluster that no pod would report. */
async function findTrace ({ pod, dataDir, objects }: PodContext, replicas: number): Promise<string | undefined> {
  if (!canBootstrapIn(dataDir)) return 'this volume has belonged to a cluster'
  const { clusterId } = (await objects.readSecret('join')).value
  if (clusterId !== undefined) return `the Secret ${pod.statefulSet}-join belongs to cluster ${clusterId}`
  const retained = (await objects.listVolumes()).find(({ ordinal }) => ordinal >= replicas)
  return retained && `the volume ${retained.name} has no pod, and may have data`
}

/** Records the cluster that this volume has bootstrapped, or discards it if the claim has since gone elsewhere. */
async function closeClaim ({ dataDir, objects }: PodContext): Promise<PodStart> {
  const idFile = join(dataDir, VOLUME_ID_FILE)
  const [ids, volumeId] = [await readDataIds(dataDir), await readStateFile(idFile)]
  const { value: claim, write } = await objects.readClaim()
  const isOwn = claim === undefined ||
    (claim.clusterId === undefined ? claim.volumeId === volumeId : claim.clusterId === ids?.clusterId)
  if (ids === undefined || !isOwn) {
    await removeMemberFile(dataDir)
    await moveEtcdDataAside({ dataDir, onEvent: () => undefined })
    return 'retry'
  }
  if (claim?.clusterId === undefined && !await write({ clusterId: ids.clusterId })) return 'retry'
  await rm(idFile)
  return {}
}

/** Selects the member for replacement if it was removed or fenced, and the release has a cluster to join instead. */
async function findReplacedMember (context: PodContext, knownClaim?: Claim): Promise<PodStart> {
  const { pod, dataDir, objects } = context
  const member = await readMemberFile(dataDir)
  if (!isAdmitted(member)) return {}
  const notice = await readFence(dataDir, member)
  if (member.phase !== 'left' && notice === undefined) {
    // The members of any other cluster would serve behind the same Service.
    checkClaim(context, knownClaim, member.clusterId)
    return {}
  }
  const { replicas, ready } = await objects.countPods()
  if (isSurplus(pod, pod.name, replicas)) {
    throw new LockkeeperError('the StatefulSet no longer includes this pod', { code: 'ScaledDown' })
  }
  if (notice === undefined) {
    if (ready > 0) return { moveAside: member.memberId }
    // Until then, this data may be the last copy.
    throw new LockkeeperError('this member has left, and can rejoin once another pod is ready', { code: 'NoQuorum' })
  }
  const { value: claim, write } = await objects.readClaim()
  // A restore that has yielded, or an operator's choice between two clusters, leaves the claim naming the loser.
  if (claim?.clusterId === member.clusterId && notice.supersededBy !== UNKNOWN_CLUSTER_ID) {
    const notices = (claim.notices ?? []).filter(({ clusterId }) => clusterId !== notice.supersededBy)
    await write({ clusterId: notice.supersededBy, notices })
  }
  // Only a cluster with quorum publishes its token. Until then, the fence stays easy to undo.
  const { clusterId } = (await objects.readSecret('join')).value
  return clusterId === undefined || clusterId === member.clusterId ? {} : { moveAside: member.memberId }
}
