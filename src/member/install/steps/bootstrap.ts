/** The part of `install member --init` that creates the cluster, before the member's service is installed. */
import { hostname } from 'node:os'
import type { Settings } from '../../../config/settings.ts'
import { UsageError } from '../../../lib/errors.ts'
import { releasePreferredPorts } from '../../../lib/free-port.ts'
import { createClusterPki } from '../../../pki/cluster-pki.ts'
import { chooseAdvertiseHost } from '../../../server/address.ts'
import { asServerOwner } from '../../../server/server-file.ts'
import { checkNoPreviousCluster } from '../../backend/local-member.ts'
import { BootstrapRefusedError, canBootstrapIn, checkCanBootstrap } from '../../bootstrap/bootstrap.ts'
import type { BootstrapSpec } from '../../bootstrap/bootstrap.ts'
import type { ExtraFlags } from '../../etcd/config.ts'
import { chooseFirstPeerUrl } from '../../join/urls.ts'
import { readClusterCache } from '../../state/cluster-cache.ts'
import { listMemberDirs } from '../../state/discovery.ts'
import { asMemberOwner } from '../../state/member-file.ts'
import type { InstallContext } from '../context.ts'
import type { ExistingData } from '../preflight/data.ts'
import { applyStep } from '../transaction.ts'
import type { Step, Transaction } from '../transaction.ts'
import { isInstalled, SERVICES, TOKEN_FILE } from '../units.ts'
import { pinDirectory } from './data-dir.ts'
import type { EtcdBinaryPlan } from './etcd-binary.ts'
import { entryExists } from './files.ts'
import { restoreMemberDir, snapshotMemberDir } from './membership.ts'
import type { ProgramPlan } from './program.ts'
import { runAsServiceUser } from './subcommand.ts'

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
  readonly program: ProgramPlan
  readonly etcd: EtcdBinaryPlan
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
  if (state !== undefined && stored !== undefined) {
    warnIfIgnored(settings, (await asMemberOwner(dataDir, async () => readClusterCache(dataDir))).settings, context)
    return []
  }
  const isEmpty = packageDir === undefined && await asMemberOwner(dataDir, async () => canBootstrapIn(dataDir))
  await requireNoCluster(dataDir, isEmpty)

  const listen = { host: undefined, port: 0 }
  const host = await chooseAdvertiseHost({ listen, externalUrl: settings['external-url'] })
  const name = options.name ?? hostname()
  const peerUrl = options.peerUrl ?? await chooseFirstPeerUrl(host, dataDir)
  const spec = { dataDir, name, peerUrl, settings, etcdBinary: etcd.sourcePath }
  const message = `check that no existing cluster expects this host at ${peerUrl}`
  context.onEvent({ kind: 'step', phase: 'preflight', message })
  await checkCanBootstrap(spec, options.extraFlags, 'install member', context.signal).finally(releasePreferredPorts)

  const pki = await createClusterPki(options.pkiDir)
  return [applyStep(`bootstrap a cluster with ${name} as its first member`, async transaction => {
    await restoreOnRollback(dataDir, transaction)
    const input: BootstrapSpec = { ...spec, pki, etcdBinary: etcd.path }
    await runAsServiceUser({ program: options.program.command, args: ['bootstrap'], input }, transaction)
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
  const rejoin = 'To rejoin, create a token on another node and run `lockkeeper install member --token-file -`'
  const hasUnit = await isInstalled('member')
  const { dataDir: serverDir } = SERVICES.server
  // `lockkeeper join` and `lockkeeper serve` keep their members elsewhere.
  const otherDirs = listMemberDirs(serverDir).filter(dir => dir !== SERVICES.member.dataDir && dir !== dataDir)
  const usedDirs = otherDirs.filter(dir => !canBootstrapIn(dir))
  if (!isDirEmpty) usedDirs.unshift(dataDir)
  const evidence = usedDirs.map(dir => `${dir} has the data or the state file of a member`)
  if (hasUnit) evidence.push('etcd.service is already installed')
  if (await entryExists(TOKEN_FILE)) evidence.push(`${TOKEN_FILE} exists`)
  if (evidence.length > 0) {
    const uninstall = hasUnit ? 'run `lockkeeper uninstall member --force`, ' : ''
    throw new BootstrapRefusedError('PreviousClusterFound', 'this host has joined a cluster before, or tried to ' +
      `(${evidence.join('; ')}). ${rejoin}, with --data-dir if the data was moved. ` +
      `To bootstrap a new cluster instead, ${uninstall}move those files aside and try again. ` +
      'Do this only if the old cluster is permanently gone')
  }
  await asServerOwner(serverDir, async () => checkNoPreviousCluster(serverDir, 'install member'))
}

async function restoreOnRollback (dataDir: string, { onRollback }: Transaction): Promise<void> {
  const snapshot = await asMemberOwner(dataDir, async () => snapshotMemberDir(dataDir))
  const requireSameDirectory = await pinDirectory(dataDir)
  onRollback('discard the new cluster', async () => {
    await requireSameDirectory()
    await asMemberOwner(dataDir, async () => restoreMemberDir(dataDir, snapshot))
  })
}
