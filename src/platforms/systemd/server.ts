/** Plans `lockkeeper install server`. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { explainStaleView } from '../../admission/rules/quorum.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import type { PlanContext } from '../../cluster/plan/context.ts'
import type { Plan } from '../../cluster/plan/plan.ts'
import { verifyStep } from '../../cluster/plan/transaction.ts'
import type { Step, Transaction } from '../../cluster/plan/transaction.ts'
import { waitUntil } from '../../cluster/plan/wait.ts'
import { parseEtcdAccess, requireBothOrNeither } from '../../config/etcd-access.ts'
import type { EtcdAccess } from '../../config/etcd-access.ts'
import type { ServeFlags } from '../../config/options.ts'
import { compareClusters, identifyCluster } from '../../etcd/cluster-identity.ts'
import { loadEtcdOptions, toAdmissionDeps, withEtcd } from '../../etcd/connect.ts'
import type { EtcdOptions } from '../../etcd/connect.ts'
import * as durable from '../../lib/durable.ts'
import { errorMessage, hasErrorCode, LockkeeperError, UsageError } from '../../lib/errors.ts'
import { findBindError, formatUrl, urlPort } from '../../lib/net.ts'
import { findPathOwner } from '../../lib/path-owner.ts'
import type { Result } from '../../lib/result.ts'
import { readStateFile } from '../../lib/state-file.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { asMemberOwner, isActive, isAdmitted, readMemberFile } from '../../member/state/member-file.ts'
import type { MemberFile } from '../../member/state/member-file.ts'
import { checkListenAddress } from '../../server/address.ts'
import { bindingPath, readBinding } from '../../server/binding-file.ts'
import { checkServerReady } from '../../server/health.ts'
import type { Readiness } from '../../server/health.ts'
import { describeAttachment } from '../../server/k0s/attachment.ts'
import { readK0sConfig, validateK0sListen } from '../../server/k0s/config.ts'
import type { K0sConfig } from '../../server/k0s/config.ts'
import { isK0sEtcdListening, requireK0sEtcd } from '../../server/k0s/defaults.ts'
import { GUARD_DIR } from '../../server/k0s/record.ts'
import { LOST_QUORUM_HINT } from '../../server/k0s/runbooks.ts'
import { K0S_SERVICE } from '../../server/k0s/unit.ts'
import { readRosterIdentity } from '../../server/roster.ts'
import { asServerOwner, readServerFile, serverFilePath } from '../../server/server-file.ts'
import { isHiddenFromServices, listAccessChecks } from './preflight/access.ts'
import { runChecks } from './preflight/checks.ts'
import type { PreflightCheck } from './preflight/checks.ts'
import { inspectController, requireGuardable, requireNotRebootstrapped } from './preflight/k0s.ts'
import { openPkiDir, requireUsableIssuer } from './preflight/pki-dir.ts'
import type { PkiDir } from './preflight/pki-dir.ts'
import { listUnitChecks } from './preflight/unit.ts'
import { guardRestart, readCluster } from './quorum.ts'
import type { ServiceConfig } from './service-config.ts'
import { ensureDataDir, ensurePrivate, listEntries, pinDirectory, resolveDataDir } from './steps/data-dir.ts'
import { ensureAbsent } from './steps/files.ts'
import { importLocalSettings } from './steps/import-settings.ts'
import { planK0sJoinApi } from './steps/k0s.ts'
import { describeNextK0sStep, planGuard } from './steps/k0s-guard.ts'
import { planProgram } from './steps/program.ts'
import type { ProgramPlan } from './steps/program.ts'
import { recordLocalAccessFlags } from './steps/record-flags.ts'
import { planService } from './steps/service.ts'
import type { ServicePlan, ServiceSpec } from './steps/service.ts'
import { planTurnUnit } from './steps/turn-unit.ts'
import { describeReadyServer, verifyServerStep } from './steps/verify-server.ts'
import { readServiceState } from './systemctl.ts'
import { configPath, SERVICE_MEMBER_DIR, SERVICE_USER, SERVICES } from './units.ts'
import { waitForService } from './wait.ts'
import type { ServiceWatch } from './wait.ts'

const { name: SERVICE } = SERVICES.server
/** How long preflight waits for an etcd that has only just been started. */
const ETCD_TIMEOUT_MS = 15_000

