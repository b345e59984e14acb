/** Plans `lockkeeper restore`: checks that it is safe, stages the new member, and commits to it. See also finish.ts. */
import { listViewerTokenIds, readTokenRecords } from '../../api/tokens/local-records.ts'
import type { TokenRecord } from '../../api/tokens/record.ts'
import type { Settings } from '../../config/settings.ts'
import * as durable from '../../lib/durable.ts'
import { UsageError } from '../../lib/errors.ts'
import type { Store } from '../../lib/etcd.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { releasePreferredPorts } from '../../member/etcd/free-port.ts'
import { isHalfApplied } from '../../member/fencing/restore-record.ts'
import type { RestoreRecord } from '../../member/fencing/restore-record.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { isSameCa } from '../../pki/authority.ts'
import { NO_TRUST } from '../../pki/trust/trust.ts'
import type { MemberIdentity } from '../bootstrap/staging.ts'
import { tryCas } from '../bootstrap/trial.ts'
import type { PlanContext } from '../plan/context.ts'
import type { Plan } from '../plan/plan.ts'
import { applyStep, verifyStep } from '../plan/transaction.ts'
import type { Step } from '../plan/transaction.ts'
import { chooseSettings, describeRestore, describeTarget, listTargets } from './choices.ts'
import { checkNamedIds, checkOldClusters, clearDrill, listKnownClusters } from './clearance.ts'
import type { Clearance } from './clearance.ts'
import { commitRestore, completeRestore } from './commit.ts'
import { admitBackup, isCopiedMember, openCopiedMember, readOwnSettings } from './copy.ts'
import { selectHistory } from './copy-rules.ts'
import { checkDiskSpace } from './disk-space.ts'
import { listSnapshotPeerUrls } from './facts.ts'
import type { SourceCluster } from './facts.ts'
import { planAbandon, planFinish, RERUN_HINT, RESUME_NOTE } from './finish.ts'
import type { RestoreHost, RestoreTools } from './host.ts'
import { listJoinTokenIds, requireKeptTokens } from './kept-tokens.ts'
import {
  checkCas, checkMemberConfig, checkReplayVersion, checkResumedAddress, chooseCas, chooseRestoredIdentity
} from './new-member.ts'
import type { RestoredCas } from './new-member.ts'
import type { FinishOptions } from './old-members.ts'
import { listAppliedData } from './replay.ts'
import type { Restore, RestoreRequest } from './request.ts'
import { readRotationFacts } from './rotation.ts'
import type { RotationFacts } from './rotation.ts'
import { compareSurvivors, listForeignIds, listProtectedIds } from './rules.ts'
import {
  findUnfinishedRestore, LOCAL_DATA_ID, openBackup, openLocalData, readLocalCluster, readOwnRevision, rejectLocalData
} from './source.ts'
import type { LocalCluster, RestoreSource } from './source.ts'
import type { RestoreSpec } from './stage.ts'
import type { KnownCluster } from './survey.ts'
import { readFromSurvivor } from './survivors.ts'
import { divideViewerTokens } from './viewer-tokens.ts'

/** The member whose files are on this host. At most one field is set. */
interface MemberOnDisk {
  readonly local?: LocalCluster | undefined
  /** A member from outside this platform's nodes, whose cluster the restore leaves alone. */
  readonly copy?: LocalCluster | undefined
}

interface InterruptedRun {
  readonly record: RestoreRecord
  /** True if its result is a copy of the source's cluster. */
  readonly isCopy: boolean
  /** True if the interrupted run used --force, and the current run does not. */
  readonly isForceWithdrawn: boolean
}

/** What preflight has chosen and learned. */
interface Preflight extends RestoredCas {
  readonly tools: RestoreTools
  readonly identity: MemberIdentity
  /** The old clusters according to this host's files and the source, before the survey. */
  readonly known: readonly KnownCluster[]
  readonly clearance: Clearance
  /** The settings of the cluster to which this node belongs. */
  readonly ownSettings: Settings
  /** The tokens in the source, if it is a survivor whose etcd responds. */
  readonly tokens: readonly TokenRecord[] | undefined
  /** What the source shows of a rotation, if that is known. */
  readonly rotationFacts: RotationFacts | undefined
}

/**
 * An empty source, for resuming a restore that has no old cluster to read from its source. A copy leaves the original
 * cluster alone, and local data already belongs to the new cluster.
 */
const NO_SOURCE: SourceCluster = {
  format: 'database', clusterId: undefined, cas: NO_TRUST, members: [], peerUrls: []
}

