/** Plans `lockkeeper install member`. */
import { normalizePeerUrl } from '../../admission/rules/peer-url.ts'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import type { PlanContext } from '../../cluster/plan/context.ts'
import type { Plan } from '../../cluster/plan/plan.ts'
import { applyStep, deferredStep, verifyStep } from '../../cluster/plan/transaction.ts'
import type { Step } from '../../cluster/plan/transaction.ts'
import type { JoinFlags } from '../../config/options.ts'
import type { EtcdOptions } from '../../etcd/connect.ts'
import { listFlagFiles } from '../../etcd/flags.ts'
import { UsageError } from '../../lib/errors.ts'
import { MemberUsageError } from '../../member/errors.ts'
import { loadMemberOptions } from '../../member/etcd/access.ts'
import { buildMemberConfig } from '../../member/etcd/config.ts'
import type { ExtraFlags } from '../../member/etcd/config.ts'
import { isLocalPeerUrl, warnIfUnregistered } from '../../member/join/address-change.ts'
import { findCertificates } from '../../member/state/certificates.ts'
import { MemberDir } from '../../member/state/directory.ts'
import {
  asMemberOwner, isActive, isAdmitted, isEstablished, readMemberFile, readMoveAsideId
} from '../../member/state/member-file.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { findSpaceProblem } from '../../member/storage/disk.ts'
import { isCaRestartPending, listPendingFlags, syncMember } from '../../member/sync/sync.ts'
import { hasCaKeys } from '../../pki/trust/layout.ts'
import { asServerOwner, readServerFile } from '../../server/server-file.ts'
import { hasFallenBack } from './fallback.ts'
import { SYSTEMD_REMEDIES, systemdPlatform } from './platform.ts'
import { listAccessChecks } from './preflight/access.ts'
import { warnAboutLostFlags } from './preflight/adoption.ts'
import { runChecks } from './preflight/checks.ts'
import type { PreflightCheck } from './preflight/checks.ts'
import { inspectMemberData } from './preflight/data.ts'
import type { ExistingData } from './preflight/data.ts'
import { checkAdoptable, checkCanJoin, checkListeners, checkSameCluster, checkSameIdentity } from './preflight/join.ts'
import { checkCanRejoin } from './preflight/rejoin.ts'
import { checkInterruptedRestore } from './preflight/restore.ts'
import { requireDataNotInUse } from './preflight/running.ts'
import { listUnitChecks } from './preflight/unit.ts'
import { checkUpgrade } from './preflight/upgrade.ts'
import { guardRestart } from './quorum.ts'
import { checkMemberServer, planMemberServer } from './server/member.ts'
import type { ServerRequest } from './server/service.ts'
import { mergeConfig } from './service-config.ts'
import type { ServiceConfig } from './service-config.ts'
import { planBootstrap } from './steps/bootstrap.ts'
import type { BootstrapPlan, InitRequest } from './steps/bootstrap.ts'
import { ensureDataDir, ensurePrivate, requireSafeFromPurge, resolveDataDir } from './steps/data-dir.ts'
import { listEtcdChanges, planEtcdBinary } from './steps/etcd-binary.ts'
import type { EtcdBinaryPlan, EtcdBinaryRequest } from './steps/etcd-binary.ts'
import { createSymlink, entryExists } from './steps/files.ts'
import { guardMemberStart, moveAsideStep } from './steps/membership.ts'
import { comparePeerUrlStep, describeSchemeMismatch, verifyMoveStep } from './steps/move.ts'
import { planProgram } from './steps/program.ts'
import type { ProgramPlan } from './steps/program.ts'
import { planService } from './steps/service.ts'
import type { ServicePlan } from './steps/service.ts'
import { ensureToken } from './steps/token.ts'
import { planTurnUnit } from './steps/turn-unit.ts'
import { ensureUser } from './steps/user.ts'
import { planMemberVerification } from './steps/verify-member.ts'
import { planServerRemoval } from './uninstall.ts'
import { isInstalled, SERVICE_USER, SERVICES, TOKEN_FILE } from './units.ts'
import { waitUntilRunning } from './wait.ts'

