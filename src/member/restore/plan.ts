/** Plans `lockkeeper restore`: checks that it is safe, stages the new member, and commits to it. See also finish.ts. */
import { rm, rmdir } from 'node:fs/promises'
import { hostname } from 'node:os'
import { dirname, join } from 'node:path'
import { UsageError } from '../../lib/errors.ts'
import { releasePreferredPorts } from '../../lib/free-port.ts'
import { formatUrl, isLoopback, urlHost, urlPort } from '../../lib/net.ts'
import { formatSize } from '../../lib/size.ts'
import { createClusterPki } from '../../pki/cluster-pki.ts'
import type { ClusterPki } from '../../pki/cluster-pki.ts'
import { chooseAdvertiseHost } from '../../server/address.ts'
import type { MemberIdentity } from '../bootstrap/staging.ts'
import { JoinError } from '../errors.ts'
import { checkEtcdConfig } from '../etcd/check-config.ts'
import { buildMemberConfig, parseExtraFlags } from '../etcd/config.ts'
import { listenForFormerPeers } from '../etcd/former-peers.ts'
import { chooseClientUrl, chooseFirstPeerUrl, listCandidatePeerUrls, toPeerAddress } from '../etcd/urls.ts'
import { listApiUrls } from '../fencing/fence.ts'
import { stagingPath } from '../fencing/restore-record.ts'
import type { RestoreRecord } from '../fencing/restore-record.ts'
import { isLocalPeerUrl } from '../join/address-change.ts'
import type { PlanContext } from '../plan/context.ts'
import type { Plan } from '../plan/plan.ts'
import { applyStep, verifyStep } from '../plan/transaction.ts'
import type { Step } from '../plan/transaction.ts'
import type { GrantedCas } from '../state/certificates.ts'
import { asMemberOwner, readMemberFile } from '../state/member-file.ts'
import { findExistingAncestor, readFreeSpace, WAL_RESERVE_BYTES } from '../storage/disk.ts'
import { chooseSettings, describeRestore, listTargets } from './choices.ts'
import { commitRestore, completeRestore } from './commit.ts'
import { gatherFacts, listSnapshotPeerUrls, requireProceed } from './facts.ts'
import type { RestoreSubject, SourceCluster } from './facts.ts'
import { planFinish, RERUN_HINT } from './finish.ts'
import type { RestoreHost, RestoreTools } from './host.ts'
import { describeSilence, isCopyFromOtherRelease } from './rules.ts'
import type { RestoreConsent, RestoreFacts } from './rules.ts'
import {
  findUnfinishedRestore, LOCAL_DATA_ID, openBackup, openCopy, openForeignData, openLocalData, readLocalCluster
} from './source.ts'
import type { LocalCluster, RestoreSource } from './source.ts'
import type { RestoreSpec } from './stage.ts'
import type { KnownCluster } from './survey.ts'

export interface RestoreRequest {
  /** The path of the backup, `-` for stdin, or undefined to restore from the local data. */
  readonly file: string | undefined
  readonly newCa: boolean
  /** A directory with the CAs to use. */
  readonly pkiDir: string | undefined
  readonly isDrill: boolean
  readonly isForced: boolean
  /** What to do if silent members could have quorum: take them for lost, name them at the prompt, or refuse. */
  readonly onSilence: 'assume-lost' | 'prompt' | 'refuse'
  readonly host: RestoreHost
}

/** What preflight has learned. */
interface Restore {
  readonly request: RestoreRequest
  readonly dataDir: string
  readonly source: RestoreSource
  readonly local: LocalCluster | undefined
}

/** The outcome of the check of the old clusters. */
interface Clearance {
  readonly facts: RestoreFacts
  /** What the operator has allowed, once the plan is confirmed. */
  readonly consent: RestoreConsent
  /** The question with which to confirm the plan, if that declares members lost. */
  readonly question?: string
}

/** The local data of a resumed restore is already that of the new cluster, and says nothing about the old one. */
const NO_SOURCE: SourceCluster = {
  format: 'database', clusterId: undefined, cas: { ca: undefined, clusterCa: undefined }, members: [], peerUrls: []
}