export interface ServerRequest {
  readonly config: ServiceConfig
  /** `config`, as the service will parse it. */
  readonly flags: ServeFlags
  readonly dataDir: string | undefined
  /** The directory for programs. */
  readonly binDir?: string | undefined
  /** The options for one particular cluster that are in the config file, but were not given again. */
  readonly keptOptions?: readonly string[]
}

/**
 * Plans the steps that set up the join API on this host.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planServerInstall (request: ServerRequest, context: PlanContext): Promise<Plan> {
  const access = parseEtcdAccess(request.flags)
  if (access !== undefined) {
    const { k0s: k0sDir } = request.flags
    return k0sDir === undefined ? planAttached(request, access, context) : planK0s(request, k0sDir, access, context)
  }
  const memberDir = SERVICE_MEMBER_DIR
  if (!isActive(await asMemberOwner(memberDir, async () => readMemberFile(memberDir)))) {
    throw new UsageError('cannot install the join API: this host has no member to serve', {
      code: 'MemberNotFound',
      hint: 'To bootstrap a cluster, run `lockkeeper install member --init`. To join one, run `lockkeeper install ' +
        'member --token-file -`. To attach to an existing etcd, specify --k0s or --etcd-endpoints'
    })
  }
  const program = await planProgram(SERVICE_USER, request.binDir)
  return {
    inputs: listInputs(request, program),
    steps: [...program.steps, ...await planMemberServer(request, program)],
    summarize: async () => summarize(SERVICES.server.dataDir, request.flags)
  }
}

/**
 * Checks that a server for the local member can be installed. The member need not exist yet.
 * @returns the server's data directory
 * @throws LockkeeperError if a preflight check fails
 */
export async function checkMemberServer ({ flags, dataDir: requestedDir }: ServerRequest): Promise<string> {
  const dataDir = await resolveDataDir('server', requestedDir, SERVICE_USER)
  await runChecks(await listCommonChecks(flags, SERVICE_USER, async () => checkMemberServerPort(flags, dataDir)))
  return dataDir
}

/** What the install of the member means for its server. */
interface MemberOutcome {
  /** Whether the member has just changed its address. A move back to the installed one changes no file. */
  readonly hasMoved?: boolean
  /** Is called once the member has been verified. */
  readonly isWaitingForPeers?: () => boolean
  /** Set if the member is a voter, but the server's verification has to confirm that it stays up. */
  readonly newMember?: ServiceWatch | undefined
}

/**
 * Plans the service that serves the local member's cluster. The caller installs the program and the user.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planMemberServer (
  request: ServerRequest, program: ProgramPlan, { hasMoved = false, isWaitingForPeers, newMember }: MemberOutcome = {}
): Promise<Step[]> {
  const memberDir = SERVICE_MEMBER_DIR
  const dataDir = await checkMemberServer(request)
  const readMember = async (): Promise<MemberFile | undefined> =>
    asMemberOwner(memberDir, async () => readMemberFile(memberDir))
  const member = await readMember()
  const dataSteps = await ensureDataDir('server', dataDir, SERVICE_USER)
  // The server reads the member's address and CAs only at startup.
  const restartTriggers = [member?.memberId, member?.etcd, member?.runningCaExpiry]
  const forceRestart = hasMoved || dataSteps.length > 0 || !existsSync(serverFilePath(dataDir))
  // The server may be ready only thanks to a new membership. It cannot recover once a rollback has undone that.
  async function checkRecovered (): Promise<Result> {
    const current = await readMember()
    return current?.memberId === member?.memberId ? checkReady(dataDir) : { ok: true }
  }
  const service = await planServerService(request, program, { dataDir, restartTriggers, forceRestart, checkRecovered })
  const verifyReady = planVerification(dataDir, newMember)
  const verify = verifyStep(verifyReady.description, async transaction => {
    const step = isWaitingForPeers?.() === true ? verifyWaitingServerStep() : verifyReady
    await step.run(transaction)
  })
  return [
    ...service.stop,
    ...dataSteps,
    ...await ensurePrivate(dataDir),
    ...service.configure,
    ...service.start,
    verify
  ]
}

/** Plans a server for an etcd that another tool manages. */
async function planAttached (request: ServerRequest, access: EtcdAccess, context: PlanContext): Promise<Plan> {
  const { dataDir, program, pkiDir, prepare, start } = await planAttachedService(request)
  const etcd = await loadAttachedEtcdOptions(request.flags, access)
  const remedy = 'Check that it is running, and that the endpoints and credentials are correct'
  const view = await requireEtcd(etcd, remedy, context)
  await requireOptionsFitCluster(request, dataDir, view)
  if (pkiDir !== undefined) await requireUsableIssuer(pkiDir, view, etcd)
  return {
    inputs: listInputs(request, program),
    steps: [
      ...prepare,
      ...await allowSharedCas(request, access, dataDir),
      ...await importLocalSettings(view, etcd, dataDir),
      ...await recordLocalAccessFlags(view, etcd),
      ...start,
      planVerification(dataDir)
    ],
    summarize: async () => summarize(dataDir, request.flags)
  }
}

