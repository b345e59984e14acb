/** The part of `install member --init` that creates the cluster, before the member's service is installed. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { hostname } from 'node:os'
import { text } from 'node:stream/consumers'
import type { Settings } from '../../config/settings.ts'
import { etcdEnvironment } from '../../etcd/process/spawn.ts'
import { ERROR_PREFIX, LockkeeperError, UsageError } from '../../lib/errors.ts'
import { releasePreferredPorts } from '../../lib/free-port.ts'
import { withOwnerOf } from '../../lib/privileges.ts'
import { BootstrapRefusedError, canBootstrapIn, checkCanBootstrap, claimRestoredData } from '../../member/bootstrap.ts'
import type { BootstrapSpec } from '../../member/bootstrap.ts'
import { readClusterCache } from '../../member/cluster-cache.ts'
import type { ExtraFlags } from '../../member/config.ts'
import { listMemberDirs } from '../../member/discovery.ts'
import { memberFilePath } from '../../member/state-file.ts'
import { chooseFirstPeerUrl } from '../../member/urls.ts'
import { createClusterPki } from '../../pki/cluster-pki.ts'
import { chooseAdvertiseHost } from '../../server/address.ts'
import { checkNoPreviousCluster } from '../../server/local-member.ts'
import { serverFilePath } from '../../server/state-file.ts'
import type { InstallContext } from '../context.ts'
import type { ExistingData } from '../preflight/data.ts'
import { applyStep } from '../transaction.ts'
import type { Step, Transaction } from '../transaction.ts'
import { readInstalledSettings, SERVICE_USER, SERVICES, TOKEN_FILE } from '../units.ts'
import { pinDirectory } from './data-dir.ts'
import { entryExists } from './files.ts'
import { restoreMemberDir, snapshotMemberDir } from './membership.ts'
import { requireUser } from './user.ts'

export interface InitRequest {
  readonly settings: Settings
  /** A directory with existing CAs to use. */
  readonly pkiDir: string | undefined
}

interface BootstrapOptions extends InitRequest {
  readonly dataDir: string
  readonly name: string | undefined
  readonly peerUrl: string | undefined
  readonly extraFlags: ExtraFlags
  readonly existing: ExistingData
  /** The command that runs Lockkeeper after the preceding steps. */
  readonly program: readonly string[]
  readonly etcd: { readonly sourcePath: string, readonly path: string }
}

/**
 * Plans to bootstrap a cluster. Returns no steps if this host already has a member, so that `--init` can be rerun.
 * @throws UsageError if there is evidence that this host belongs to an existing cluster
 */
export async function planBootstrap (options: BootstrapOptions, context: InstallContext): Promise<Step[]> {
  return planSteps(options, context).catch((cause: unknown) => {
    throw cause instanceof BootstrapRefusedError ? new UsageError(cause.message, { code: cause.code, cause }) : cause
  })
}

async function planSteps (options: BootstrapOptions, context: InstallContext): Promise<Step[]> {
  const { dataDir, settings, existing: { state, stored, packageDir }, etcd } = options
  const asOwner = async <T> (work: () => Promise<T>): Promise<T> => withOwnerOf(memberFilePath(dataDir), work)
  if (state !== undefined && stored !== undefined) {
    warnIfIgnored(settings, (await asOwner(async () => readClusterCache(dataDir))).settings, context)
    return []
  }
  const isRestored = stored?.otherPeerUrls.length === 0 && packageDir === undefined
  const isEmpty = packageDir === undefined && await asOwner(async () => canBootstrapIn(dataDir))
  if (!isRestored) await requireNoCluster(dataDir, isEmpty)

  const listen = { host: undefined, port: 0 }
  const host = await chooseAdvertiseHost({ listen, externalUrl: settings['external-url'] })
  const name = stored?.name ?? options.name ?? hostname()
  const peerUrl = stored?.peerUrls[0] ?? options.peerUrl ?? await chooseFirstPeerUrl(host)
  const spec = { dataDir, name, peerUrl, settings, etcdBinary: etcd.sourcePath }
  const message = `check that no existing cluster expects this host at ${peerUrl}`
  context.onEvent({ kind: 'step', phase: 'preflight', message })
  await checkCanBootstrap(spec, options.extraFlags, 'install member', context.signal).finally(releasePreferredPorts)

  if (isRestored) {
    return [applyStep(`use the restored data of ${name}`, async transaction => {
      await restoreOnRollback(dataDir, transaction)
      await asOwner(async () => claimRestoredData(dataDir)).finally(releasePreferredPorts)
    })]
  }
  const pki = await createClusterPki(options.pkiDir)
  return [applyStep(`bootstrap a cluster with ${name} as its first member`, async transaction => {
    await restoreOnRollback(dataDir, transaction)
    await runBootstrap(options.program, { ...spec, pki, etcdBinary: etcd.path }, transaction.signal)
  })]
}