export interface MemberRequest extends EtcdBinaryRequest {
  readonly config: ServiceConfig
  /** `config`, as the service will parse it. */
  readonly flags: Pick<JoinFlags, 'name' | 'peerUrl' | 'certDir'>
  /** `etcdFlags`, parsed. */
  readonly extraFlags: ExtraFlags
  readonly dataDir: string | undefined
  /** The directory for programs. */
  readonly binDir?: string | undefined
  /** Replaces the installed token if the member is started. */
  readonly token: JoinToken | undefined
  /** Set with --init or --bootstrap-expect. */
  readonly init: InitRequest | undefined
  /** Replaces the existing member, unless it is healthy. Requires `token`. */
  readonly rejoin: boolean
  /** The ID of a stopped member whose data is to be moved aside. */
  readonly moveAside?: string | undefined
  /** The options of the join API beside the member. Undefined if this host has a server for another etcd. */
  readonly server: ServerRequest | undefined
  readonly dryRun: boolean
  /** Set if `restore` is installing the member that it has created. */
  readonly isRestoring?: true
}

/** What preflight has learned about this host. */
interface Host {
  readonly memberDir: MemberDir
  readonly extraFlags: ExtraFlags
  readonly existing: ExistingData
  readonly program: ProgramPlan
  readonly etcd: EtcdBinaryPlan
}

/**
 * Plans the steps that make this host a voter: in a new cluster, the token's cluster, or that of its existing data.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planMemberInstall (given: MemberRequest, context: PlanContext): Promise<Plan> {
  const memberDir = new MemberDir(await resolveDataDir('member', given.dataDir, SERVICE_USER))
  if (given.isRestoring !== true) await checkInterruptedRestore(memberDir, given)
  const request = given.rejoin ? await prepareRejoin(given, memberDir, context) : given
  const program = await planProgram(SERVICE_USER, request.binDir)
  const existing = await inspectMemberData(memberDir, request.moveAside)
  await checkLocalPrerequisites(request, memberDir, existing, context)
  const etcd = await planEtcdBinary(request, existing.dataVersion, program.binDir, context)
  const upgrade = etcd.upgrade && { ...etcd.upgrade, flags: request.extraFlags.values }
  if (upgrade !== undefined) await checkUpgrade(memberDir, existing, upgrade, context)
  const host = { memberDir, extraFlags: request.extraFlags, existing, program, etcd }
  const bootstrap = await planStart(request, host, context)
  const withServers = { ...request, token: bootstrap.token ?? request.token }
  if (bootstrap.create === undefined) await checkNewMemberCanJoin(withServers, existing, etcd.sourcePath, context)
  const plan = await planSteps(withServers, host, bootstrap, context)
  return { ...plan, versionChanges: await listEtcdChanges(etcd, existing.dataVersion) }
}

/** Decides whether this host creates the cluster. It comes last, so that no host is elected that fails a check. */
async function planStart (request: MemberRequest, host: Host, context: PlanContext): Promise<BootstrapPlan> {
  const { init, flags: { name, peerUrl }, token, server, dryRun: isDryRun } = request
  if (init === undefined) return {}
  return planBootstrap({ ...init, ...host, name, peerUrl, token, listen: server?.flags.listen, isDryRun }, context)
}

/** Reports whether the host may only create a cluster, and not join one. */
function isInitOnly ({ init }: MemberRequest): boolean {
  return init !== undefined && init.expect === undefined
}

/** Turns --rejoin into --move-aside with the member's ID. */
async function prepareRejoin (
  request: MemberRequest, memberDir: MemberDir, context: PlanContext
): Promise<MemberRequest> {
  const { token, extraFlags, flags: { name } } = request
  if (token === undefined) {
    throw new MemberUsageError('TokenMissing', '--rejoin requires a token',
      { hint: 'Run `lockkeeper token create` on a node' })
  }
  const member = await asMemberOwner(memberDir, async () => readMemberFile(memberDir))
  const hasData = await asMemberOwner(memberDir, async () => hasWal(memberDir.findEtcdDir()))
  if (member === undefined && !hasData) return request
  if (member !== undefined) await checkCanRejoin(memberDir, member, { name, extraFlags, token }, context)
  const moveAside = await asMemberOwner(memberDir, async () => readMoveAsideId(memberDir))
  // Without a state file the member's health is unknown, so it must be stopped, as for --move-aside.
  return { ...request, rejoin: member !== undefined, moveAside }
}

