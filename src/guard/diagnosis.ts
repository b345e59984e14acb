/** Finds out why the local k0s controller does not run. Changes nothing. */
import { readK0sConfig } from '../k0s/config.ts'
import { findDataPaths } from '../k0s/launch.ts'
import { readRunningCommand } from '../k0s/status.ts'
import { isGuardInstalled, K0S_SERVICE, readK0sUnit } from '../k0s/unit.ts'
import { readWalMetadata } from '../member/storage/wal.ts'
import { readLastFailure } from '../platforms/systemd/systemctl.ts'
import type { Finding } from '../status/findings.ts'
import { isVerifiablyRemoved } from './facts.ts'
import { diagnoseRefusal, removalFinding } from './refusals.ts'

/**
 * Returns a finding if the guard refused the last start of k0s.
 * @throws if systemd or the journal is unavailable
 */
export async function diagnoseLastStart (): Promise<Finding | undefined> {
  if (await readK0sUnit() === undefined || !await isGuardInstalled()) return undefined
  const failure = await readLastFailure(K0S_SERVICE)
  if (failure === undefined) return undefined
  // k0s may also have been started by hand. A refusal must be reported even if the configuration is its cause.
  const runningCommand = await readK0sConfig().then(readRunningCommand, () => undefined)
  const hasStartedSince = failure.pid !== 0 || runningCommand !== undefined
  return hasStartedSince ? undefined : diagnoseRefusal(failure.message)
}

/** Returns a finding if the controller's member has verifiably been removed. Never rejects. */
export async function diagnoseRemoval (): Promise<Finding | undefined> {
  try {
    const unit = await readK0sUnit()
    const paths = findDataPaths(await readK0sConfig(), unit?.environment ?? {})
    if (paths === undefined) return undefined
    const ids = await readWalMetadata(paths.walDir)
    if (!await isVerifiablyRemoved(paths, ids)) return undefined
    return removalFinding(ids.memberId, paths)
  } catch {
    // Missing or unreadable data, certificates or configuration are no evidence of a removal.
    return undefined
  }
}
