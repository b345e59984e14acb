/** Plans `lockkeeper restore`: checks that it is safe, stages the new member, and commits to it. See also finish.ts. */
import { rm, rmdir } from 'node:fs/promises'
import { hostname } from 'node:os'
import { dirname, join } from 'node:path'
import { RefusedError, UsageError } from '../../lib/errors.ts'
import { releasePreferredPorts } from '../../lib/free-port.ts'
import { formatUrl, isLoopback, urlHost, urlPort } from '../../lib/net.ts'
import { formatSize } from '../../lib/size.ts'
import { createClusterPki } from '../../pki/cluster-pki.ts'
import type { ClusterPki } from '../../pki/cluster-pki.ts'
import { chooseAdvertiseHost } from '../../server/address.ts'
import type { MemberIdentity } from '../bootstrap/staging.ts'
import { JoinError } from '../errors.ts'
import { buildMemberConfig, parseExtraFlags } from '../etcd/config.ts'
import { readFreeSpace, WAL_RESERVE_BYTES } from '../etcd/disk.ts'
import { listenForFormerPeers } from '../etcd/former-peers.ts'
import { listApiUrls } from '../fencing/fence.ts'
import type { InstallContext } from '../install/context.ts'
import type { Plan } from '../install/plan.ts'
import { findExistingAncestor } from '../install/steps/data-dir.ts'
import { applyStep, verifyStep } from '../install/transaction.ts'
import type { Step } from '../install/transaction.ts'
import { isLocalPeerUrl } from '../join/address-change.ts'
import { checkEtcdConfig } from '../join/preflight/etcd-config.ts'
import { chooseClientUrl, chooseFirstPeerUrl, listCandidatePeerUrls, toPeerAddress } from '../join/urls.ts'
import type { GrantedCas } from '../state/certificates.ts'
import { asMemberOwner, readMemberFile } from '../state/member-file.ts'
import { commitRestore, completeRestore, stagingPath } from './commit.ts'
import type { RestoreRecord } from './commit.ts'
import { planFinish, RERUN_HINT } from './finish.ts'
import type { RestoreHost, RestoreTools } from './host.ts'
import { chooseSettings, describeRestore, findBlockers, findQuorumBlockers, listTargets } from './rules.ts'
import type { RestoreBlocker, Survey } from './rules.ts'
import { findUnfinishedRestore, LOCAL_DATA_ID, openBackup, openLocalData, readLocalCluster } from './source.ts'
import type { LocalCluster, RestoreSource } from './source.ts'
import type { RestoreSpec } from './stage.ts'
import { findUnverifiedMembers, surveyClusters } from './survey.ts'
import type { KnownCluster } from './survey.ts'

export interface RestoreRequest {
  /** The path of the backup, `-` for stdin, or undefined to restore from the local data. */
  readonly file: string | undefined
  readonly newCa: boolean
  /** A directory with the CAs to use. */
  readonly pkiDir: string | undefined
  readonly isDrill: boolean
  readonly isForced: boolean
  readonly host: RestoreHost
}

/** What preflight has learned. */
interface Restore {
  readonly request: RestoreRequest
  readonly dataDir: string
  readonly source: RestoreSource
  readonly local: LocalCluster | undefined
}

/** What preflight has learned about the clusters that the restore supersedes. */
interface OldClusters extends Survey {
  /** The peer URLs that this host knew before the survey, during which members can report others. */
  readonly recordedPeerUrls: readonly string[]
  /** The members that a plain snapshot lists. */
  readonly snapshotPeerUrls: readonly string[]
}

const NO_OLD_CLUSTERS: OldClusters = { clusters: [], unverifiedUrls: [], recordedPeerUrls: [], snapshotPeerUrls: [] }