async function planSteps (
  request: MemberRequest, host: Host, bootstrap: BootstrapPlan, context: PlanContext
): Promise<Plan> {
  const { flags: { peerUrl }, token, init } = request
  const { memberDir, extraFlags, existing, program, etcd } = host
  const dataDir = memberDir.path
  const dataSteps = [...await ensureDataDir('member', dataDir, SERVICE_USER), ...linkPackageData(memberDir, existing)]
  const service = await planEtcdService(request.config, host, dataSteps.length > 0, context)
  const sync = await planService({ role: 'sync', dataDir, searchPath: program.searchPath, forceRestart: false })
  const isMove = peerUrl !== undefined && isMoving(existing, peerUrl)
  const established = isMove ? undefined : await findEstablishedMember(host)
  const verification = planMemberVerification({ memberDir, extraFlags, established })
  const { isWaitingForPeers } = verification
  // The service reads its token only when it starts.
  const willStart = service.start.length > 0
  if (token !== undefined && !willStart) {
    context.onEvent({ kind: 'progress', message: 'the member is already running, so the token is not needed' })
  }
  // A start may change either URL, so they are then compared afterward.
  if (!willStart && established !== undefined && existing.stored !== undefined) {
    warnIfUnregistered(established, existing.stored, SYSTEMD_REMEDIES, context.onEvent)
  }
  if (established !== undefined) warnOfSchemeMismatch(established, extraFlags, context)

  const steps = [
    ...service.stop,
    ...sync.stop,
    ...await ensureUser(SERVICE_USER),
    ...program.steps,
    ...etcd.steps,
    ...dataSteps,
    ...await ensurePrivate(memberDir.path),
    ...bootstrap.create === undefined ? [] : [bootstrap.create],
    ...sync.configure,
    // If this run is interrupted, `uninstall` removes the token only together with a unit.
    ...await ensureToken(willStart ? token : undefined),
    ...withMoveAside(service, host, request),
    ...await planTurnUnit({ service: SERVICES.member.name, searchPath: program.searchPath })
  ]
  // A new member shows that it stays up while its server does, unless the steps in between end the rollback.
  const canOverlap = willStart && existing.stored === undefined && bootstrap.publish === undefined
  steps.push(...service.start, canOverlap ? verification.preliminaryStep : verification.step)
  if (isMove) steps.push(verifyMoveStep(memberDir, peerUrl, extraFlags))
  if (willStart && established !== undefined) steps.push(comparePeerUrlStep(memberDir))
  steps.push(...sync.start, verifySyncStep())
  if (bootstrap.publish !== undefined) steps.push(bootstrap.publish)

  const outcome = { hasMoved: isMove, isWaitingForPeers, newMember: canOverlap ? verification.watch : undefined }
  async function planServer (): Promise<Step[]> {
    bootstrap.release?.()
    const { server } = request
    const isWanted = server !== undefined && await isServerWanted(server, memberDir)
    if (isWanted) return planMemberServer(server, program, outcome)
    const removal = server !== undefined && await isInstalled('server') ? await planServerRemoval() : []
    return [...canOverlap ? [verification.step] : [], ...removal]
  }
  // Starting the service may change the member's identity and its CAs.
  if (willStart) steps.push(deferredStep('set up the join API if this node has the CA keys', planServer))
  else steps.push(...await planServer())

  const affectsQuorum = service.isRestart && !(isMove && hasLostAddress(host))
  return {
    inputs: [...listMemberInputs(request, host), ...init?.pkiDir === undefined ? [] : [init.pkiDir]],
    steps,
    restartGuard: affectsQuorum ? guardRestart(async () => loadMemberEtcdOptions(host)) : undefined,
    summarize: async () => summarize(host, bootstrap, isWaitingForPeers())
  }
}

