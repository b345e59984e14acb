/**
 * Plans `lockkeeper restore`: stages the new member, replaces the old one, fences the old cluster, and then installs
 * the services like `install member`. Reachable old members are therefore stopped before the new member serves.
 */
import { rm, rmdir } from 'node:fs/promises'
import { hostname } from 'node:os'
import { dirname, join } from 'node:path'
import { listenForFormerPeers } from '../../etcd/process/former-peers.ts'
import { readFreeSpace, WAL_RESERVE_BYTES } from '../../etcd/storage/disk.ts'
import { UsageError } from '../../lib/errors.ts'
import { releasePreferredPorts } from '../../lib/free-port.ts'
import { formatUrl, urlHost, urlPort } from '../../lib/net.ts'
import { withOwnerOf } from '../../lib/privileges.ts'
import { formatSize } from '../../lib/size.ts'
import { isLocalPeerUrl } from '../address-change.ts'
import { buildMemberConfig, parseExtraFlags } from '../config.ts'
import { JoinError, JoinRefusedError } from '../errors.ts'
import { checkEtcdConfig } from '../preflight/etcd-config.ts'
import {
  commitRestore, completeRestore, isHalfApplied, readRestoreRecord, removeRestoreRecord, stagingPath
} from './commit.ts'
import type { RestoreRecord } from './commit.ts'
import type { RestoreSpec } from './stage.ts'
import { surveyClusters } from './survey.ts'
import type { KnownCluster, SurveyedCluster } from './survey.ts'
import type { MemberIdentity } from '../staging.ts'
import { memberFilePath } from '../state-file.ts'
import { chooseClientUrl, chooseFirstPeerUrl, listCandidatePeerUrls } from '../urls.ts'
import { createClusterPki } from '../../pki/cluster-pki.ts'
import type { ClusterPki } from '../../pki/cluster-pki.ts'
import { chooseAdvertiseHost } from '../../server/address.ts'
import type { InstallContext } from '../../install/context.ts'
import { listHostChecks, planMemberInstall } from '../../install/member.ts'
import type { MemberRequest } from '../../install/member.ts'
import type { Plan } from '../../install/plan.ts'
import { runChecks } from '../../install/preflight/checks.ts'
import { checkMemberServer } from '../../install/server.ts'
import type { ServerRequest } from '../../install/server.ts'
import { readInstalledPath } from '../../install/service-config.ts'
import { ensureDataDir, ensurePrivate, findExistingAncestor, resolveDataDir } from '../../install/steps/data-dir.ts'
import { planEtcdBinary, planEtcdutl } from '../../install/steps/etcd-binary.ts'
import { ensureAbsent } from '../../install/steps/files.ts'
import { planProgram } from '../../install/steps/program.ts'
import { ensureStopped } from '../../install/steps/service.ts'
import { runAsServiceUser } from '../../install/steps/subcommand.ts'
import { ensureUser } from '../../install/steps/user.ts'
import { readServiceState } from '../../install/systemd.ts'
import { applyStep, deferredStep, verifyStep } from '../../install/transaction.ts'
import type { Step } from '../../install/transaction.ts'
import { isInstalled, SERVICE_USER, SERVICES, TOKEN_FILE } from '../../install/units.ts'
import { deliverFences, verifyFenced } from './finish.ts'
import { describeRestore, findBlockers, findQuorumBlockers } from './rules.ts'
import type { RestoreBlocker } from './rules.ts'
import { openBackup, openLocalData, readLocalCluster } from './source.ts'
import type { LocalCluster, RestoreSource } from './source.ts'

const RERUN_HINT = 'The data was restored, which cannot be rolled back. Run the same command again to finish'