/**
 * Plans a restore, or the rest of one that was interrupted.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planRestore (request: RestoreRequest, context: InstallContext): Promise<Plan> {
  const { file, newCa, pkiDir, isDrill, isForced, host } = request
  const { dataDir } = host
  const backup = file === undefined ? undefined : await openBackup(file, context)
  const id = JSON.stringify([backup?.id ?? LOCAL_DATA_ID, newCa, pkiDir, isDrill, isForced])
  await host.check()
  const local = await asMemberOwner(dataDir, async () => readLocalCluster(dataDir))
  const unfinished = await asMemberOwner(dataDir, async () => findUnfinishedRestore(dataDir))
  if (unfinished?.request === id) {
    await backup?.file?.close()
    return planResume({ request, dataDir, local }, backup, unfinished)
  }
  if (isDrill && await host.hasMember()) {
    throw new UsageError('cannot use --no-fence: this host has a member, and a drill would replace it. Use a spare ' +
      `host. If that member is from a drill, run ${host.endDrillCommand}`, { code: 'DataExists' })
  }
  const source = backup ?? await asMemberOwner(dataDir, async () => openLocalData(dataDir, local))
  return planNewRestore({ request, dataDir, source, local }, id, context)
}

async function planNewRestore (restore: Restore, id: string, context: InstallContext): Promise<Plan> {
  const { request, dataDir, source, local } = restore
  const { host, isDrill, isForced } = request
  const predecessorId = (await host.findClaimant?.())?.clusterId
  const pki = await choosePki(restore)
  const tools = await host.planTools(source.etcdVersion, context)
  const identity = await chooseIdentity(restore).finally(releasePreferredPorts)
  await checkDiskSpace(restore)
  // A drill never contacts the original cluster.
  const old = isDrill ? NO_OLD_CLUSTERS : await checkOldClusters(restore, pki, identity, context)
  // A running member holds the ports until it is stopped.
  const checkConfig = async (binary: string): Promise<void> => checkMemberConfig(restore, identity, binary)
  if (await host.isStopped()) await checkConfig(tools.etcd.sourcePath)

  const hasNewCa = request.newCa || (source.cas.ca !== undefined && source.cas.ca.cert !== pki.etcdCa.cert)
  const choices = { isDrill, isForced, hasNewCa, settings: chooseSettings(source, { hasNewCa, isDrill }) }
  const targets = listTargets(old, hasNewCa ? old.recordedPeerUrls : undefined)
  const stage = stageStep(tools, source, {
    ...choices, dataDir, request: id, format: source.format, identity, pki, etcdFlags: host.etcdFlags, targets,
    etcdBinary: tools.etcd.path, etcdutl: tools.etcdutl, predecessorId
  })
  const steps = [...tools.steps]
  // A backup is staged while the old member still runs. Local data can be copied only once it has stopped.
  if (source.format === 'local') steps.push(...await host.planStop(), stage)
  else steps.push(stage, ...await host.planStop())
  steps.push(verifyStep('check etcd\'s ports and files', async () => checkConfig(tools.etcd.path)))
  if (!isForced && !isDrill) {
    // The prompt and the staging can take long enough for the old members to return.
    steps.push(verifyStep('check again that no other cluster has quorum', async () => {
      refuseIfBlocked(findQuorumBlockers(await survey(old.clusters, restore)))
      refuseIfBlocked(await findHostBlockers(host))
    }))
  }
  steps.push(applyStep('commit to the restore', async ({ checkpoint }) => {
    await asMemberOwner(dataDir, async () => commitRestore(dataDir))
    checkpoint(RERUN_HINT)
  }))
  const { clusters: known, snapshotPeerUrls } = old
  const finish = planFinish({ ...choices, dataDir, host, known, snapshotPeerUrls, isResumed: false })
  const preview = describeRestore({ ...old, source, local }, { ...identity, ...choices })
  return { preview, steps: [...steps, ...finish.steps], summarize: finish.summarize }
}

/** Plans the rest of a restore that was interrupted after its commit. */
function planResume (
  { request, dataDir, local }: Omit<Restore, 'source'>, backup: RestoreSource | undefined, record: RestoreRecord
): Plan {
  const { host, isDrill, isForced, newCa: hasNewCa } = request
  // After `--from-local-data --new-ca`, this is the new CA, and only the old servers' own reports remain.
  const ca = backup?.cas.ca ?? local?.ca
  let known: KnownCluster[] = []
  if (ca !== undefined) {
    known = record.fences.map(({ notice: { clusterId }, peerUrls, servers }) => ({ clusterId, ca, peerUrls, servers }))
  }
  const snapshotPeerUrls = backup === undefined ? [] : listSnapshotPeerUrls(backup)
  return {
    preview: [`Finish the interrupted restore of cluster ${record.clusterId}.`],
    ...planFinish({ dataDir, host, isDrill, isForced, hasNewCa, known, snapshotPeerUrls, isResumed: true })
  }
}

