/** Plans `lockkeeper restore`: checks that it is safe, stages the new member, and commits to it. See also finish.ts. */
import { rm, rmdir } from 'node:fs/promises'
import { hostname } from 'node:os'
import { dirname, join } from 'node:path'
import { listenForFormerPeers } from '../etcd/former-peers.ts'
import { readFreeSpace, WAL_RESERVE_BYTES } from '../etcd/disk.ts'
import type { InstallContext } from '../install/context.ts'
import { listHostChecks } from '../install/member.ts'
import type { MemberRequest } from '../install/member.ts'
import type { Plan } from '../install/plan.ts'
import { runChecks } from '../install/preflight/checks.ts'
import { checkMemberServer } from '../install/server.ts'
import type { ServerRequest } from '../install/server.ts'
import { ensureDataDir, ensurePrivate, findExistingAncestor, resolveDataDir } from '../install/steps/data-dir.ts'
import { planEtcdBinary, planEtcdutl } from '../install/steps/etcd-binary.ts'
import { planProgram } from '../install/steps/program.ts'
import { ensureStopped } from '../install/steps/service.ts'
import { runAsServiceUser } from '../install/steps/subcommand.ts'
import { ensureUser } from '../install/steps/user.ts'
import { readServiceState } from '../install/systemd.ts'
import { applyStep, verifyStep } from '../install/transaction.ts'
import type { Step } from '../install/transaction.ts'
import { isInstalled, SERVICE_USER, SERVICES } from '../install/units.ts'
import { RefusedError, UsageError } from '../../lib/errors.ts'
import { releasePreferredPorts } from '../../lib/free-port.ts'
import { formatUrl, isLoopback, urlHost, urlPort } from '../../lib/net.ts'
import { formatSize } from '../../lib/size.ts'
import { createClusterPki } from '../../pki/cluster-pki.ts'
import type { ClusterPki } from '../../pki/cluster-pki.ts'
import { chooseAdvertiseHost } from '../../server/address.ts'
import { isLocalPeerUrl } from '../join/address-change.ts'
import { buildMemberConfig, parseExtraFlags } from '../etcd/config.ts'
import { JoinError } from '../errors.ts'
import { listApiUrls } from '../fencing/fence.ts'
import { checkEtcdConfig } from '../join/preflight/etcd-config.ts'
import type { MemberIdentity } from '../bootstrap/staging.ts'
import { chooseClientUrl, chooseFirstPeerUrl, listCandidatePeerUrls, toPeerAddress } from '../join/urls.ts'
import { commitRestore, completeRestore, isHalfApplied, readRestoreRecord, stagingPath } from './commit.ts'
import type { RestoreRecord } from './commit.ts'
import { planFinish, RERUN_HINT } from './finish.ts'
import { chooseSettings, describeRestore, findBlockers, findQuorumBlockers, listTargets } from './rules.ts'
import type { RestoreBlocker, Survey } from './rules.ts'
import { LOCAL_DATA_ID, openBackup, openLocalData, readLocalCluster } from './source.ts'
import type { LocalCluster, RestoreSource } from './source.ts'
import type { RestoreSpec } from './stage.ts'
import { findUnverifiedMembers, surveyClusters } from './survey.ts'
import type { KnownCluster } from './survey.ts'
import { asMemberOwner } from '../state/member-file.ts'

export interface RestoreRequest {
  /** The path of the backup, `-` for stdin, or undefined to restore from the local data. */
  readonly file: string | undefined
  readonly newCa: boolean
  /** A directory with the CAs to use. */
  readonly pkiDir: string | undefined
  readonly isDrill: boolean
  readonly force: boolean
  /** The services to install afterward. */
  readonly member: MemberRequest & { readonly server: ServerRequest }
}

/** What preflight has learned. */
interface Restore {
  readonly request: RestoreRequest
  readonly dataDir: string
  readonly source: RestoreSource
  readonly local: LocalCluster | undefined
}

/**
 * Plans a restore, or the rest of one that was interrupted.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planRestore (request: RestoreRequest, context: InstallContext): Promise<Plan> {
  const { file, newCa, pkiDir, isDrill, force, member } = request
  const dataDir = await resolveDataDir('member', member.dataDir, SERVICE_USER)
  const backup = file === undefined ? undefined : await openBackup(file, context)
  const id = JSON.stringify([backup?.id ?? LOCAL_DATA_ID, newCa, pkiDir, isDrill, force])
  await runChecks([...await listHostChecks(dataDir, member), async () => checkMemberServer(member.server)])
  const local = await asMemberOwner(dataDir, async () => readLocalCluster(dataDir))
  const unfinished = await asMemberOwner(dataDir, async () => findUnfinished(dataDir, local))
  if (unfinished?.request === id) return planResume({ request, dataDir, local }, backup, unfinished)
  if (isDrill && await isInstalled('member')) {
    throw new UsageError('cannot use --no-fence: this host has a member, and a drill would replace it. Use a spare ' +
      'host. If that member is from a drill, run `lockkeeper uninstall member --force`', { code: 'DataExists' })
  }
  const source = backup ?? await asMemberOwner(dataDir, async () => openLocalData(dataDir, local))
  return planNewRestore({ request, dataDir, source, local }, id, context)
}

/** Ignores the record of an interrupted restore if the host has since rejoined, was fenced, or has gained peers. */
async function findUnfinished (dataDir: string, local: LocalCluster | undefined): Promise<RestoreRecord | undefined> {
  const record = await readRestoreRecord(dataDir)
  if (record === undefined || await isHalfApplied(dataDir)) return record
  const isUnchanged = local?.clusterId === record.clusterId && local.peerUrls.length === 1 && local.notice === undefined
  return isUnchanged ? record : undefined
}