export interface RestoreRequest {
  /** The path of the backup, or undefined to restore from the local data. */
  readonly file: string | undefined
  readonly newCa: boolean
  /** False for a drill. */
  readonly fence: boolean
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
  const { file, newCa, fence, member } = request
  const dataDir = await resolveDataDir('member', member.dataDir, SERVICE_USER)
  const backup = file === undefined ? undefined : await openBackup(file, context)
  const id = JSON.stringify([backup?.id ?? 'local data', newCa, fence])
  await runChecks([...await listHostChecks(dataDir, member), async () => checkMemberServer(member.server)])
  const [local, unfinished] = await asOwner(dataDir, async () => {
    const cluster = await readLocalCluster(dataDir)
    return [cluster, await findUnfinished(dataDir, cluster)] as const
  })
  if (unfinished?.request === id) return planResume(request, dataDir, unfinished, backup?.cluster ?? local, context)
  if (!fence && await isInstalled('member')) {
    throw new UsageError('cannot use --no-fence: this host has a member, and a drill would replace it. Use a spare ' +
      'host. If that member is from a drill, run `lockkeeper uninstall member --force`', { code: 'DataExists' })
  }
  const source = backup ?? await asOwner(dataDir, async () => openLocalData(dataDir, local))
  return planNewRestore({ request, dataDir, source, local }, id, context)
}

/** Ignores the record of an interrupted restore if the host has since rejoined, was fenced, or has gained peers. */
async function findUnfinished (dataDir: string, local: LocalCluster | undefined): Promise<RestoreRecord | undefined> {
  const record = await readRestoreRecord(dataDir)
  const isUnchanged = local?.clusterId === record?.clusterId && local?.peerUrls.length === 1 && !local.notice
  return isUnchanged || await isHalfApplied(dataDir) ? record : undefined
}

async function planNewRestore (restore: Restore, id: string, context: InstallContext): Promise<Plan> {
  const { request: { member, newCa, fence }, dataDir, source, local } = restore
  const pki = await choosePki(restore)
  const program = await planProgram(SERVICE_USER)
  const etcd = await planEtcdBinary({
    currentPath: await readInstalledPath('member', 'etcd-binary'),
    dataVersion: source.etcdVersion,
    requestedVersion: member.etcdVersion,
    etcdFlags: member.etcdFlags
  }, context)
  const etcdutl = await planEtcdutl(etcd.sourcePath, context)
  const identity = await chooseIdentity(restore, etcd.sourcePath).finally(releasePreferredPorts)
  await checkDiskSpace(restore)
  const facts = { source, local, clusters: fence ? await findOldClusters(restore, identity, context) : [] }
  if (fence) refuseUnlessForced(findBlockers(facts), restore.request, context)

  const targets = facts.clusters.flatMap(({ clusterId, ca: { key: caKey }, peerUrls, servers }) =>
    caKey === undefined ? [] : [{ clusterId, caKey, peerUrls, servers }])
  const binaries = { etcdBinary: etcd.path, etcdutl: etcdutl.path }
  const stage = stageStep(program.command, source,
    { dataDir, request: id, identity, pki, targets, isDrill: !fence, ...binaries })
  const stop = await stopServices()
  const finish = planFinish(restore.request, dataDir, facts.clusters, [identity.peerUrl, local?.member.peerUrl ?? ''])
  return {
    preview: describeRestore(facts, { ...identity, hasNewCa: newCa }),
    steps: [
      ...await ensureUser(SERVICE_USER),
      ...program.steps,
      ...etcd.steps,
      ...etcdutl.steps,
      ...await ensureDataDir('member', dataDir, SERVICE_USER),
      ...await ensurePrivate(dataDir),
      // A backup is staged while the old member still runs. Local data can be copied only once it has stopped.
      ...source.file === undefined ? [...stop, stage] : [stage, ...stop],
      // The prompt and the staging can take long enough for the old members to return.
      ...restore.request.force || !fence
        ? []
        : [verifyStep('check again that the old cluster has no quorum', async transaction => {
            refuseUnlessForced(findQuorumBlockers(await surveyClusters(facts.clusters)), restore.request, transaction)
          })],
      applyStep('commit to the restore', async ({ checkpoint }) => {
        await asOwner(dataDir, async () => commitRestore(dataDir))
        checkpoint(RERUN_HINT)
      }),
      ...finish.steps
    ],
    summarize: finish.summarize
  }
}

/**
 * Plans the rest of a restore that was interrupted after its commit.
 * @param sibling supplies the CA with which the superseded clusters are queried
 */