function warnOfSchemeMismatch ({ peerUrl }: ActiveMember, extraFlags: ExtraFlags, { onEvent }: PlanContext): void {
  const message = describeSchemeMismatch(peerUrl, extraFlags)
  if (message !== undefined) onEvent({ kind: 'warning', code: 'MoveUnverified', message })
}

/** Returns the steps that configure etcd.service and replace its member, in an order that is safe to interrupt. */
function withMoveAside (
  { configure, isEnabled }: ServicePlan, { memberDir, existing }: Host, { flags, extraFlags }: MemberRequest
): Step[] {
  if (!existing.willMoveAside) return [...configure]
  const moveAside = moveAsideStep(memberDir, { name: flags.name, peerUrl: flags.peerUrl, extraFlags })
  // A boot must not join with the previous options.
  if (isEnabled) return [...configure, moveAside]
  // A boot must not start the old member, which may be down because its cluster was replaced.
  return [moveAside, ...configure]
}

/** Lists what the member's services need and the installer does not write, for {@link Plan.inputs}. */
export function listMemberInputs (
  { flags, extraFlags }: MemberRequest, { memberDir, program, etcd }: Pick<Host, 'memberDir' | 'program' | 'etcd'>
): string[] {
  // etcd's directory may be a mount point.
  const dataDirs = [memberDir.join('etcd'), memberDir.path, SERVICES.server.dataDir]
  return [...dataDirs, ...program.inputs, etcd.sourcePath, ...listTlsFiles(flags.certDir, extraFlags)]
}

/** Returns the member if it has run before, and keeps its data. */
async function findEstablishedMember ({ memberDir, existing }: Host): Promise<ActiveMember | undefined> {
  const { state, stored } = existing
  if (stored === undefined || !isActive(state)) return undefined
  return await asMemberOwner(memberDir, async () => isEstablished(memberDir, state)) ? state : undefined
}

/** No peer can connect to a member that has lost its address, so quorum does not depend on it. */
function hasLostAddress ({ existing: { state }, extraFlags }: Host): boolean {
  return state !== undefined && !isLocalPeerUrl(state, extraFlags)
}

function verifySyncStep (): Step {
  return verifyStep('confirm that certificate renewal is running', async transaction => {
    await waitUntilRunning(SERVICES.sync.name, transaction)
  })
}

function isMoving ({ state, stored }: ExistingData, peerUrl: string): boolean {
  if (state === undefined || stored === undefined) return false
  return normalizePeerUrl(peerUrl) !== normalizePeerUrl(state.peerUrl)
}

async function loadMemberEtcdOptions ({ memberDir }: Host): Promise<EtcdOptions | undefined> {
  return asMemberOwner(memberDir, async () => {
    const member = await readMemberFile(memberDir)
    if (!isAdmitted(member) || member.etcd === undefined) return undefined
    return loadMemberOptions({ ...member, etcd: member.etcd })
  })
}

/** Plans etcd.service. A new Lockkeeper version needs no restart, because it runs there only while etcd starts. */
async function planEtcdService (
  config: ServiceConfig, host: Host, hasNewDataDir: boolean, { onEvent }: PlanContext
): Promise<ServicePlan> {
  const { memberDir, extraFlags, existing: { state, stored, willMoveAside }, program, etcd } = host
  const pendingChanges = stored !== undefined && isActive(state)
    ? await asMemberOwner(memberDir, async () => listPendingChanges(memberDir, state, extraFlags))
    : []
  if (pendingChanges.length > 0) {
    onEvent({ kind: 'progress', message: `etcd must restart to apply: ${pendingChanges.join(', ')}` })
  }
  const isOnFallback = state?.failedFlags !== undefined || await hasFallenBack()
  // A missing state file is recreated only when the service starts.
  const lacksStateFile = state === undefined
  return planService({
    role: 'member',
    dataDir: memberDir.path,
    config: mergeConfig(config, { 'etcd-binary': etcd.path }),
    searchPath: program.searchPath,
    forceRestart: hasNewDataDir || etcd.needsRestart || lacksStateFile || pendingChanges.length > 0 || isOnFallback,
    forceStop: willMoveAside,
    async guardStart (transaction, start) {
      // The joiner's own poll for the settings is brief, and may miss them.
      if (pendingChanges.length > 0) await asMemberOwner(memberDir, async () => syncMember(systemdPlatform(memberDir)))
      await guardMemberStart(memberDir, transaction, start)
    }
  })
}