/**
 * Surveys the clusters that the restore would supersede. With --force, the reasons not to restore are only warnings.
 * @throws RefusedError if there is such a reason
 */
async function checkOldClusters (
  restore: Restore, pki: ClusterPki, { peerUrl }: MemberIdentity, { signal, onEvent }: InstallContext
): Promise<OldClusters> {
  const { request, source, local } = restore
  onEvent({ kind: 'step', phase: 'preflight', message: 'check whether the old cluster is running' })
  const known = await listKnownClusters(restore, pki, peerUrl, signal)
  const found = await survey(known, restore)
  const blockers = findBlockers({ ...found, source, local })
  if (blockers.length === 0) blockers.push(...await findHostBlockers(request.host))
  if (!request.isForced) refuseIfBlocked(blockers)
  for (const blocker of blockers) onEvent({ kind: 'warning', ...blocker })
  const recordedPeerUrls = known.flatMap(({ peerUrls }) => peerUrls)
  return { ...found, recordedPeerUrls, snapshotPeerUrls: listSnapshotPeerUrls(source) }
}

/** Lists the clusters that the restore would supersede, with every address from which they could get the notice. */
async function listKnownClusters (
  { source, local }: Restore, pki: ClusterPki, peerUrl: string, signal: AbortSignal
): Promise<KnownCluster[]> {
  const { clusterId, peerUrls, servers, cas: { ca = pki.etcdCa } } = source
  const known: KnownCluster[] = [{ clusterId, ca, peerUrls, servers }]
  if (local === undefined) {
    // Members that joined after the backup may still expect this host, and would poll it for a notice.
    const addresses = await listenForFormerPeers(peerUrl, signal).catch(() => []) // The port may be behind NAT.
    const formerPeers = addresses.map(address => formatUrl('https', address, urlPort(peerUrl)))
    known.push({ clusterId: undefined, ca, peerUrls: formerPeers, servers: [] })
  } else if (local.member.phase !== 'left' || local.clusterId === clusterId) {
    known.push(local)
  } else {
    // A cluster that this host has left counts only if its notices show that it succeeded the source.
    known.push({ clusterId: undefined, ca, peerUrls: [], servers: listApiUrls(local) })
  }
  return known
}

function listSnapshotPeerUrls ({ clusterId, peerUrls }: RestoreSource): readonly string[] {
  return clusterId === undefined ? peerUrls : []
}

async function survey (known: readonly KnownCluster[], { source, local }: Restore): Promise<Survey> {
  const localHost = local === undefined ? undefined : urlHost(local.member.peerUrl)
  const clusters = await surveyClusters(known, localHost)
  return { clusters, unverifiedUrls: await findUnverifiedMembers(listSnapshotPeerUrls(source), clusters) }
}

async function findHostBlockers (host: RestoreHost): Promise<RestoreBlocker[]> {
  if ((await host.findClaimant?.())?.hasQuorum !== true) return []
  return [{ code: 'ClusterHasQuorum', message: 'a pod is ready, so the cluster of this release has quorum' }]
}

/** Reports all blockers together, because --force overrides them together. */
function refuseIfBlocked (blockers: readonly RestoreBlocker[]): void {
  const [first] = blockers
  if (first === undefined) return
  const reasons = blockers.map(({ message }) => message).join('.\nAlso, ')
  throw new RefusedError(`refusing to restore: ${reasons}. To restore anyway, use --force`, { code: first.code })
}

async function choosePki (restore: Restore): Promise<ClusterPki> {
  const { request: { newCa, pkiDir }, source } = restore
  if (newCa || pkiDir !== undefined) return createClusterPki(pkiDir)
  const { ca, clusterCa } = chooseCas(restore)
  if (ca?.key !== undefined && clusterCa !== undefined) return { etcdCa: { cert: ca.cert, key: ca.key }, clusterCa }
  const cause = source.cas.ca === undefined
    ? 'an etcd snapshot does not include the CAs'
    : 'the data is from a node without the CA keys'
  throw new UsageError(`cannot restore: ${cause}. To keep the clients' certificates, pass the CAs with --pki-dir, or ` +
    'restore on a node that has the keys. Otherwise add --new-ca', { code: 'CaKeysMissing' })
}