async function planResume (
  request: RestoreRequest,
  dataDir: string,
  { clusterId, fences }: RestoreRecord,
  sibling: KnownCluster | undefined,
  context: InstallContext
): Promise<Plan> {
  const known = fences.flatMap(({ notice, peerUrls, servers }) =>
    sibling === undefined ? [] : [{ ...sibling, clusterId: notice.clusterId, peerUrls, servers }])
  // The old cluster may have recovered since the interruption.
  const others = (await surveyClusters(known)).filter(cluster => cluster.clusterId !== clusterId)
  refuseUnlessForced(findQuorumBlockers(others), request, context)
  return {
    preview: [`Finish the interrupted restore of cluster ${clusterId}.`],
    ...planFinish(request, dataDir, known, [])
  }
}

/** Plans the idempotent steps that follow the commit. */
function planFinish (
  request: RestoreRequest, dataDir: string, known: readonly KnownCluster[], ownPeerUrls: readonly string[]
): Plan {
  let record: RestoreRecord
  let installed: Plan
  const lastStep = request.fence ? 'confirm that the old cluster has no quorum' : 'finish the drill'
  const steps = [
    applyStep('move the restored data into place', async ({ checkpoint, onEvent }) => asOwner(dataDir, async () => {
      checkpoint(RERUN_HINT)
      for (const path of await completeRestore(dataDir)) onEvent({ kind: 'progress', message: `kept ${path}` })
      record = await readRestoreRecord(dataDir) ?? record
    })),
    ...request.fence
      ? [applyStep('fence the old members', async transaction => { await deliverFences(record.fences, transaction) })]
      : [],
    // The token is no longer valid, and it would override the member's CA and server list.
    deferredStep('remove the old join token', async () => ensureAbsent(TOKEN_FILE)),
    deferredStep('set up the services', async context => {
      installed = await planMemberInstall(request.member, context)
      return installed.steps
    }),
    verifyStep(lastStep, async transaction => {
      await asOwner(dataDir, async () => removeRestoreRecord(dataDir))
      transaction.checkpoint('The restored cluster is running; do not repeat the restore')
      const { peerUrls = [] } = await asOwner(dataDir, async () => readLocalCluster(dataDir)) ?? {}
      const restored = { clusterId: record.clusterId, peerUrls: [...peerUrls, ...ownPeerUrls] }
      await verifyFenced(known, record.fences, restored, transaction)
    })
  ]
  const nextSteps = request.fence
    ? 'To add nodes, run `lockkeeper token create`, then ' +
    '`lockkeeper install member --rejoin --token-file -` on each host.'
    : 'To end the drill, run `lockkeeper uninstall member --force`.'
  return {
    steps,
    summarize: async () => `Restored revision ${record.revision}. ${await installed.summarize()} ${nextSteps}`
  }
}

/** Surveys the clusters that the restore would supersede. */
async function findOldClusters (
  { source, local }: Restore, { peerUrl }: MemberIdentity, { signal, onEvent }: InstallContext
): Promise<readonly SurveyedCluster[]> {
  onEvent({ kind: 'step', phase: 'preflight', message: 'check whether the old cluster is running' })
  // Do not fence a cluster that this host has left, unless that cluster is the source of the restore.
  if (local !== undefined) return surveyClusters([source.cluster, ...local.member.phase === 'left' ? [] : [local]])
  // Members that joined after the backup may still expect this host. They would find the notice, and stop.
  const addresses = await listenForFormerPeers(peerUrl, signal).catch(() => []) // The port may be behind NAT.
  const formerPeers = addresses.map(address => formatUrl('https', address, urlPort(peerUrl)))
  return surveyClusters([{ ...source.cluster, peerUrls: [...source.cluster.peerUrls, ...formerPeers] }])
}

/** Reports all blockers together, because --force overrides them together. */
function refuseUnlessForced (
  blockers: readonly RestoreBlocker[], { force }: RestoreRequest, { onEvent }: InstallContext
): void {
  if (blockers[0] !== undefined && !force) {
    const reasons = blockers.map(({ message }) => message).join('.\nAlso, ')
    throw new JoinRefusedError(blockers[0].code, `refusing to restore: ${reasons}. To restore anyway, use --force`)
  }
  for (const blocker of blockers) onEvent({ kind: 'warning', ...blocker })
}