/** Names what the member would load if it restarted now. */
async function listPendingChanges (
  memberDir: MemberDir, member: ActiveMember, extraFlags: ExtraFlags
): Promise<string[]> {
  const flags = await listPendingFlags(memberDir, member, extraFlags)
  return await isCaRestartPending(memberDir, member) ? [...flags, 'the renewed CA'] : flags
}

/** A standalone node runs the join API only if it has the CA keys. Any other keeps it if it is installed. */
async function isServerWanted (server: ServerRequest, memberDir: MemberDir): Promise<boolean> {
  const hasServer = await isInstalled('server')
  return asMemberOwner(memberDir, async () => {
    const member = await readMemberFile(memberDir)
    if (member?.standalone !== true) return hasServer
    return hasCaKeys(memberDir) || server.flags.pkiDir !== undefined
  })
}

async function summarize (
  { memberDir, extraFlags }: Host, bootstrap: BootstrapPlan, isWaitingForPeers: boolean
): Promise<string> {
  if (isWaitingForPeers) return 'The member is running, but serves no clients until enough of its peers have started.'
  const sentences: string[] = []
  const member = await asMemberOwner(memberDir, async () => readMemberFile(memberDir))
  if (isAdmitted(member)) {
    const config = await asMemberOwner(memberDir, async () => {
      return buildMemberConfig({ memberDir, extraFlags }, member, undefined)
    })
    const clientUrls = config.advertiseClientUrls.join(', ')
    sentences.push(`${member.node} is a voter in cluster ${member.clusterId}, serving clients at ${clientUrls}.`)
  }
  if (await isInstalled('server')) {
    const { dataDir: serverDir } = SERVICES.server
    const server = await asServerOwner(serverDir, async () => readServerFile(serverDir))
    if (server?.memberDir !== undefined) sentences.push(`The join API is ready at ${server.url}.`)
  }
  if (bootstrap.create !== undefined && bootstrap.publish === undefined) {
    sentences.push('To add nodes, run `lockkeeper token create`, then `lockkeeper install member --token-file -` ' +
      'on each host.')
  }
  return sentences.join(' ')
}

/** Runs the checks that need no etcd binary, so that they fail before one is downloaded. */
async function checkLocalPrerequisites (
  request: MemberRequest, memberDir: MemberDir, existing: ExistingData, context: PlanContext
): Promise<void> {
  const { init, server, rejoin, token, extraFlags, flags: { certDir } } = request
  // This fails alone, because the other checks assume that the existing member is to be kept.
  if (token !== undefined) await checkSameCluster(memberDir, existing, token, context)
  // This precedes the other checks, which fail while the old service is running.
  if (!isInitOnly(request)) await warnAboutLostFlags({ memberDir, certDir, extraFlags }, existing, context)
  // --rejoin has already established that the cluster does not depend on a running member.
  const requireStopped = existing.willMoveAside && !rejoin
  const checks: PreflightCheck[] = [
    async () => checkData(request, memberDir, existing),
    ...await listHostChecks(memberDir, request, requireStopped)
  ]
  if (request.dataDir === undefined) checks.push(requireSafeFromPurge)
  if (existing.isEmpty) checks.push(async () => requireSpaceForEtcd(memberDir))
  if (init !== undefined && server !== undefined) checks.push(async () => checkMemberServer(server))
  await runChecks(checks)
}

async function requireSpaceForEtcd (memberDir: MemberDir): Promise<void> {
  const problem = await findSpaceProblem(memberDir.path)
  if (problem !== undefined) throw new UsageError(problem, { code: 'InsufficientDiskSpace' })
}