/**
 * Plans a restore, or the rest of one that was interrupted.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planRestore (request: RestoreRequest, context: PlanContext): Promise<Plan> {
  const { file, newCa, pkiDir, isDrill, isForced, host } = request
  const { dataDir } = host
  const backup = file === undefined ? undefined : await openBackup(file, context)
  const id = JSON.stringify([backup?.id ?? LOCAL_DATA_ID, newCa, pkiDir, isDrill, isForced])
  await host.check()
  const { local, copy } = await asMemberOwner(dataDir, async () => readStoredMember(host))
  const unfinished = await asMemberOwner(dataDir, async () => findUnfinishedRestore(dataDir))
  if (unfinished?.request === id && unfinished.clusterId !== copy?.clusterId) {
    await backup?.file?.close()
    return planResume(request, backup ?? NO_SOURCE, unfinished, context)
  }
  if (isDrill && await host.hasMember()) {
    throw new UsageError('cannot use --no-fence: this host has a member, and a drill would replace it. Use a spare ' +
      `host. If that member is from a drill, run ${host.endDrillCommand}`, { code: 'DataExists' })
  }
  const source = backup ?? await asMemberOwner(dataDir, async () => openLocalSource(host, { local, copy }))
  return planNewRestore({ request, dataDir, source, local }, id, context)
}

/** The member whose files are on this host. At most one field is set. */
interface StoredMember {
  readonly local?: LocalCluster | undefined
  /** A member of another release, whose cluster the restore leaves alone. */
  readonly copy?: LocalCluster | undefined
}

async function readStoredMember ({ dataDir, peerDomain }: RestoreHost): Promise<StoredMember> {
  const stored = await readLocalCluster(dataDir)
  const isCopy = stored !== undefined && isCopyFromOtherRelease(stored.member.peerUrl, peerDomain)
  return isCopy ? { copy: stored } : { local: stored }
}

/** A member that has lost its data never falls back to another etcd's, which is from before the migration. */
async function openLocalSource (host: RestoreHost, { local, copy }: StoredMember): Promise<RestoreSource> {
  if (copy !== undefined) return openCopy(host.dataDir, copy)
  const [foreignDir, ...otherDirs] = local === undefined ? await host.listForeignData() : []
  if (foreignDir === undefined) return openLocalData(host.dataDir, local)
  return openForeignData([foreignDir, ...otherDirs], host.peerDomain)
}

async function planNewRestore (restore: Restore, id: string, context: PlanContext): Promise<Plan> {
  const { request, dataDir, source, local } = restore
  const { host, isDrill, isForced } = request
  const pki = await choosePki(restore)
  const tools = await host.planTools(source.etcdVersion, context)
  const identity = await chooseIdentity(restore).finally(releasePreferredPorts)
  await checkDiskSpace(restore)
  // A drill never contacts the original cluster.
  const known = isDrill ? [] : await listKnownClusters(restore, pki, identity.peerUrl, context.signal)
  const subject = { host, source, local, peerUrl: identity.peerUrl }
  const clearance = await checkOldClusters(request, known, subject, context)
  const { facts, question } = clearance
  // A running member holds the ports until it is stopped.
  const checkConfig = async (binary: string): Promise<void> => checkMemberConfig(restore, identity, binary)
  if (await host.isStopped()) await checkConfig(tools.etcd.sourcePath)

  const hasNewCa = request.newCa || (source.cas.ca !== undefined && source.cas.ca.cert !== pki.etcdCa.cert)
  const choices = { isDrill, isForced, hasNewCa, settings: chooseSettings(source, { hasNewCa, isDrill }) }
  const targets = listTargets(facts, hasNewCa ? known.flatMap(({ peerUrls }) => peerUrls) : undefined)
  const stage = stageStep(tools, source, {
    ...choices, dataDir, request: id, format: source.format, sourceDir: source.etcdDir, identity, pki, targets,
    isIndependent: isDrill || source.isCopy === true, etcdFlags: host.etcdFlags,
    etcdBinary: tools.etcd.path, etcdutl: tools.etcdutl, predecessorId: facts.release?.claimedId
  })
  const steps = [...tools.steps]
  // A backup is staged while the old member still runs. Local data can be copied only once it has stopped.
  if (source.format === 'local') steps.push(...await host.planStop(), stage)
  else steps.push(stage, ...await host.planStop())
  steps.push(verifyStep('check etcd\'s ports and files', async () => checkConfig(tools.etcd.path)))
  if (!isDrill) steps.push(recheckStep(clearance, subject))
  steps.push(applyStep('commit to the restore', async ({ checkpoint }) => {
    await asMemberOwner(dataDir, async () => commitRestore(dataDir))
    checkpoint(RERUN_HINT)
  }))
  const snapshotPeerUrls = isDrill ? [] : listSnapshotPeerUrls(source)
  const finish = planFinish({ ...choices, dataDir, host, known: facts.clusters, snapshotPeerUrls, isResumed: false })
  const preview = describeRestore({ ...facts, source }, { ...identity, ...choices })
  return { preview, question, steps: [...steps, ...finish.steps], summarize: finish.summarize }
}