async function choosePki ({ request, source: { cas }, local }: Restore): Promise<ClusterPki> {
  if (request.newCa) return createClusterPki()
  // A backup from a node without the CA keys can be restored on a node that has them.
  const { ca, clusterCa } = cas.ca?.key === undefined && local?.ca.cert === cas.ca?.cert ? local?.cas ?? cas : cas
  if (ca?.key !== undefined && clusterCa !== undefined) return { etcdCa: { cert: ca.cert, key: ca.key }, clusterCa }
  throw new UsageError('cannot restore: the data comes from a node without the CA keys. Restore on a node that has ' +
    'them, or add --new-ca', { code: 'CaKeysMissing' })
}

/** Keeps the local member's name and URLs where possible, and checks that etcd can listen on them. */
async function chooseIdentity (restore: Restore, etcdBinary: string): Promise<MemberIdentity> {
  const { request: { member: { flags, etcdFlags } }, dataDir, source, local } = restore
  const extraFlags = parseExtraFlags(etcdFlags)
  const previous = local !== undefined && isLocalPeerUrl(local.member.peerUrl, extraFlags) ? local.member : undefined
  const peerUrl = flags.peerUrl ?? previous?.peerUrl ?? await choosePeerUrl(source.cluster.peerUrls, dataDir)
  const isSameHost = previous !== undefined && urlHost(previous.peerUrl) === urlHost(peerUrl)
  const clientUrl = isSameHost ? previous.clientUrl : await chooseClientUrl(peerUrl)
  const identity = { node: flags.name ?? previous?.node ?? hostname(), peerUrl, clientUrl }
  // A running member holds the ports until it is stopped.
  if (peerUrl !== previous?.peerUrl || (await readServiceState(SERVICES.member.name)).status === 'stopped') {
    const initialCluster = [`${identity.node}=${peerUrl}`]
    const config = buildMemberConfig({ dataDir, extraFlags }, { ...identity, phase: 'intended' }, undefined,
      { initialCluster })
    await checkEtcdConfig(etcdBinary, config)
  }
  return identity
}

/** Prefers this host's address on the old members' network, because their replacements are likely to be there too. */
async function choosePeerUrl (oldPeerUrls: readonly string[], dataDir: string): Promise<string> {
  const [routed] = await listCandidatePeerUrls(oldPeerUrls).catch(() => [])
  const listen = { host: undefined, port: 0 }
  return chooseFirstPeerUrl(routed === undefined ? await chooseAdvertiseHost({ listen }) : urlHost(routed), dataDir)
}

async function checkDiskSpace ({ dataDir, source }: Restore): Promise<void> {
  const directory = findExistingAncestor(join(dataDir, 'etcd'))
  const { freeBytes } = await asOwner(dataDir, async () => readFreeSpace(directory))
  const requiredBytes = 2 * source.databaseBytes + WAL_RESERVE_BYTES
  if (freeBytes >= requiredBytes) return
  throw new JoinError('InsufficientDiskSpace', `cannot restore: this needs ${formatSize(requiredBytes)}, but ` +
    `${directory} has only ${formatSize(freeBytes)} available. Free up disk space`)
}

function stageStep (program: readonly string[], source: RestoreSource, spec: RestoreSpec): Step {
  const { dataDir } = spec
  return applyStep('prepare the restored member', async transaction => {
    // An interrupted restore from another source leaves a member that cannot start, and that staging would corrupt.
    await asOwner(dataDir, async () => completeRestore(dataDir))
    transaction.onRollback('discard the restored member', async () => asOwner(dataDir, async () => {
      await rm(stagingPath(dataDir), { recursive: true, force: true })
      await rmdir(dirname(stagingPath(dataDir))).catch(() => undefined) // This succeeds only on a new host.
    }))
    const args = ['stage-restore', ...source.file === undefined ? [] : ['--archive']]
    await runAsServiceUser({ program, args, input: spec, file: source.file?.fd }, transaction)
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

async function asOwner<T> (dataDir: string, work: () => Promise<T>): Promise<T> {
  return withOwnerOf(memberFilePath(dataDir), work)
}