/** With the former cluster's --pki-dir, any token of the new one could get a certificate for the former. */
async function requireOptionsFitCluster (
  { flags, keptOptions = [] }: ServerRequest, dataDir: string, view: ClusterView
): Promise<void> {
  // At the same endpoints, other members are usually the result of a restore.
  const hasNewEndpoints = !isDeepStrictEqual((await readServerFile(dataDir))?.etcd.endpoints, flags.etcdEndpoints)
  const match = compareClusters(await readRosterIdentity(dataDir), identifyCluster(view))
  const isOtherCluster = hasNewEndpoints && (match === 'other' || match === 'unlisted')
  if (keptOptions.length === 0 || !isOtherCluster) return
  const options = keptOptions.map(name => `--${name}`).join(' and ')
  throw new UsageError(`cannot keep ${options} from the installed server: --etcd-endpoints leads to another cluster ` +
    'than the one that it has served',
  { hint: `Pass ${options} for the new cluster, or add --defaults, and pass only the options that it needs` })
}

/** An operator who passes --pki-dir again with new endpoints has decided that its CAs are for that cluster too. */
async function allowSharedCas (
  { flags, keptOptions = [] }: ServerRequest, { endpoints }: EtcdAccess, dataDir: string
): Promise<Step[]> {
  if (flags.pkiDir === undefined || keptOptions.includes('pki-dir')) return []
  const formerEndpoints = (await readBinding(dataDir))?.endpoints ?? endpoints
  return endpoints.every(url => formerEndpoints.includes(url)) ? [] : ensureAbsent(bindingPath(dataDir))
}

/** Plans the server and the start guard of a k0s controller, which need not have started or have a unit yet. */
async function planK0s (
  request: ServerRequest, k0sDir: string, access: EtcdAccess, context: PlanContext
): Promise<Plan> {
  const { flags } = request
  const config = await readK0sConfig(k0sDir)
  requireK0sEtcd(config)
  requireK0sAddress(config, flags)
  const controller = await inspectController(config)
  await requireGuardable(controller)
  const joinApi = await planK0sJoinApi(config, false)
  const { dataDir, program, prepare, start } = await planAttachedService(request, {
    releasedPort: joinApi.isRestart ? config.apiPort : undefined,
    pendingDir: controller.isMemberRunning ? undefined : k0sDir
  })
  const guard = await planGuard(controller, program.path)
  const inputs = [k0sDir, ...listInputs(request, program)]
  if (!controller.isMemberRunning) {
    return {
      inputs,
      // k0s comes last, because a rollback would restart it without the guard.
      steps: [...prepare, ...guard, ...start, verifyWaitingServerStep(), ...joinApi.steps],
      summarize: async () => describeNextK0sStep(controller)
    }
  }

  const etcd = await loadAttachedEtcdOptions(flags, access)
  const view = await requireEtcd(etcd, await adviseOnK0sEtcd(), context)
  await requireNotRebootstrapped(describeAttachment(config, { ...flags, dataDir }), view)
  return {
    inputs,
    // Enable the service before editing k0s, so that the host has a join API even after a power failure in between.
    steps: [...prepare, ...guard, ...joinApi.steps, joinApi.verify, ...start, planVerification(dataDir)],
    restartGuard: joinApi.isRestart ? guardRestart(async () => etcd) : undefined,
    summarize: async () => summarize(dataDir, flags)
  }
}

