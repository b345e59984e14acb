/** Plans `lockkeeper install server`. */
import { existsSync } from 'node:fs'
import { readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import { parseEtcdAccess, requireBothOrNeither } from '../config/etcd-access.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import type { ServeFlags } from '../config/options.ts'
import type { EtcdOptions } from '../etcd/connect.ts'
import { hasEmbeddedCluster, verifyEmbeddedData } from '../etcd/process/identity.ts'
import { readK0sConfig, validateK0sListen } from '../k0s/config.ts'
import type { K0sConfig } from '../k0s/config.ts'
import { errorMessage, hasErrorCode, ignoreNotFound, LockkeeperError, UsageError } from '../lib/errors.ts'
import { formatUrl } from '../lib/net.ts'
import { findPathOwner } from '../lib/path-owner.ts'
import { withOwnerOf } from '../lib/privileges.ts'
import type { Result } from '../lib/result.ts'
import { readDropIns } from '../lib/unit-file.ts'
import { isMemberDirReserved } from '../member/state-file.ts'
import { checkListenAddress, chooseAdvertiseHost } from '../server/address.ts'
import { requireNoPreviousCluster } from '../server/existing-cluster.ts'
import { checkServerReady } from '../server/health.ts'
import { readServerFile, serverFilePath } from '../server/state-file.ts'
import type { InstallContext } from './context.ts'
import type { Plan } from './plan.ts'
import { mayGrantAccess, requireAccess } from './preflight/access.ts'
import { runChecks } from './preflight/checks.ts'
import { checkDropIn, requireOwnUnit } from './preflight/unit.ts'
import { loadEtcdOptions, readCluster, withEtcd } from './quorum.ts'
import { planEtcdBinary, planProgram } from './steps/binaries.ts'
import { ensureDataDir, ensurePrivate, listEntries, pinDirectory, resolveDataDir } from './steps/data-dir.ts'
import { planK0sJoinApi, verifyK0sStep } from './steps/k0s.ts'
import { planService } from './steps/service.ts'
import type { ServicePlan } from './steps/service.ts'
import { ensureUser } from './steps/user.ts'
import { readServiceState } from './systemd.ts'
import { verifyStep } from './transaction.ts'
import type { Step, Transaction } from './transaction.ts'
import { readInstalledSettings, renderUnit, SERVICE_USER, SERVICES } from './units.ts'
import type { UnitSpec } from './units.ts'
import { waitForService, waitUntil } from './wait.ts'

const { name: SERVICE } = SERVICES.server
/** How long preflight waits for an etcd that has only just been started. */
const ETCD_TIMEOUT_MS = 15_000

export interface ServerRequest {
  /** The options for the unit file. */
  readonly args: readonly string[]
  /** `args` and the service's environment, as the service will parse them. */
  readonly flags: ServeFlags
  readonly dataDir: string | undefined
}

/**
 * Plans the steps that set up the join API on this host.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planServerInstall (request: ServerRequest, context: InstallContext): Promise<Plan> {
  const access = parseEtcdAccess(request.flags)
  return access === undefined ? planStandalone(request) : planAttached(request, access, context)
}

/** Plans a server that runs the embedded etcd, or that serves the cluster of the local member. */
async function planStandalone ({ args, flags, dataDir: requestedDir }: ServerRequest): Promise<Plan> {
  const dataDir = await resolveDataDir('server', requestedDir, SERVICE_USER)
  const program = await planProgram(SERVICE_USER)
  const etcd = await planEtcdBinary((await readInstalledSettings('server'))?.etcdBinary)
  await runChecks([
    async () => asOwner(dataDir, async () => verifyEmbeddedData(dataDir)),
    async () => asOwner(dataDir, async () => requireSameCluster(dataDir, flags)),
    ...await listCommonChecks(flags, dataDir, SERVICE_USER),
    async () => requireOwnUnit('member') // Another program's etcd would occupy the embedded member's ports.
  ])
  const isEmbedded = await asOwner(dataDir, async () => hasEmbeddedCluster(dataDir))
  const dataSteps = await ensureDataDir('server', dataDir, SERVICE_USER)
  const service = await planServerService({
    program: program.command, args, dataDir, etcdBinary: etcd.path, restartTriggers: [program.digest, flags]
  }, dataSteps.length > 0 || etcd.steps.length > 0 || !existsSync(serverFilePath(dataDir)))
  return {
    steps: [
      ...service.stop, ...await ensureUser(SERVICE_USER), ...program.steps, ...etcd.steps, ...dataSteps,
      ...await ensurePrivate(dataDir), ...service.configure, ...service.start, verifyServerStep(dataDir)
    ],
    restartedMember: service.isRestart && isEmbedded ? async () => loadServerEtcdOptions(dataDir) : undefined,
    summarize: async () => summarize(dataDir, flags)
  }
}

/** Plans a server for an etcd that k0s or another tool manages. */
async function planAttached (request: ServerRequest, access: EtcdAccess, context: InstallContext): Promise<Plan> {
  const { args, flags } = request
  const peer = requireBothOrNeither(['--etcd-peer-cert', flags.etcdPeerCert], ['--etcd-peer-key', flags.etcdPeerKey])
  const dataDir = await resolveDataDir('server', request.dataDir, 'root')
  const program = await planProgram('root')
  const k0s = flags.k0s === undefined ? undefined : await readK0sConfig(flags.k0s)
  const k0sPlan = k0s === undefined ? { steps: [], isRestart: false } : await planK0sJoinApi(k0s, false)
  await runChecks([
    () => { requireRootOwnedState(dataDir) },
    () => { if (k0s !== undefined) requireK0sAddress(k0s, flags) },
    ...await listCommonChecks(flags, dataDir, 'root', k0sPlan.isRestart ? k0s?.apiPort : undefined)
  ])
  const etcd = await loadEtcdOptions(access, peer)
  await requireEtcd(etcd, context)

  const attachedTo = k0s === undefined ? 'etcd' : 'k0s'
  const { localUrl } = await readServerFile(dataDir) ?? {}
  const hasMoved = localUrl !== formatUrl('https', flags.listen.host ?? '127.0.0.1', flags.listen.port)
  // etcd is available, so a server that is not ready has stale state, such as credentials from before `k0s reset`.
  const service = await planServerService({
    program: program.command, args, dataDir, attachedTo, restartTriggers: [program.digest, flags]
  }, hasMoved || !(await checkReady(dataDir)).ok)
  return {
    steps: [
      ...service.stop,
      ...program.steps,
      ...await ensureDataDir('server', dataDir, 'root'),
      ...await ensurePrivate(dataDir),
      // Enable the service before editing k0s, so that the host has a join API even after a power failure in between.
      ...service.configure,
      ...k0sPlan.steps,
      ...k0s === undefined ? [] : [verifyK0sStep(k0s, k0sPlan)],
      ...service.start,
      verifyServerStep(dataDir)
    ],
    restartedMember: k0sPlan.isRestart ? async () => etcd : undefined,
    summarize: async () => summarize(dataDir, flags)
  }
}

async function planServerService (spec: Omit<UnitSpec, 'role'>, forceRestart: boolean): Promise<ServicePlan> {
  const check = async (): Promise<Result> => checkReady(spec.dataDir)
  return planService({
    name: SERVICE,
    unit: renderUnit({ role: 'server', ...spec }),
    forceRestart,
    checkRecovered: (await check()).ok ? check : undefined,
    async guardStart (transaction, start) {
      await restoreStateOnRollback(spec.dataDir, transaction)
      await start()
    }
  })
}

/** Arranges for a rollback to restore `server.json`, or to empty the data directory if this is its first use. */
async function restoreStateOnRollback (dataDir: string, { onRollback }: Transaction): Promise<void> {
  const path = serverFilePath(dataDir)
  const requireSameDirectory = await pinDirectory(dataDir)
  const wasEmpty = (await listEntries(dataDir)).length === 0
  const content = await asOwner(dataDir, async () => readFile(path).catch(ignoreNotFound))
  onRollback(`restore the contents of ${dataDir}`, async () => asOwner(dataDir, async () => {
    await requireSameDirectory()
    if (wasEmpty) for (const name of await listEntries(dataDir)) await rm(join(dataDir, name), { recursive: true })
    if (content !== undefined) await writeFileAtomic(path, content)
  }))
}

/** @param releasedPort a port that is in use now, but that the installer will free */
async function listCommonChecks (
  flags: ServeFlags, dataDir: string, user: string, releasedPort?: number
): Promise<Array<() => unknown>> {
  const dropIns = await readDropIns(SERVICE)
  const paths = [
    flags.pkiDir, flags.tlsCert, flags.tlsKey, flags.kubeconfig, flags.etcdCa, flags.etcdCert, flags.etcdKey,
    flags.etcdPeerCert, flags.etcdPeerKey, flags.etcdPasswordFile
  ].filter(path => path !== undefined)
  return [
    () => requireBothOrNeither(['--tls-cert', flags.tlsCert], ['--tls-key', flags.tlsKey]),
    ...mayGrantAccess(dropIns) ? [] : paths.map(path => async () => requireAccess(path, user)),
    async () => checkListenAddress(flags).catch(async (error: unknown) => {
      const isInUse = error instanceof Error && hasErrorCode(error.cause, 'EADDRINUSE')
      if (!isInUse || ![releasedPort, await readCurrentPort(dataDir)].includes(flags.listen.port)) throw error
    }),
    ...dropIns.map(dropIn => async () => checkDropIn('server', dropIn, user)),
    async () => requireOwnUnit('server')
  ]
}

/** Returns the port of the running service, if any. Without a state file, assumes the default port. */
async function readCurrentPort (dataDir: string): Promise<number | undefined> {
  if ((await readServiceState(SERVICE)).status !== 'running') return undefined
  const server = await asOwner(dataDir, async () => readServerFile(dataDir))
  return server === undefined ? 9443 : Number(new URL(server.localUrl).port || 443)
}

/** Rejects options with which a server would try to bootstrap instead of serving its previous cluster. */
async function requireSameCluster (dataDir: string, flags: ServeFlags): Promise<void> {
  const mayHaveMember = isMemberDirReserved(SERVICES.member.dataDir) || existsSync(join(dataDir, 'members'))
  if (mayHaveMember || await hasEmbeddedCluster(dataDir)) return
  await requireNoPreviousCluster(SERVICES.server.dataDir, await chooseAdvertiseHost(flags))
  if (await readInstalledSettings('server') === undefined) return
  throw new UsageError(`refusing to bootstrap: ${SERVICE}.service is installed, but ${dataDir} has no cluster. ` +
    'If the data was moved, specify its location with --data-dir. To bootstrap a new cluster, run ' +
    '`lockkeeper uninstall server` first', { code: 'PreviousClusterFound' })
}

/** A server that runs as root must not trust the files and links that another user left in its data directory. */
function requireRootOwnedState (dataDir: string): void {
  if (findPathOwner(serverFilePath(dataDir)).kind === 'root') return
  throw new UsageError(`cannot install a server that runs as root: another user controls ${dataDir}. If its keys and ` +
    `etcd data are no longer in use, run \`systemctl stop ${SERVICE}\`, move the directory aside, and try again`)
}

function requireK0sAddress (config: K0sConfig, { listen }: ServeFlags): void {
  const message = validateK0sListen(config, listen)
  if (message !== undefined) throw new UsageError(`cannot use this listen address: ${message}. Omit --listen`)
}

async function requireEtcd (etcd: EtcdOptions, context: InstallContext): Promise<void> {
  const deadlineMs = performance.now() + ETCD_TIMEOUT_MS
  await waitUntil(async () => {
    const result = await withEtcd(etcd, readCluster)
    if (result.ok || performance.now() < deadlineMs) return result
    throw new LockkeeperError(`cannot use etcd at ${etcd.endpoints.join(', ')}: ${result.message}. Check that it ` +
      'is running, and that the endpoints and credentials are correct', { code: 'EtcdUnavailable' })
  }, context)
}

/** Returns the installed server's etcd connection options, or undefined if it has no state file. */
export async function loadServerEtcdOptions (dataDir: string): Promise<EtcdOptions | undefined> {
  return asOwner(dataDir, async () => {
    const server = await readServerFile(dataDir)
    return server && loadEtcdOptions(server.etcd, server.peer)
  })
}

function verifyServerStep (dataDir: string): Step {
  return verifyStep('confirm that the join API is ready', async transaction => {
    await waitForService(SERVICE, async () => checkReady(dataDir), transaction)
  })
}

async function checkReady (dataDir: string): Promise<Result> {
  if (!existsSync(serverFilePath(dataDir))) return { ok: false, message: `${SERVICE}.service is starting` }
  return asOwner(dataDir, async () => checkServerReady(dataDir))
    .catch((error: unknown) => ({ ok: false, message: errorMessage(error) }))
}

async function summarize (dataDir: string, { k0s }: ServeFlags): Promise<string> {
  return asOwner(dataDir, async () => {
    const { url = '', caKeyFile = '' } = await readServerFile(dataDir) ?? {}
    const status = `The join API is ready at ${url}.`
    if (k0s !== undefined) {
      return `${status} Install Lockkeeper on every controller, one at a time, then run ` +
        '`lockkeeper doctor`. Create tokens as usual: `k0s token create --role controller`.'
    }
    return existsSync(caKeyFile)
      ? `${status} To add members, run \`lockkeeper token create\` here, then \`lockkeeper install member TOKEN\` on ` +
      'each new host.'
      : `${status} It does not have the etcd CA key, so each joiner must provide its certificates with --cert-dir.`
  })
}

async function asOwner<T> (dataDir: string, work: () => Promise<T>): Promise<T> {
  return withOwnerOf(serverFilePath(dataDir), work)
}