/** Checks that the options fit the data that is already on this host. */
async function checkData (request: MemberRequest, memberDir: MemberDir, existing: ExistingData): Promise<void> {
  const { flags: { name, peerUrl, certDir }, extraFlags, token } = request
  const isBootstrap = isInitOnly(request)
  if (token === undefined && !isBootstrap) await requireDataOrToken(existing)
  checkSameIdentity({ memberDir, name, peerUrl, extraFlags }, existing)
  if (isBootstrap) return
  const hasCertificates = listTlsFiles(certDir, extraFlags).length > 0
  await checkAdoptable(memberDir, existing, hasCertificates)
  checkListeners({ memberDir, extraFlags }, existing)
}

/** Returns the checks that the member's services can be installed and started, regardless of their data. */
export async function listHostChecks (
  memberDir: MemberDir, { flags, extraFlags }: MemberRequest, requireStopped = false
): Promise<PreflightCheck[]> {
  // The service will own the files in its data directory.
  const outsideFiles = listTlsFiles(flags.certDir, extraFlags)
    .filter(path => ![memberDir.path, SERVICES.member.dataDir].some(dir => path.startsWith(`${dir}/`)))
  return [
    () => { requireAbsolutePaths(extraFlags) },
    ...await listAccessChecks('member', outsideFiles, SERVICE_USER),
    ...await listUnitChecks(['member', 'sync'], SERVICE_USER),
    async () => requireDataNotInUse(memberDir, requireStopped)
  ]
}

function requireAbsolutePaths ({ values }: ExtraFlags): void {
  const relative = listFlagFiles(values).find(({ path }) => !path.startsWith('/'))
  if (relative === undefined) return
  throw new UsageError(`cannot use ${relative.path} in --${relative.flag}: the service has another working directory`,
    { code: 'EtcdFlagInvalid', hint: 'Give an absolute path' })
}

/** Checks that a new member can join the token's cluster, and then run the join API if it will have to. */
async function checkNewMemberCanJoin (
  request: MemberRequest, { isEmpty }: ExistingData, etcdBinary: string, context: PlanContext
): Promise<void> {
  const { flags: { name, peerUrl, certDir }, etcdFlags, token, server, dryRun } = request
  if (token === undefined || !isEmpty) return
  // An installed service may be in the middle of joining, in which case it holds the peer port.
  if (await isInstalled('member')) return
  const options = { token: async () => token, name, peerUrl, certDir, etcdFlags, etcdBinary }
  const willServe = await checkCanJoin(options, !dryRun, context)
  if (willServe && server !== undefined) await checkMemberServer(server)
}

async function requireDataOrToken ({ stored }: ExistingData): Promise<void> {
  if (stored !== undefined || await entryExists(TOKEN_FILE)) return
  throw new MemberUsageError('TokenMissing', 'a join token is required',
    { hint: 'Run `lockkeeper token create` on a node of the cluster. To bootstrap a new cluster instead, use --init' })
}

/** Lists the certificates and keys that the options refer to. */
function listTlsFiles (certDir: string | undefined, { values }: ExtraFlags): string[] {
  const tls = certDir === undefined ? undefined : findCertificates(certDir)
  const defaults = tls === undefined
    ? []
    : Object.entries({
        'trusted-ca-file': tls.ca,
        'cert-file': tls.server.cert,
        'key-file': tls.server.key,
        'peer-cert-file': tls.peer.cert,
        'peer-key-file': tls.peer.key
      })
  const files = listFlagFiles(new Map([...defaults, ...values]))
  return [...new Set(files.map(({ path }) => path))]
}

/** Links a package's data instead of moving it: the package's etcd would bootstrap a cluster in an empty directory. */
function linkPackageData (memberDir: MemberDir, { packageDir }: ExistingData): Step[] {
  if (packageDir === undefined) return []
  const path = memberDir.join('etcd')
  return [applyStep(`adopt the member in ${memberDir.join(packageDir)}`, async transaction => {
    await createSymlink(packageDir, path, transaction)
  })]
}
