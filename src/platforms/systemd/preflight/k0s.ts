/** Inspects the k0s controller on this host, and checks that the start guard would not keep a healthy one down. */
import { isDeepStrictEqual } from 'node:util'
import type { ClusterView } from '../../../admission/rules/types.ts'
import { RefusedError, UsageError } from '../../../lib/errors.ts'
import { hasWal } from '../../../member/storage/data-dir.ts'
import { EtcdDataError } from '../../../member/storage/data-file.ts'
import type { K0sConfig } from '../../../server/k0s/config.ts'
import { readIdentity } from '../../../server/k0s/identity.ts'
import { findDataPaths, predictDataPaths } from '../../../server/k0s/launch.ts'
import type { DataPaths } from '../../../server/k0s/launch.ts'
import { REBOOTSTRAPPED_RUNBOOK } from '../../../server/k0s/protection.ts'
import { readRunningCommand } from '../../../server/k0s/status.ts'
import { K0S_SERVICE, readK0sUnit } from '../../../server/k0s/unit.ts'
import type { K0sUnit } from '../../../server/k0s/unit.ts'
import type { K0sAttachment } from '../../../server/server-file.ts'
import { readProcessInfo, readServiceState } from '../systemctl.ts'
import type { ServiceState } from '../systemctl.ts'

export interface K0sController {
  readonly unit: K0sUnit | undefined
  readonly state: ServiceState
  /** Undefined if k0s runs no etcd. */
  readonly paths: DataPaths | undefined
  readonly hasWal: boolean
  /** Whether k0s responds at its status socket, which it opens once etcd and Kubernetes are ready. */
  readonly isResponding: boolean
  /** False if k0s is stopped, has not been installed, or is still joining. */
  readonly isMemberRunning: boolean
}

/** Returns the state of the k0s controller, which need not exist. */
export async function inspectController (config: K0sConfig): Promise<K0sController> {
  const [unit, state] = await Promise.all([readK0sUnit(), readServiceState(K0S_SERVICE)])
  const isResponding = await readRunningCommand(config) !== undefined
  const processEnvironment = parseProcessEnvironment(await readProcessInfo(state, 'environ'))
  const environment = state.pid === 0 ? unit?.environment ?? {} : processEnvironment
  const paths = findDataPaths(config, environment)
  const isWalPresent = hasReadableWal(paths)
  const isMemberRunning = isResponding || (state.status === 'running' && isWalPresent)
  return { unit, state, paths, hasWal: isWalPresent, isResponding, isMemberRunning }
}

function parseProcessEnvironment (entries: readonly string[]): NodeJS.ProcessEnv {
  return Object.fromEntries(entries.map(entry => {
    const [name = '', ...value] = entry.split('=')
    return [name, value.join('=')]
  }))
}

function hasReadableWal (paths: DataPaths | undefined): boolean {
  try {
    return paths !== undefined && hasWal(paths.etcdDir, paths.walDir)
  } catch (error) {
    if (error instanceof EtcdDataError) return false
    throw error
  }
}

/**
 * Checks that the guard will look for the data where it is.
 * @throws UsageError otherwise
 */
export async function requireGuardable (controller: K0sController): Promise<void> {
  const { unit, paths, isResponding } = controller
  if (isResponding && !controller.hasWal) {
    throw unguardable(`k0s is running, but ${paths?.walDir} has no WAL. If etcd keeps it elsewhere, set data-dir or ` +
      'wal-dir under spec.storage.etcd.extraArgs instead, and restart k0s')
  }
  if (unit === undefined) return

  const next = await predictDataPaths(unit)
  if (!next.ok) throw unguardable(`the guard could not tell which data k0s would start with. ${next.message}`)
  if (isDeepStrictEqual(next.paths, paths)) return
  // While k0s runs, a WAL in another directory can only be a copy.
  const hasMovedData = !isResponding && hasReadableWal(next.paths)
  const hasNoData = !controller.hasWal && next.paths?.k0sDir === paths?.k0sDir
  if (hasMovedData || hasNoData) return
  throw unguardable(`the WAL is expected in ${paths?.walDir}, but the next start of k0s would not use it. Correct ` +
    `--k0s, or --data-dir and --config in ${unit.file.path}, or spec.storage in the k0s configuration`)
}

function unguardable (cause: string): UsageError {
  return new UsageError(`cannot guard the start of k0s: ${cause}`, { code: 'K0sUnitUnsupported' })
}

/**
 * Checks that the controller has not bootstrapped again. Its server would admit no joiners.
 * @throws RefusedError if it has
 */
export async function requireNotRebootstrapped (attachment: K0sAttachment, view: ClusterView): Promise<void> {
  const identity = await readIdentity(attachment, async () => view)
  if (identity.kind !== 'rebootstrapped') return
  throw new RefusedError('cannot install the join API: this controller has left its cluster and bootstrapped a new one',
    { code: 'ClusterUnconfirmed', runbook: REBOOTSTRAPPED_RUNBOOK })
}