async function planNewRestore (restore: Restore, id: string, context: InstallContext): Promise<Plan> {
  const { request, dataDir, source, local } = restore
  const { member, isDrill, force: isForced } = request
  const { etcdFlags } = member
  const pki = await choosePki(restore)
  const program = await planProgram(SERVICE_USER)
  const etcd = await planEtcdBinary(member, source.etcdVersion, context)
  const etcdutl = await planEtcdutl(etcd.sourcePath, context)
  const identity = await chooseIdentity(restore).finally(releasePreferredPorts)
  await checkDiskSpace(restore)
  const known = isDrill ? [] : await listKnownClusters(restore, pki, identity, context)
  const snapshotPeerUrls = isDrill ? [] : listSnapshotPeerUrls(source)
  const facts = { source, local, ...await survey(known, snapshotPeerUrls, local?.member.peerUrl) }
  if (!isDrill) refuseUnlessForced(findBlockers(facts), request, context)
  // A running member holds the ports until it is stopped.
  const checkConfig = async (binary: string): Promise<void> => checkMemberConfig(restore, identity, binary)
  if ((await readServiceState(SERVICES.member.name)).status === 'stopped') await checkConfig(etcd.sourcePath)

  const hasNewCa = request.newCa || (source.cas.ca !== undefined && source.cas.ca.cert !== pki.etcdCa.cert)
  const choices = { isDrill, isForced, hasNewCa, settings: chooseSettings(source, { hasNewCa, isDrill }) }
  const targets = listTargets(facts, hasNewCa ? known.flatMap(({ peerUrls }) => peerUrls) : undefined)
  const stage = stageStep(program.command, source, {
    ...choices, dataDir, request: id, format: source.format, identity, pki, etcdFlags, targets,
    etcdBinary: etcd.path, etcdutl: etcdutl.path
  })
  const steps = [
    ...await ensureUser(SERVICE_USER), ...program.steps, ...etcd.steps, ...etcdutl.steps,
    ...await ensureDataDir('member', dataDir, SERVICE_USER), ...await ensurePrivate(dataDir)
  ]
  // A backup is staged while the old member still runs. Local data can be copied only once it has stopped.
  if (source.format === 'local') steps.push(...await stopServices(), stage)
  else steps.push(stage, ...await stopServices())
  steps.push(verifyStep('check etcd\'s ports and files', async () => checkConfig(etcd.path)))
  if (!isForced && !isDrill) {
    // The prompt and the staging can take long enough for the old members to return.
    steps.push(verifyStep('check again that no other cluster has quorum', async transaction => {
      const latest = await survey(facts.clusters, snapshotPeerUrls, local?.member.peerUrl)
      refuseUnlessForced(findQuorumBlockers(latest), request, transaction)
    }))
  }
  steps.push(applyStep('commit to the restore', async ({ checkpoint }) => {
    await asMemberOwner(dataDir, async () => commitRestore(dataDir))
    checkpoint(RERUN_HINT)
  }))
  const finish = planFinish({ ...choices, dataDir, member, known: facts.clusters, snapshotPeerUrls, isResumed: false })
  const preview = describeRestore(facts, { ...identity, ...choices })
  return { preview, steps: [...steps, ...finish.steps], summarize: finish.summarize }
}

/** Plans the rest of a restore that was interrupted after its commit. */
function planResume (
  { request, dataDir, local }: Omit<Restore, 'source'>, backup: RestoreSource | undefined, record: RestoreRecord
): Plan {
  const { member, isDrill, force: isForced, newCa: hasNewCa } = request
  // After `--from-local-data --new-ca`, this is the new CA, and only the old servers' own reports remain.
  const ca = backup?.cas.ca ?? local?.ca
  const known = record.fences.flatMap(({ notice: { clusterId }, peerUrls, servers }) =>
    ca === undefined ? [] : [{ clusterId, ca, peerUrls, servers }])
  const snapshotPeerUrls = backup === undefined ? [] : listSnapshotPeerUrls(backup)
  return {
    preview: [`Finish the interrupted restore of cluster ${record.clusterId}.`],
    ...planFinish({ dataDir, member, isDrill, isForced, hasNewCa, known, snapshotPeerUrls, isResumed: true })
  }
}

