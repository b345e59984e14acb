/** Plans a server for an etcd that another tool runs. */
import { existsSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import { explainStaleView } from '../../../admission/rules/quorum.ts'
import type { ClusterView } from '../../../admission/rules/types.ts'
import type { PlanContext } from '../../../cluster/plan/context.ts'
import type { Plan } from '../../../cluster/plan/plan.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { waitUntil } from '../../../cluster/plan/wait.ts'
import { requireBothOrNeither } from '../../../config/etcd-access.ts'
import type { EtcdAccess } from '../../../config/etcd-access.ts'
import type { ServeFlags } from '../../../config/options.ts'
import { compareClusters, identifyCluster } from '../../../etcd/cluster-identity.ts'
import { loadEtcdOptions, toAdmissionDeps, withEtcd } from '../../../etcd/connect.ts'
import type { EtcdOptions } from '../../../etcd/connect.ts'
import { hasErrorCode, LockkeeperError, UsageError } from '../../../lib/errors.ts'
import { formatUrl } from '../../../lib/net.ts'
import { findPathOwner } from '../../../lib/path-owner.ts'
import { checkListenAddress } from '../../../server/address.ts'
import { bindingPath, readBinding } from '../../../server/binding-file.ts'
import { GUARD_DIR } from '../../../server/k0s/record.ts'
import { K0S_SERVICE } from '../../../server/k0s/unit.ts'
import { readRosterIdentity } from '../../../server/roster.ts'
import { readServerFile, serverFilePath } from '../../../server/server-file.ts'
import { runChecks } from '../preflight/checks.ts'
import { openPkiDir, requireUsableIssuer } from '../preflight/pki-dir.ts'
import type { PkiDir } from '../preflight/pki-dir.ts'
import { readCluster } from '../quorum.ts'
import { ensureDataDir, ensurePrivate, resolveDataDir } from '../steps/data-dir.ts'
import { ensureAbsent } from '../steps/files.ts'
import { importLocalSettings } from '../steps/import-settings.ts'
import { planProgram } from '../steps/program.ts'
import type { ProgramPlan } from '../steps/program.ts'
import { recordLocalAccessFlags } from '../steps/record-flags.ts'
import { planTurnUnit } from '../steps/turn-unit.ts'
import { SERVICES } from '../units.ts'
import { checkReady, planVerification, summarize } from './readiness.ts'
import { listCommonChecks, listInputs, planServerService, readCurrentPort } from './service.ts'
import type { ServerRequest } from './service.ts'

const { name: SERVICE } = SERVICES.server
/** How long preflight waits for an etcd that has only just been started. */
const ETCD_TIMEOUT_MS = 15_000

/** Plans a server for an etcd that another tool manages. */
export async function planAttached (request: ServerRequest, access: EtcdAccess, context: PlanContext): Promise<Plan> {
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
export async function planAttachedService (
  request: ServerRequest, expected: ExpectedChanges = {}
): Promise<AttachedService> {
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

export async function loadAttachedEtcdOptions (flags: ServeFlags, access: EtcdAccess): Promise<EtcdOptions> {
  const peer = requireBothOrNeither(['--etcd-peer-cert', flags.etcdPeerCert], ['--etcd-peer-key', flags.etcdPeerKey])
  return loadEtcdOptions(access, 'attached', peer)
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

/** A server that runs as root must not trust the files and links that another user left in its data directory. */
function requireRootOwnedState (dataDir: string): void {
  if (findPathOwner(serverFilePath(dataDir)).kind === 'root') return
  throw new UsageError(`cannot install a server that runs as root: another user controls ${dataDir}`, {
    hint: `If the server that used it is no longer needed, run \`systemctl stop ${SERVICE}\`, move the directory ` +
      'aside, and try again'
  })
}

export async function requireEtcd (etcd: EtcdOptions, remedy: string, context: PlanContext): Promise<ClusterView> {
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