/**
 * Plans a restore, or the rest of one that was interrupted.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planRestore (request: RestoreRequest, context: PlanContext): Promise<Plan> {
  const { file, openedFile, isDrill, host } = request
  const { memberDir, spoolDir } = host
  const input = file === undefined ? undefined : { path: file, openedFile, spoolDir, memberDir }
  const backup = input && await openBackup(input, context)
  await host.check()
  const stored = await asMemberOwner(memberDir, async () => readStoredMember(host))

  const mayRepeatImport = backup === undefined && stored.local !== undefined
  const newerImport = mayRepeatImport ? await host.openImport(true) : undefined
  const interrupted = await asMemberOwner(memberDir, async () => findInterruptedRun(request, backup, stored))
  // An interrupted import is not worth finishing once its source has changed.
  if (interrupted !== undefined && newerImport === undefined) {
    await backup?.file?.close()
    const { record, isCopy, isForceWithdrawn } = interrupted
    const resumedSource = isCopy ? NO_SOURCE : backup ?? NO_SOURCE
    if (isForceWithdrawn) return planAbandon(toResumeOptions(request, resumedSource, record), record.clusterId)
    await checkResumedAddress(host)
    return planResume(request, resumedSource, record, context)
  }

  if (isDrill) await requireSpareHost(host)
  const source = backup === undefined
    ? newerImport ?? await asMemberOwner(memberDir, async () => openLocalSource(host, stored))
    : await admitBackup(host, backup, stored.local)
  const id = identifyRun(request, backup, source.copyReason !== undefined)
  const restore = { request, id, source, local: stored.local }
  return planNewRestore(restore, await runPreflight(restore, context))
}

async function readStoredMember (host: RestoreHost): Promise<MemberOnDisk> {
  const stored = await readLocalCluster(host.memberDir)
  const isCopy = stored !== undefined && isCopiedMember(host, stored)
  return isCopy ? { copy: stored } : { local: stored }
}

/**
 * Returns the key by which a rerun recognizes an interrupted restore. The key records `isCopy`, which a rerun cannot
 * recompute once the old member has been replaced. It omits the named clusters, so that a rerun can add or drop one.
 */
function identifyRun (request: RestoreRequest, backup: RestoreSource | undefined, isCopy: boolean): string {
  const { newCa, pkiDir, isDrill, isForced, keptTokenIds } = request
  return JSON.stringify([backup?.id ?? LOCAL_DATA_ID, newCa, pkiDir, isDrill, isForced, isCopy, ...keptTokenIds])
}

/** Returns an earlier run of the same command that did not finish. */
async function findInterruptedRun (
  request: RestoreRequest, backup: RestoreSource | undefined, { copy }: MemberOnDisk
): Promise<InterruptedRun | undefined> {
  const { memberDir, arbiter } = request.host
  const record = await findUnfinishedRestore(memberDir)
  if (record === undefined) return undefined
  const cameWithCopy = record.clusterId === copy?.clusterId
  if (cameWithCopy) return undefined
  const canYield = !request.isDrill && !arbiter.isBinding
  // A half-applied restore has stopped no other member yet.
  const mayWithdrawForce = canYield && await isHalfApplied(memberDir)
  for (const isCopy of [false, true]) {
    if (record.request === identifyRun(request, backup, isCopy)) return { record, isCopy, isForceWithdrawn: false }
    const wasForced = record.request === identifyRun({ ...request, isForced: true }, backup, isCopy)
    if (wasForced && mayWithdrawForce) return { record, isCopy, isForceWithdrawn: true }
  }
  return undefined
}

async function requireSpareHost (host: RestoreHost): Promise<void> {
  if (!await host.hasMember()) return
  throw new UsageError('cannot use --no-fence: this host has a member, and a drill would replace it',
    { code: 'DataExists', hint: `Use a spare host. If that member is from a drill, ${host.wording.endDrill}` })
}

async function openLocalSource (host: RestoreHost, { local, copy }: MemberOnDisk): Promise<RestoreSource> {
  const { memberDir, wording } = host
  if (copy !== undefined) return openCopiedMember(memberDir, copy)
  if (local !== undefined) return openLocalData(memberDir, local)
  return await host.openImport(false) ?? rejectLocalData(memberDir, wording.restart)
}

