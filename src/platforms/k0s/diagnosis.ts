/** Finds out why the local k0s controller does not run. Changes nothing. */
import type { Finding } from '../../api/status/findings.ts'
import { waitAtMost } from '../../lib/poll.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { mayHaveVoted } from '../../member/storage/local-member.ts'
import { readWalMetadata } from '../../member/storage/wal.ts'
import { readK0sConfig } from '../../server/k0s/config.ts'
import { isK0sEtcdListening } from '../../server/k0s/defaults.ts'
import { findDataPaths, readJoinToken } from '../../server/k0s/launch.ts'
import type { DataPaths } from '../../server/k0s/launch.ts'
import { readRunningCommand } from '../../server/k0s/status.ts'
import { isGuardInstalled, K0S_SERVICE, readK0sUnit } from '../../server/k0s/unit.ts'
import { readLastFailure, readProperties, toServiceStatus } from '../systemd/systemctl.ts'
import { diagnoseK0sRun } from './diagnosis-rules.ts'
import type { K0sRunFacts } from './diagnosis-rules.ts'
import { inspectMembership, isVerifiablyRemoved } from './facts.ts'
import { diagnoseRefusal, removalFinding } from './refusals.ts'

const SYSTEMD_TIMEOUT_MS = 5_000

/** Returns a finding if this host has a k0s controller that is down for a cause of its own. Never rejects. */
export async function diagnoseK0s (): Promise<Finding | undefined> {
  // To other users, a working k0s looks unresponsive.
  if (process.geteuid?.() !== 0) return undefined
  const facts = await inspectRun().catch(() => undefined)
  const finding = facts && diagnoseK0sRun(facts)
  if (finding === undefined) return undefined
  return await trySystemd(diagnoseLastStart()) ?? await diagnoseRemoval() ?? finding
}

/** Returns the result of a query, or undefined if systemd is absent or hangs. */
async function trySystemd<T> (query: Promise<T>): Promise<T | undefined> {
  return waitAtMost(SYSTEMD_TIMEOUT_MS, query.catch(() => undefined))
}

/** Returns undefined unless systemd manages a k0s controller that uses its own etcd. */
async function inspectRun (): Promise<K0sRunFacts | undefined> {
  const unit = await readK0sUnit()
  if (unit === undefined) return undefined
  // An unreadable configuration is one reason why k0s exits.
  const config = await readK0sConfig().catch(() => undefined)
  const paths = config && findDataPaths(config, unit.environment)
  if (config !== undefined && paths === undefined) return undefined
  const membership = paths && await readMembership(paths).catch(() => undefined)
  const service = await trySystemd(readService())
  return service && {
    ...service,
    membership: membership ?? 'unknown',
    isGuarded: await isGuardInstalled(),
    hasToken: (await readJoinToken(unit)).kind !== 'none',
    isResponding: config !== undefined && await readRunningCommand(config) !== undefined,
    isEtcdListening: await isK0sEtcdListening()
  }
}

async function readService (): Promise<Pick<K0sRunFacts, 'service' | 'restartCount'>> {
  const unit = await readProperties(K0S_SERVICE, 'SubState', 'Job', 'NRestarts')
  const status = toServiceStatus(unit.SubState, unit.Job !== '')
  const restartCount = Number(unit.NRestarts)
  if (status === 'stopped') return { service: unit.SubState === 'failed' ? 'failed' : 'stopped', restartCount }
  return { service: status === 'restart-pending' ? status : 'running', restartCount }
}

/** @throws if the data or the certificates are unreadable */
async function readMembership (paths: DataPaths): Promise<K0sRunFacts['membership']> {
  const { etcdDir, walDir } = paths
  if (!hasWal(etcdDir, walDir)) return 'none'
  const { memberId } = await readWalMetadata(walDir)
  if (!await mayHaveVoted(etcdDir, memberId, walDir)) return 'none'
  const { kind } = await inspectMembership(paths)
  return kind === 'removed' ? 'unknown' : kind
}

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
    return removalFinding(ids.memberId)
  } catch {
    // Missing or unreadable data, certificates or configuration are no evidence of a removal.
    return undefined
  }
}