function warnIfIgnored (given: Settings, current: Settings, { onEvent }: InstallContext): void {
  onEvent({ kind: 'progress', message: 'this host already has a member, so --init creates no cluster' })
  const currentValues = new Map(Object.entries(current))
  const ignored = Object.entries(given).filter(([name, value]) => currentValues.get(name) !== value)
  if (ignored.length === 0) return
  const assignments = ignored.map(([name, value]) => `${name}=${value}`).join(' ')
  const message = `the cluster keeps its settings. To change them, run \`lockkeeper settings set ${assignments}\``
  onEvent({ kind: 'warning', code: 'OptionIgnored', message })
}

async function requireNoCluster (dataDir: string, isDirEmpty: boolean): Promise<void> {
  const rejoin = 'To rejoin, create a token on another node and run `lockkeeper install member TOKEN`'
  const isInstalled = await readInstalledSettings('member') !== undefined
  const { dataDir: serverDir } = SERVICES.server
  // `lockkeeper join` and `lockkeeper serve` keep their members elsewhere.
  const otherDirs = listMemberDirs(serverDir).filter(dir => dir !== SERVICES.member.dataDir && dir !== dataDir)
  const usedDirs = [...isDirEmpty ? [] : [dataDir], ...otherDirs.filter(dir => !canBootstrapIn(dir))]
  const evidence = [
    ...usedDirs.map(dir => `${dir} has the data or the state file of a member`),
    isInstalled && 'etcd.service is already installed',
    await entryExists(TOKEN_FILE) && `${TOKEN_FILE} exists`
  ].filter(text => text !== false)
  if (evidence.length > 0) {
    const uninstall = isInstalled ? 'run `lockkeeper uninstall member --force`, ' : ''
    throw new BootstrapRefusedError('PreviousClusterFound', 'this host has joined a cluster before, or tried to ' +
      `(${evidence.join('; ')}). ${rejoin}, with --data-dir if the data was moved. ` +
      `To bootstrap a new cluster instead, ${uninstall}move those files aside and try again. ` +
      'Do this only if the old cluster is permanently gone')
  }
  await withOwnerOf(serverFilePath(serverDir), async () => checkNoPreviousCluster(serverDir, 'install member'))
}

async function restoreOnRollback (dataDir: string, { onRollback }: Transaction): Promise<void> {
  const asOwner = async <T> (work: () => Promise<T>): Promise<T> => withOwnerOf(memberFilePath(dataDir), work)
  const snapshot = await asOwner(async () => snapshotMemberDir(dataDir))
  const requireSameDirectory = await pinDirectory(dataDir)
  onRollback('discard the new cluster', async () => {
    await requireSameDirectory()
    await asOwner(async () => restoreMemberDir(dataDir, snapshot))
  })
}

/** Runs `lockkeeper install bootstrap` as the service's user, so that root never runs etcd in that user's directory. */
async function runBootstrap (
  [program = '', ...args]: readonly string[], spec: BootstrapSpec, signal: AbortSignal
): Promise<void> {
  const { uid, gid } = await requireUser(SERVICE_USER)
  const options = { uid, gid, cwd: '/', env: etcdEnvironment(), detached: true }
  const child = spawn(program, [...args, 'install', 'bootstrap'], { ...options, stdio: ['pipe', 'ignore', 'pipe'] })
  const terminate = (): void => { child.kill() }
  signal.addEventListener('abort', terminate)
  // The spec holds the CA keys, which must not appear on a command line. If the child exits early, it reports why.
  child.stdin.on('error', () => undefined).end(JSON.stringify(spec))
  const [stderr] = await Promise.all([text(child.stderr), once(child, 'close')])
    .finally(() => { signal.removeEventListener('abort', terminate) })
  signal.throwIfAborted()
  if (child.exitCode === 0) return
  throw new LockkeeperError(stderr.replace(ERROR_PREFIX, '').trim() || `killed by ${child.signalCode ?? 'a signal'}`)
}
