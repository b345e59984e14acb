/** Plans `lockkeeper install member`. */
import { rm, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import type { JoinFlags } from '../config/options.ts'
import { withOwnerOf } from '../lib/privileges.ts'
import { readDropIns } from '../lib/unit-file.ts'
import { findCertificates } from '../member/certificates.ts'
import { parseExtraFlags } from '../member/config.ts'
import type { ExtraFlags } from '../member/config.ts'
import { MemberUsageError } from '../member/errors.ts'
import { checkVoter } from '../member/local-status.ts'
import { memberFilePath, readMemberFile } from '../member/state-file.ts'
import type { JoinToken } from '../tokens/join-token.ts'
import type { InstallContext } from './context.ts'
import type { Plan } from './plan.ts'
import { mayGrantAccess, requireAccess } from './preflight/access.ts'
import { runChecks } from './preflight/checks.ts'
import { inspectMemberData } from './preflight/data.ts'
import type { ExistingData } from './preflight/data.ts'
import { checkAdoptable, checkCanJoin, checkSameCluster, checkSameIdentity } from './preflight/join.ts'
import { requireDataNotInUse } from './preflight/running.ts'
import { checkDropIn, requireOwnUnit } from './preflight/unit.ts'
import { loadEtcdOptions } from './quorum.ts'
import { planEtcdBinary, planProgram } from './steps/binaries.ts'
import { ensureDataDir, ensurePrivate, resolveDataDir } from './steps/data-dir.ts'
import { entryExists } from './steps/files.ts'
import { guardMemberStart } from './steps/membership.ts'
import { planService } from './steps/service.ts'
import { ensureToken } from './steps/token.ts'
import { ensureUser } from './steps/user.ts'
import { applyStep, verifyStep } from './transaction.ts'
import type { Step } from './transaction.ts'
import { readInstalledSettings, renderUnit, SERVICE_USER, SERVICES, TOKEN_FILE } from './units.ts'
import { waitForService } from './wait.ts'

const { name: SERVICE } = SERVICES.member
const DEBIAN_PURGE_SCRIPT = '/var/lib/dpkg/info/etcd-server.postrm'

export interface MemberRequest {
  /** The options for the unit file, including any etcd flags. */
  readonly args: readonly string[]
  /** `args`, as the service will parse them. */
  readonly flags: JoinFlags
  readonly etcdFlags: readonly string[]
  readonly dataDir: string | undefined
  /** Replaces the installed token. */
  readonly token: JoinToken | undefined
  readonly dryRun: boolean
}

/**
 * Plans the steps that make this host a voter in the token's cluster, or in the cluster of its existing data.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planMemberInstall (request: MemberRequest, context: InstallContext): Promise<Plan> {
  const { args, flags, token } = request
  const extraFlags = parseExtraFlags(request.etcdFlags)
  const dataDir = await resolveDataDir('member', request.dataDir, SERVICE_USER)
  const asOwner = async <T> (work: () => Promise<T>): Promise<T> => withOwnerOf(memberFilePath(dataDir), work)
  const program = await planProgram(SERVICE_USER)
  const etcd = await planEtcdBinary((await readInstalledSettings('member'))?.etcdBinary, request.etcdFlags)
  const existing = await inspectMemberData(dataDir, flags.moveAside)
  await runPreflight({ ...request, dataDir }, existing, context)

  const dataSteps = [...await ensureDataDir('member', dataDir, SERVICE_USER), ...linkPackageData(dataDir, existing)]
  const service = await planService({
    name: SERVICE,
    // A new Lockkeeper version needs no restart, because it runs only before etcd starts.
    unit: renderUnit({ role: 'member', program: program.command, args, dataDir, etcdBinary: etcd.path }),
    // A missing state file is recreated only when the service starts.
    forceRestart: dataSteps.length > 0 || etcd.steps.length > 0 || existing.state === undefined,
    guardStart: async (transaction, start) => guardMemberStart(dataDir, transaction, start)
  })
  const local = existing.state?.etcd
  const loadLocalEtcd: Plan['restartedMember'] = async () =>
    local && asOwner(async () => loadEtcdOptions({ ...local, endpoints: [local.endpoint] }))
  return {
    steps: [
      ...service.stop,
      ...await ensureUser(SERVICE_USER),
      ...program.steps,
      ...etcd.steps,
      ...dataSteps,
      ...await ensurePrivate(dataDir),
      ...await ensureToken(token),
      ...service.configure,
      ...service.start,
      verifyStep('confirm that the member is a voter', async transaction => {
        await waitForService(SERVICE, async () => asOwner(async () => checkVoter(dataDir, extraFlags)), transaction)
      })
    ],
    restartedMember: service.isRestart ? loadLocalEtcd : undefined,
    async summarize () {
      const { node = '', clusterId = '', etcd } = await asOwner(async () => readMemberFile(dataDir)) ?? {}
      return `${node} is a voter in cluster ${clusterId}, serving clients at ${etcd?.endpoint ?? ''}.`
    }
  }
}

async function runPreflight (
  request: MemberRequest & { readonly dataDir: string }, existing: ExistingData, context: InstallContext
): Promise<void> {
  const { flags: { name, peerUrl, certDir, moveAside }, etcdFlags, dataDir, token, dryRun } = request
  const dropIns = await readDropIns(SERVICE)
  const extraFlags = parseExtraFlags(etcdFlags)
  const files = listFiles(certDir, extraFlags)
  // The service will own the files in its data directory.
  const outsideFiles = files.filter(path => ![dataDir, SERVICES.member.dataDir].some(dir => path.startsWith(`${dir}/`)))
  await runChecks([
    async () => {
      await (token === undefined ? requireDataOrToken(existing) : checkSameCluster(existing, token, context))
      await checkSameIdentity({ dataDir, name, peerUrl, extraFlags }, existing)
      checkAdoptable(dataDir, existing, files.length > 0)
    },
    ...mayGrantAccess(dropIns) ? [] : outsideFiles.map(path => async () => requireAccess(path, SERVICE_USER)),
    ...dropIns.map(dropIn => async () => checkDropIn('member', dropIn, SERVICE_USER)),
    async () => requireOwnUnit('member'),
    async () => requireDataNotInUse(dataDir, moveAside === existing.moveAsideId)
  ])
  if (existing.state === undefined && await entryExists(DEBIAN_PURGE_SCRIPT)) {
    const message = `do not purge the etcd-server package: that stops etcd and deletes ${SERVICES.member.dataDir}`
    context.onEvent({ kind: 'warning', code: 'PackageOwnsDataDir', message })
  }
  // An installed service may be in the middle of joining, in which case it holds the peer port.
  if (token !== undefined && existing.isEmpty && await readInstalledSettings('member') === undefined) {
    await checkCanJoin({ token: async () => token, name, peerUrl, certDir, etcdFlags }, !dryRun, context)
  }
}

async function requireDataOrToken ({ stored }: ExistingData): Promise<void> {
  if (stored !== undefined || await entryExists(TOKEN_FILE)) return
  throw new MemberUsageError('TokenMissing', 'a join token is required. Run `lockkeeper token create` on a server host')
}

/** Lists the certificates and keys that the options refer to. */
function listFiles (certDir: string | undefined, { values }: ExtraFlags): string[] {
  const tls = certDir === undefined ? undefined : findCertificates(certDir)
  const flags = new Map(Object.entries({
    'trusted-ca-file': tls?.ca,
    'cert-file': tls?.server.cert,
    'key-file': tls?.server.key,
    'peer-cert-file': tls?.peer.cert,
    'peer-key-file': tls?.peer.key,
    ...Object.fromEntries(values)
  }))
  return [...new Set([...flags].flatMap(([flag, path = '']) => flag.endsWith('-file') && path !== '' ? [path] : []))]
}

/** Links a package's data instead of moving it: the package's etcd would bootstrap a cluster in an empty directory. */
function linkPackageData (dataDir: string, { packageDir }: ExistingData): Step[] {
  if (packageDir === undefined) return []
  const path = join(dataDir, 'etcd')
  return [applyStep(`adopt the member in ${join(dataDir, packageDir)}`, async ({ onRollback }) => {
    await symlink(packageDir, path)
    onRollback(`remove ${path}`, async () => rm(path, { force: true }))
  })]
}