async function runPreflight (restore: Restore, context: PlanContext): Promise<Preflight> {
  const { request, source, local } = restore
  const { host, isDrill } = request
  const cas = await chooseCas(restore)
  const { pki } = cas
  const tokens = await checkTokens(restore, cas)
  const tools = await host.planTools(source.etcdVersion, context)
  const identity = await chooseRestoredIdentity(restore).finally(releasePreferredPorts)
  checkReplayVersion(source, tools)
  checkCas(pki, identity)
  if (request.pkiDir !== undefined) await tryCas([pki.etcdCa, pki.clusterCa], tools.etcd.sourcePath, context.signal)
  await checkDiskSpace(host.memberDir, source)

  const subject = { host, source, local, peerUrl: identity.peerUrl }
  const known = isDrill ? [] : await listKnownClusters(restore, pki, identity.peerUrl, context.signal)
  const clearance = isDrill ? clearDrill(request, subject) : await checkOldClusters(request, known, subject, context)
  // A running member holds the ports until it is stopped.
  if (await host.isStopped()) await checkMemberConfig(host, identity, tools.etcd.sourcePath)
  const ownSettings = await readOwnSettings(host, local)
  const rotationSubject = { ...cas, targets: listTargets(clearance.facts) }
  // A survivor that has not listed its tokens would only time out again.
  const rotationFacts = tokens === undefined
    ? source.unrotatedClients && { unrotatedClients: source.unrotatedClients, unfenceableIds: [] }
    : await readSurvivor(restore, async store => readRotationFacts(store, rotationSubject))
  return { ...cas, tools, identity, known, clearance, tokens, rotationFacts, ownSettings }
}

/** Reads from the source, if that is the member on this host. */
async function readSurvivor<T> (
  { request: { host }, source, local }: Restore, read: (store: Store) => Promise<T>
): Promise<T | undefined> {
  const isSurvivor = source.format === 'local' && local !== undefined && source.clusterId === local.clusterId
  return isSurvivor ? readFromSurvivor(host.memberDir, local, read) : undefined
}

/**
 * Checks the tokens to keep, and returns all of the source's tokens. Only a running etcd can list them.
 * Otherwise staging checks them, which then precedes the stop of any member.
 */
async function checkTokens (restore: Restore, { caChange }: RestoredCas): Promise<TokenRecord[] | undefined> {
  const { keptTokenIds } = restore.request
  if (keptTokenIds.length > 0 && caChange !== 'none') {
    throw new UsageError('cannot keep a token: the restore replaces the CAs, and a join token trusts only the old ones',
      { code: 'TokenNotKept', hint: 'Omit --keep-token' })
  }
  const read = await readSurvivor(restore, async store => readTokenRecords(store, READ_TIMEOUT_MS))
  if (read?.ok !== true) return undefined
  requireKeptTokens(keptTokenIds, read.value, Date.now())
  return read.value
}

async function planNewRestore (restore: Restore, preflight: Preflight): Promise<Plan> {
  const { request: { host, isDrill, isForced, namedIds }, source } = restore
  const { tools, identity, ownSettings, tokens, rotationFacts, clearance } = preflight
  const { facts, question, recheckSteps } = clearance
  const spec = await buildSpec(restore, preflight)
  const { caChange, settings, keptTokenIds } = spec
  const hasNewCa = caChange !== 'none'

  const stage = stageStep(tools, source, spec)
  const stop = await host.planStop()
  // A backup is staged while the old member still runs. Local data can be copied only once it has stopped.
  const stageAndStop = source.format === 'local' ? [...stop, stage] : [stage, ...stop]
  const snapshotPeerUrls = listSnapshotPeerUrls(source)
  const foreignIds = listForeignIds(facts)
  const protectedIds = listProtectedIds(foreignIds, namedIds)
  const options =
    { host, isDrill, isForced, protectedIds, hasNewCa, known: facts.clusters, snapshotPeerUrls, isResumed: false }
  const finish = planFinish(options)
  const steps = [
    ...tools.steps,
    ...stageAndStop,
    verifyStep('check etcd\'s ports and files', async () => checkMemberConfig(host, identity, tools.etcd.path)),
    ...recheckSteps,
    commitStep(host.memberDir, foreignIds),
    ...finish.steps
  ]
  const stopsServing = (clusterId: string): boolean => stopsServingCluster(options, clusterId)
  const { destination } = host.wording
  const choices = { ...identity, settings, ownSettings, caChange, isDrill, isForced, stopsServing, destination }
  const diskRevision = restore.local && await readOwnRevision(host.memberDir)
  const described = { ...facts, source, diskRevision }
  const joinTokenIds = tokens && listJoinTokenIds(tokens, Date.now())
  const viewerIds = tokens === undefined ? source.viewerTokenIds ?? [] : listViewerTokenIds(tokens, Date.now())
  const viewerTokens = divideViewerTokens(viewerIds, keptTokenIds)
  const preview = describeRestore(described, { ...choices, keptTokenIds, joinTokenIds, viewerTokens, rotationFacts })
  return { preview, question, inputs: tools.inputs, steps, summarize: finish.summarize }
}