/** Returns the remedy if k0s's etcd is unusable. An etcd that is not running says nothing about the quorum. */
async function adviseOnK0sEtcd (): Promise<string> {
  const checkJournal = `Check \`journalctl -u ${K0S_SERVICE}\``
  if (!await isK0sEtcdListening()) return `${checkJournal}, and run this command again once k0s has started etcd`
  return `${checkJournal}. If another controller has been restored or recovered, rejoin this one. Otherwise, ` +
    `start the controllers that are down. ${LOST_QUORUM_HINT}`
}

interface AttachedService {
  readonly dataDir: string
  readonly program: ProgramPlan
  /** Undefined on k0s, which manages that directory. */
  readonly pkiDir: PkiDir | undefined
  /** Installs and enables the service. */
  readonly prepare: readonly Step[]
  readonly start: readonly Step[]
}

/** What preflight must allow for, because it is about to change. */
interface ExpectedChanges {
  /** A port that is in use now, but that the installer will free. */
  readonly releasedPort?: number | undefined
  /** A directory whose files k0s has yet to create. */
  readonly pendingDir?: string | undefined
}

/**
 * Plans the service of a server that runs as root, beside an etcd that Lockkeeper does not manage.
 * @throws LockkeeperError if a preflight check fails
 */
async function planAttachedService (request: ServerRequest, expected: ExpectedChanges = {}): Promise<AttachedService> {
  const { flags } = request
  const dataDir = await resolveDataDir('server', request.dataDir, 'root')
  const program = await planProgram('root', request.binDir)
  const checkPort = async (): Promise<void> => checkAttachedServerPort(flags, dataDir, expected.releasedPort)
  const commonChecks = await listCommonChecks(flags, 'root', checkPort, expected.pendingDir)
  await runChecks([() => { requireRootOwnedState(dataDir) }, ...commonChecks])
  const isK0s = flags.k0s !== undefined
  const pkiDir = isK0s ? undefined : await openPkiDir(flags)
  // systemd makes the guard's directory writable for the server only if it exists when the server starts.
  const lacksGuardDir = isK0s && !existsSync(GUARD_DIR)
  const forceRestart = lacksGuardDir || await isAttachedServerStale(dataDir, flags, expected.pendingDir !== undefined)
  // The server locates its CAs only at startup.
  const restartTriggers = [pkiDir?.locations]
  const spec = { dataDir, isAttached: true, isK0s, forceRestart, restartTriggers }
  const service = await planServerService(request, program, spec)
  const prepare = [
    ...service.stop,
    ...program.steps,
    ...await ensureDataDir('server', dataDir, 'root'),
    ...await ensurePrivate(dataDir),
    ...service.configure,
    ...await planTurnUnit({ service: isK0s ? K0S_SERVICE : undefined, searchPath: program.searchPath })
  ]
  return { dataDir, program, pkiDir, prepare, start: service.start }
}

async function loadAttachedEtcdOptions (flags: ServeFlags, access: EtcdAccess): Promise<EtcdOptions> {
  const peer = requireBothOrNeither(['--etcd-peer-cert', flags.etcdPeerCert], ['--etcd-peer-key', flags.etcdPeerKey])
  return loadEtcdOptions(access, 'attached', peer)
}

/** A server that is waiting for k0s, or for a quorum, cannot be ready. It must only keep running. */
function verifyWaitingServerStep (): Step {
  return verifyStep(`confirm that ${SERVICE}.service is running`, async context => {
    await waitForService(SERVICE, async () => ({ ok: true }), context)
  })
}

/** Reports whether an attached server needs a restart even if its files are current. */
async function isAttachedServerStale (
  dataDir: string, { listen, externalUrl }: Pick<ServeFlags, 'listen' | 'externalUrl'>, isWaitingExpected: boolean
): Promise<boolean> {
  const server = await readServerFile(dataDir)
  // A server that has never listened is waiting for k0s, and has read no credentials yet.
  if (server === undefined && isWaitingExpected) return false
  const hasMoved = server?.localUrl !== formatUrl('https', listen.host ?? '127.0.0.1', listen.port)
  // A server on k0s took its URL from k0s when it last started, which may have been after the last install.
  const hasOldUrl = externalUrl !== undefined && server?.url !== externalUrl
  if (hasMoved || hasOldUrl) return true
  // A server that is not ready has stale state, such as credentials from before `k0s reset`.
  const readiness = await checkReady(dataDir)
  return !readiness.ok
}