/** A plain snapshot, or a backup from a node without the CA keys, can be restored on a node that has them. */
function chooseCas ({ source, local }: Restore): GrantedCas {
  const { ca } = source.cas
  if (local === undefined || ca?.key !== undefined) return source.cas
  const isOtherCa = ca !== undefined && ca.cert !== local.ca.cert
  return isOtherCa ? source.cas : local.cas
}

/** Keeps the local member's name and URLs where possible. */
async function chooseIdentity (restore: Restore): Promise<MemberIdentity> {
  const { request: { host: { flags, etcdFlags } }, dataDir, source, local } = restore
  const isReusable = local !== undefined && isLocalPeerUrl(local.member, parseExtraFlags(etcdFlags))
  const previous = isReusable ? local.member : undefined
  const peerUrl = flags.peerUrl ?? previous?.peerUrl ?? await choosePeerUrl(source.peerUrls, dataDir)
  // A joiner that still waits for admission has also recorded a client port, and keeps it reserved.
  const recorded = await asMemberOwner(dataDir, async () => readMemberFile(dataDir))
  const isSameHost = recorded !== undefined && urlHost(recorded.peerUrl) === urlHost(peerUrl)
  const clientUrl = isSameHost ? recorded.clientUrl : await chooseClientUrl(peerUrl)
  return { node: flags.name ?? previous?.node ?? hostname(), ...toPeerAddress(peerUrl), clientUrl }
}

/** Checks what the trial start cannot: the real ports and the files that the member's own flags name. */
async function checkMemberConfig (
  { request, dataDir }: Restore, identity: MemberIdentity, etcdBinary: string
): Promise<void> {
  const extraFlags = parseExtraFlags(request.host.etcdFlags)
  const initialCluster = [`${identity.node}=${identity.peerUrl}`]
  const member = { ...identity, phase: 'intended' } as const
  await checkEtcdConfig(etcdBinary, buildMemberConfig({ dataDir, extraFlags }, member, undefined, { initialCluster }))
}

/** Prefers this host's address on the old members' network, because their replacements are likely to be there too. */
async function choosePeerUrl (oldPeerUrls: readonly string[], dataDir: string): Promise<string> {
  const [routed] = await listCandidatePeerUrls(oldPeerUrls.filter(url => !isLoopback(urlHost(url)))).catch(() => [])
  const listen = { host: undefined, port: 0 }
  return chooseFirstPeerUrl(routed === undefined ? await chooseAdvertiseHost({ listen }) : urlHost(routed), dataDir)
}

async function checkDiskSpace ({ dataDir, source }: Restore): Promise<void> {
  const directory = findExistingAncestor(join(dataDir, 'etcd'))
  const { freeBytes } = await asMemberOwner(dataDir, async () => readFreeSpace(directory))
  const requiredBytes = 2 * source.databaseBytes + WAL_RESERVE_BYTES
  if (freeBytes >= requiredBytes) return
  throw new JoinError('InsufficientDiskSpace', `cannot restore: this needs ${formatSize(requiredBytes)}, but ` +
    `${directory} has only ${formatSize(freeBytes)} available. Free up disk space`)
}

function stageStep (tools: RestoreTools, source: RestoreSource, spec: RestoreSpec): Step {
  const { dataDir } = spec
  return applyStep('prepare the restored member', async transaction => {
    // An interrupted restore from another source leaves a member that cannot start, and that staging would corrupt.
    await asMemberOwner(dataDir, async () => completeRestore(dataDir))
    transaction.onRollback('discard the restored member', async () => asMemberOwner(dataDir, async () => {
      await rm(stagingPath(dataDir), { recursive: true, force: true })
      await rmdir(dirname(stagingPath(dataDir))).catch(() => undefined) // This succeeds only on a new host.
    }))
    await tools.stage(spec, source.file, transaction)
  })
}