/** Lists the clusters that the restore would supersede, with every address from which they could get the notice. */
async function listKnownClusters (
  { source, local }: Restore, pki: ClusterPki, { peerUrl }: MemberIdentity, { signal, onEvent }: InstallContext
): Promise<KnownCluster[]> {
  onEvent({ kind: 'step', phase: 'preflight', message: 'check whether the old cluster is running' })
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

async function survey (
  known: readonly KnownCluster[], snapshotPeerUrls: readonly string[], localPeerUrl: string | undefined
): Promise<Survey> {
  const clusters = await surveyClusters(known, localPeerUrl && urlHost(localPeerUrl))
  return { clusters, unverifiedUrls: await findUnverifiedMembers(snapshotPeerUrls, clusters) }
}

/** Reports all blockers together, because --force overrides them together. */
function refuseUnlessForced (
  blockers: readonly RestoreBlocker[], { force }: RestoreRequest, { onEvent }: InstallContext
): void {
  if (blockers[0] !== undefined && !force) {
    const reasons = blockers.map(({ message }) => message).join('.\nAlso, ')
    const message = `refusing to restore: ${reasons}. To restore anyway, use --force`
    throw new RefusedError(message, { code: blockers[0].code })
  }
  for (const blocker of blockers) onEvent({ kind: 'warning', ...blocker })
}

async function choosePki ({ request: { newCa, pkiDir }, source, local }: Restore): Promise<ClusterPki> {
  if (newCa || pkiDir !== undefined) return createClusterPki(pkiDir)
  // A plain snapshot, or a backup from a node without the CA keys, can be restored on a node that has them.
  const isPlain = source.cas.ca === undefined
  const usesLocalKeys = source.cas.ca?.key === undefined && (isPlain || source.cas.ca.cert === local?.ca.cert)
  const { ca, clusterCa } = usesLocalKeys && local !== undefined ? local.cas : source.cas
  if (ca?.key !== undefined && clusterCa !== undefined) return { etcdCa: { cert: ca.cert, key: ca.key }, clusterCa }
  const cause = isPlain ? 'an etcd snapshot does not include the CAs' : 'the data is from a node without the CA keys'
  throw new UsageError(`cannot restore: ${cause}. To keep the clients' certificates, pass the CAs with --pki-dir, or ` +
    'restore on a node that has the keys. Otherwise add --new-ca', { code: 'CaKeysMissing' })
}

/** Keeps the local member's name and URLs where possible. */
async function chooseIdentity (restore: Restore): Promise<MemberIdentity> {
  const { request: { member: { flags, etcdFlags } }, dataDir, source, local } = restore
  const isReusable = local !== undefined && isLocalPeerUrl(local.member, parseExtraFlags(etcdFlags))
  const previous = isReusable ? local.member : undefined
  const peerUrl = flags.peerUrl ?? previous?.peerUrl ?? await choosePeerUrl(source.peerUrls, dataDir)
  const isSameHost = previous !== undefined && urlHost(previous.peerUrl) === urlHost(peerUrl)
  const clientUrl = isSameHost ? previous.clientUrl : await chooseClientUrl(peerUrl)
  return { node: flags.name ?? previous?.node ?? hostname(), ...toPeerAddress(peerUrl), clientUrl }
}

/** Checks what the trial start cannot: the real ports and the files that the member's own flags name. */
async function checkMemberConfig (
  { request, dataDir }: Restore, identity: MemberIdentity, etcdBinary: string
): Promise<void> {
  const extraFlags = parseExtraFlags(request.member.etcdFlags)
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

function stageStep (program: readonly string[], source: RestoreSource, spec: RestoreSpec): Step {
  const { dataDir } = spec
  return applyStep('prepare the restored member', async transaction => {
    // An interrupted restore from another source leaves a member that cannot start, and that staging would corrupt.
    await asMemberOwner(dataDir, async () => completeRestore(dataDir))
    transaction.onRollback('discard the restored member', async () => asMemberOwner(dataDir, async () => {
      await rm(stagingPath(dataDir), { recursive: true, force: true })
      await rmdir(dirname(stagingPath(dataDir))).catch(() => undefined) // This succeeds only on a new host.
    }))
    await runAsServiceUser({ program, args: ['stage-restore'], input: spec, file: source.file?.fd }, transaction)
  })
}

async function stopServices (): Promise<Step[]> {
  const steps: Step[] = []
  // etcd comes first, because a rollback restarts the services in the same order.
  for (const { name } of [SERVICES.member, SERVICES.server, SERVICES.sync]) {
    steps.push(...ensureStopped(name, await readServiceState(name)))
  }
  return steps
}