async function planServerService (
  { config, flags }: ServerRequest, { searchPath, digest }: ProgramPlan, spec: Omit<ServiceSpec, 'role'>
): Promise<ServicePlan> {
  const check = async (): Promise<Result> => checkReady(spec.dataDir)
  // A rollback waits only for a server that is ready now.
  const { ok: isReadyNow } = await check()
  return planService({
    ...spec,
    role: 'server',
    config,
    searchPath,
    // `flags` includes the options that --k0s implies.
    restartTriggers: [digest, { ...flags, dataDir: spec.dataDir }, spec.restartTriggers],
    checkRecovered: isReadyNow ? spec.checkRecovered ?? check : undefined,
    async guardStart (transaction, start) {
      await restoreStateOnRollback(spec.dataDir, transaction)
      await start()
    }
  })
}

/** Arranges for a rollback to restore `server.json`, or to remove the server's files if this is its first start. */
async function restoreStateOnRollback (dataDir: string, { onRollback }: Transaction): Promise<void> {
  const path = serverFilePath(dataDir)
  const requireSameDirectory = await pinDirectory(dataDir)
  const isFirstUse = (await listEntries(dataDir)).length === 0
  const content = await asServerOwner(dataDir, async () => readStateFile(path))
  onRollback(`restore the contents of ${dataDir}`, async () => asServerOwner(dataDir, async () => {
    await requireSameDirectory()
    if (isFirstUse) await removeEntries(dataDir)
    if (content !== undefined) await durable.writeFile(path, content, 0o600)
  }))
}

async function removeEntries (directory: string): Promise<void> {
  for (const name of await listEntries(directory)) await durable.removeTree(join(directory, name))
}

/** Lists what the service needs and the installer does not write, for {@link Plan.inputs}. */
function listInputs ({ flags, dataDir = SERVICES.server.dataDir }: ServerRequest, program: ProgramPlan): string[] {
  return [dataDir, ...listFileOptions(flags), ...program.inputs]
}

function listFileOptions (flags: ServeFlags): string[] {
  return [
    flags.pkiDir, flags.tlsCert, flags.tlsKey, flags.kubeconfig, flags.etcdCa, flags.etcdCert, flags.etcdKey,
    flags.etcdPeerCert, flags.etcdPeerKey, flags.etcdPasswordFile
  ].filter(path => path !== undefined)
}

async function listCommonChecks (
  flags: ServeFlags, user: string, checkPort: PreflightCheck, pendingDir?: string
): Promise<PreflightCheck[]> {
  const isPending = (path: string): boolean =>
    pendingDir !== undefined && path.startsWith(join(pendingDir, '/')) && !isHiddenFromServices(path)
  const paths = listFileOptions(flags).filter(path => !isPending(path))
  return [
    () => requireBothOrNeither(['--tls-cert', flags.tlsCert], ['--tls-key', flags.tlsKey]),
    ...await listAccessChecks('server', paths, user),
    checkPort,
    ...await listUnitChecks(['server'], user)
  ]
}

/** Checks the listen address. Its port may be in use by a process that the installer will stop. */
async function checkAttachedServerPort (
  flags: Pick<ServeFlags, 'listen' | 'k0s'>, dataDir: string, releasedPort: number | undefined
): Promise<void> {
  try {
    await checkListenAddress(flags)
  } catch (error) {
    const isInUse = error instanceof Error && hasErrorCode(error.cause, 'EADDRINUSE')
    if (!isInUse) throw error
    const { port } = flags.listen
    const willBeFree = port === releasedPort || port === await readCurrentPort(dataDir)
    if (!willBeFree) throw error
  }
}

/** Checks the listen address. The remedy names the config file, because `install member` has no server options. */
async function checkMemberServerPort ({ listen: { host, port } }: ServeFlags, dataDir: string): Promise<void> {
  const code = await findBindError(host, port)
  if (code === undefined) return
  const failure = `the join API cannot listen on port ${port}`
  const file = configPath('server')
  if (code !== 'EADDRINUSE') {
    throw new UsageError(`${failure}: ${code}`, { hint: `Correct its listen address, as kept in ${file}` })
  }
  if (port === await readCurrentPort(dataDir)) return
  throw new UsageError(`${failure}: address already in use`, {
    evidence: [`\`ss -ltnp sport = ${port}\` shows by which program`],
    hint: `Choose another port with the line \`listen: ":${port + 1}"\` in ${file}, which you may have to create`
  })
}