/** Plans the rest of a restore that was interrupted after its commit. */
async function planResume (
  request: RestoreRequest, source: SourceCluster, record: RestoreRecord, context: PlanContext
): Promise<Plan> {
  const { host, isDrill } = request
  const { peerUrl } = host.flags
  const options = toResumeOptions(request, source, record)
  const action = `Finish the interrupted restore of cluster ${record.clusterId}.`
  const fencing = record.targets.map(target => describeTarget(target, stopsServingCluster(options, target.clusterId)))
  const preview = [action, RESUME_NOTE, host.wording.destination, ...new Set(fencing)]
  const finish = planFinish(options)

  const needsEvidence = await host.arbiter.isPending(record) && !isDrill
  if (!needsEvidence || peerUrl === undefined) {
    checkNamedIds(request, record.foreignIds ?? [])
    return { preview, ...finish }
  }
  const subject = { host, source, local: undefined, peerUrl }
  const { question, recheckSteps } = await checkOldClusters(request, options.known, subject, context)
  return { preview, question, steps: [...recheckSteps, ...finish.steps], summarize: finish.summarize }
}

function toResumeOptions (request: RestoreRequest, source: SourceCluster, record: RestoreRecord): FinishOptions {
  const { host, isDrill, isForced, namedIds, newCa: hasNewCa } = request
  const protectedIds = listProtectedIds(record.foreignIds ?? [], namedIds)
  const known = record.targets.map(target => ({ ...target, memberLists: [target.peerUrls] }))
  const snapshotPeerUrls = listSnapshotPeerUrls(source)
  return { host, isDrill, isForced, protectedIds, hasNewCa, known, snapshotPeerUrls, isResumed: true }
}

function stopsServingCluster ({ host, isForced, protectedIds }: FinishOptions, clusterId: string): boolean {
  return host.arbiter.isBinding || (isForced && !protectedIds.includes(clusterId))
}

/** Describes the member to stage. */
async function buildSpec (restore: Restore, preflight: Preflight): Promise<RestoreSpec> {
  const { request: { host: { memberDir, etcdFlags }, keptTokenIds, isDrill, isForced }, id, source, local } = restore
  const { pki, caChange, retiredCas, tools, identity, known, ownSettings, rotationFacts } = preflight
  const { facts } = preflight.clearance
  const hasNewCa = caChange === 'replaced'
  // A plain snapshot has no CA, and takes its settings from the cluster that the new CA may be meant to lock out.
  const replacesOwnCa = local !== undefined && !isSameCa(local.ca.cert, pki.etcdCa.cert)
  const mayHavePlantedSettings = replacesOwnCa && source.settings === undefined
  const trustedUrls = caChange === 'none' ? undefined : known.flatMap(({ peerUrls }) => peerUrls)
  // Data from before a rotation cannot show which clients have been reissued since.
  const predatesRotation = caChange === 'rotated' && !isSameCa(source.cas.ca?.cert ?? '', pki.etcdCa.cert)
  const replacesLocalCluster = facts.clusters.some(({ clusterId }) => clusterId === local?.clusterId)
  const localHistory = local !== undefined && replacesLocalCluster ? local.history : []
  return {
    memberDir,
    request: id,
    predecessorId: facts.arbiter.chosenId,
    format: source.format,
    event: { actor: describeInvoker(), subject: source.description },
    sourceDir: source.etcdDir,
    survivors: listAppliedData(compareSurvivors(facts).others),
    isForced,
    identity,
    pki,
    settings: chooseSettings(source, ownSettings, { hasNewCa: hasNewCa || mayHavePlantedSettings, isDrill }),
    etcdFlags,
    keptTokenIds,
    targets: listTargets(facts, trustedUrls),
    history: isDrill ? [] : selectHistory([...source.history, ...localHistory]),
    caChange,
    retiredCas,
    formerCaCert: caChange === 'rotated' ? (source.cas.ca?.replaces ?? source.cas.ca)?.cert : undefined,
    reportsRotation: rotationFacts === undefined && !predatesRotation,
    isIndependent: isDrill || source.copyReason !== undefined,
    etcdBinary: tools.etcd.path,
    etcdutl: tools.etcdutl
  }
}

function stageStep (tools: RestoreTools, source: RestoreSource, spec: RestoreSpec): Step {
  const { memberDir } = spec
  return applyStep('prepare the restored member', async transaction => {
    // An interrupted restore from another source leaves a member that cannot start, and that staging would corrupt.
    await asMemberOwner(memberDir, async () => completeRestore(memberDir))
    transaction.onRollback('discard the restored member', async () => asMemberOwner(memberDir, async () => {
      await durable.removeTree(memberDir.restoreStagingDir().path)
      await durable.rmdir(memberDir.join('etcd')).catch(() => undefined) // This succeeds only on a new host.
    }))
    await tools.stage(spec, source.file, transaction)
  })
}

function commitStep (memberDir: MemberDir, foreignIds: readonly string[]): Step {
  return applyStep('commit to the restore', async ({ checkpoint }) => {
    await asMemberOwner(memberDir, async () => commitRestore(memberDir, foreignIds))
    checkpoint(RERUN_HINT)
  })
}