/** Plans the rest of a restore that was interrupted after its commit. */
async function planResume (
  request: RestoreRequest, source: SourceCluster, record: RestoreRecord, context: PlanContext
): Promise<Plan> {
  const { host, isDrill, isForced, newCa: hasNewCa } = request
  const { dataDir, flags: { peerUrl } } = host
  const known = record.targets.map(target => ({ ...target, memberLists: [target.peerUrls] }))
  const snapshotPeerUrls = listSnapshotPeerUrls(source)
  const preview = [`Finish the interrupted restore of cluster ${record.clusterId}.`]
  const finish = planFinish({ dataDir, host, isDrill, isForced, hasNewCa, known, snapshotPeerUrls, isResumed: true })
  const release = await host.claim?.read()
  const lacksClaim = release !== undefined && release.claimedId !== record.clusterId
  if (!lacksClaim || isDrill || peerUrl === undefined) return { preview, ...finish }
  // In a pod, the restore has had no effect until it has the claim, so it needs its evidence again.
  const subject = { host, source, local: undefined, peerUrl }
  const clearance = await checkOldClusters(request, known, subject, context)
  const steps = [recheckStep(clearance, subject), ...finish.steps]
  return { preview, question: clearance.question, steps, summarize: finish.summarize }
}

/** The prompt and the staging can take long enough for the old members to return. */
function recheckStep ({ facts, consent }: Clearance, subject: RestoreSubject): Step {
  return verifyStep('check again that no other cluster has quorum', async () => {
    requireProceed(await gatherFacts(facts.clusters, subject), consent)
  })
}

/**
 * Surveys the clusters that the restore would supersede, and warns of whatever the operator has overridden.
 * @throws RefusedError if the restore may not proceed
 */
async function checkOldClusters (
  { isDrill, isForced, onSilence }: RestoreRequest, known: readonly KnownCluster[], subject: RestoreSubject,
  { onEvent }: PlanContext
): Promise<Clearance> {
  const consent = { isForced, assumedLost: onSilence === 'refuse' ? [] : 'all' } as const
  if (isDrill) {
    const { source, local } = subject
    const nothing = { clusters: [], unverifiedUrls: [], snapshotMembers: [], ownUrls: [], release: undefined }
    return { facts: { ...nothing, source, local }, consent }
  }
  onEvent({ kind: 'step', phase: 'preflight', message: 'check whether the old cluster is running' })
  const facts = await gatherFacts(known, subject)
  const { overridden, silentUrls } = requireProceed(facts, consent)
  for (const blocker of overridden) onEvent({ kind: 'warning', ...blocker })
  if (silentUrls.length > 0) onEvent({ kind: 'warning', code: 'MembersSilent', message: describeSilence(silentUrls) })
  if (onSilence !== 'prompt') return { facts, consent }
  // The answer covers only the members that the prompt names.
  const named = { facts, consent: { isForced, assumedLost: silentUrls } }
  const hosts = [...new Set(silentUrls.map(urlHost))].join(', ')
  return hosts === '' ? named : { ...named, question: `Are the members on ${hosts} down, and will they stay down?` }
}

/** Lists the clusters that the restore would supersede, with every address from which they could get the notice. */
async function listKnownClusters (
  { source, local }: Restore, pki: ClusterPki, peerUrl: string, signal: AbortSignal
): Promise<KnownCluster[]> {
  const { clusterId, members, peerUrls, servers, cas: { ca = pki.etcdCa } } = source
  const known: KnownCluster[] = [{ clusterId, ca, memberLists: [members], peerUrls, servers }]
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

async function choosePki (restore: Restore): Promise<ClusterPki> {
  const { request: { newCa, pkiDir }, source } = restore
  if (newCa || pkiDir !== undefined) return createClusterPki(pkiDir)
  const { ca, clusterCa } = chooseCas(restore)
  if (ca?.key !== undefined && clusterCa !== undefined) return { etcdCa: { cert: ca.cert, key: ca.key }, clusterCa }
  const cause = source.cas.ca === undefined
    ? 'etcd\'s own data does not include the CAs'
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