/** Returns the port of the running service, if any. Without a state file, assumes the default port. */
async function readCurrentPort (dataDir: string): Promise<number | undefined> {
  if ((await readServiceState(SERVICE)).status !== 'running') return undefined
  const server = await asServerOwner(dataDir, async () => readServerFile(dataDir))
  return server === undefined ? 9443 : urlPort(server.localUrl)
}

/** A server that runs as root must not trust the files and links that another user left in its data directory. */
function requireRootOwnedState (dataDir: string): void {
  if (findPathOwner(serverFilePath(dataDir)).kind === 'root') return
  throw new UsageError(`cannot install a server that runs as root: another user controls ${dataDir}`, {
    hint: `If the server that used it is no longer needed, run \`systemctl stop ${SERVICE}\`, move the directory ` +
      'aside, and try again'
  })
}

function requireK0sAddress (config: K0sConfig, { listen }: Pick<ServeFlags, 'listen'>): void {
  const message = validateK0sListen(config, listen)
  if (message === undefined) return
  throw new UsageError(`cannot use this listen address: ${message}`,
    { hint: `Omit --listen, and remove it from ${configPath('server')}` })
}

async function requireEtcd (etcd: EtcdOptions, remedy: string, context: PlanContext): Promise<ClusterView> {
  const deadlineMs = performance.now() + ETCD_TIMEOUT_MS
  const { view } = await waitUntil(async () => {
    const read = await withEtcd(etcd, async connection => readCluster(toAdmissionDeps(connection)))
    const isStale = read.ok && read.view.stale
    const result = isStale ? { ok: false, message: explainStaleView(read.view).detail } as const : read
    if (result.ok || performance.now() < deadlineMs) return result
    throw new LockkeeperError(`cannot use etcd at ${etcd.endpoints.join(', ')}: ${result.message}`,
      { code: 'EtcdUnavailable', hint: remedy })
  }, context)
  return view
}

/** Returns the installed server's etcd connection options, or undefined if it has no state file. */
export async function loadServerEtcdOptions (dataDir: string): Promise<EtcdOptions | undefined> {
  return asServerOwner(dataDir, async () => {
    const server = await readServerFile(dataDir)
    if (server === undefined) return undefined
    const member = server.memberDir === undefined ? undefined : await readMemberFile(new MemberDir(server.memberDir))
    return loadEtcdOptions(server.etcd, isAdmitted(member) ? member : 'attached', server.peer)
  })
}

function planVerification (dataDir: string, newMember?: ServiceWatch): Step {
  return verifyServerStep({
    newMember,
    checkReady: async () => checkReady(dataDir),
    confirmQuorum: async () => hasServerQuorum(dataDir)
  })
}

async function hasServerQuorum (dataDir: string): Promise<boolean> {
  const etcd = await loadServerEtcdOptions(dataDir)
  if (etcd === undefined) return false
  const read = await withEtcd(etcd, async connection => readCluster(toAdmissionDeps(connection)))
  return read.ok && !read.view.stale
}

async function checkReady (dataDir: string): Promise<Readiness> {
  if (!existsSync(serverFilePath(dataDir))) return { ok: false, message: `${SERVICE}.service is starting` }
  return asServerOwner(dataDir, async () => checkServerReady(dataDir))
    .catch((error: unknown) => ({ ok: false, message: errorMessage(error) }))
}

async function summarize (dataDir: string, { k0s }: Pick<ServeFlags, 'k0s'>): Promise<string> {
  return asServerOwner(dataDir, async () => {
    const server = await readServerFile(dataDir)
    if (server === undefined) return 'The join API is ready.'
    const status = describeReadyServer(server)
    if (k0s !== undefined) {
      return `${status} Install Lockkeeper on every controller, then run ` +
        '`lockkeeper doctor`. Create tokens as usual: `k0s token create --role controller`.'
    }
    return server.etcdCaFile !== undefined
      ? `${status} To add members, run \`lockkeeper token create\` here, then ` +
      '`lockkeeper install member --token-file -` on each new host.'
      : `${status} It does not have the etcd CA key, so if etcd uses TLS, each joiner must provide its ` +
        'certificates with --cert-dir.'
  })
}
