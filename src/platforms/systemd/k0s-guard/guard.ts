/** The start guard, which deploy/systemd/k0s-guard.conf runs before each start of k0s. */
import { DEFAULT_DATA_DIR, readK0sConfig } from '../../../k0s/config.ts'
import { ensureRecord, mayHaveRecord, recordPath } from '../../../k0s/record.ts'
import { diagnoseRefusal } from '../../../k0s/refusals.ts'
import { decideK0sStart } from '../../../k0s/start-rules.ts'
import type { K0sStartDecision } from '../../../k0s/start-rules.ts'
import { readRunningCommand } from '../../../k0s/status.ts'
import { K0S_SERVICE, parseLoadedCommand, readK0sUnit } from '../../../k0s/unit.ts'
import { errorMessage, UsageError } from '../../../lib/errors.ts'
import type { Result } from '../../../lib/result.ts'
import type { Finding } from '../../../status/findings.ts'
import { readLastFailure, readProperties } from '../systemctl.ts'
import { containsWal, inspectData, predictLaunch } from './facts.ts'
import type { DataPaths, Launch } from './facts.ts'
import { markAsJoined, markAsNotJoined } from './markers.ts'
import { findPathFiles, readPath, savePath } from './state.ts'

const DEFAULT_WAL_DIR = `${DEFAULT_DATA_DIR}/etcd/member/wal`

export interface GuardContext {
  /** The server's data directory. */
  readonly serverDir: string
  readonly log: (message: string) => void
}

/**
 * Predicts the start of k0s that systemd is preparing.
 * @param environment that of this process, which systemd also gives to k0s
 * @throws UsageError unless this process is part of that start
 */
export async function readPendingLaunch (environment: NodeJS.ProcessEnv): Promise<Result<Launch>> {
  const loaded = await readProperties(K0S_SERVICE, 'InvocationID', 'ExecStart')
  if (loaded.InvocationID === '' || loaded.InvocationID !== environment['INVOCATION_ID']) {
    throw new UsageError(`only ${K0S_SERVICE}.service may run this command. To see its last refusal, run ` +
      '`lockkeeper doctor`')
  }
  // systemd runs the command that it has loaded, even if the unit has been edited since.
  const command = parseLoadedCommand(loaded.ExecStart, (await readK0sUnit())?.command ?? [])
  return predictLaunch(command, environment)
}

/**
 * Decides whether k0s may start, and prepares its files for that start.
 * @throws if a join or a bootstrap cannot be recorded
 */
export async function guardStart (launch: Result<Launch>, context: GuardContext): Promise<K0sStartDecision> {
  const { serverDir, log } = context
  const hasPast = mayHaveRecord(recordPath(serverDir))
  const files = findPathFiles(serverDir)
  if (!launch.ok) {
    // The drop-in makes the same test if Lockkeeper fails.
    const isMember = containsWal(await readPath(files.walDir) ?? DEFAULT_WAL_DIR)
    const data = isMember ? { kind: 'member' } as const : { kind: 'unknown', message: launch.message } as const
    return decideK0sStart({ data, token: { kind: 'none' }, hasPast })
  }

  const { paths, token } = launch
  const data = await inspectData(launch, await readPath(files.usedWalDir))
  const decision = decideK0sStart({ data, token, hasPast })
  if (paths === undefined) return decision
  await saveGuardState(decision, paths, serverDir).catch((error: unknown) => {
    // A full or read-only disk must not keep a member down. But a joiner that left no record could bootstrap later.
    if (decision.kind === 'join' || decision.kind === 'bootstrap') throw error
    log(`warning: cannot save the start guard's state: ${errorMessage(error)}`)
  })
  if (decision.kind === 'restart') await markAsJoined(paths)
  if (decision.kind === 'join') {
    for (const path of await markAsNotJoined(paths, serverDir)) log(`moved a leftover to ${path}, so that k0s joins`)
  }
  return decision
}

async function saveGuardState ({ kind }: K0sStartDecision, { walDir }: DataPaths, serverDir: string): Promise<void> {
  const files = findPathFiles(serverDir)
  // Even after a refusal, so that the drop-in's own test is not satisfied by a WAL that k0s would no longer use.
  await savePath(files.walDir, walDir)
  if (kind === 'refuse') return
  await savePath(files.usedWalDir, walDir)
  // A bootstrap can fail before there is a cluster, so the server creates the record once it sees one.
  if (kind !== 'bootstrap') await ensureRecord(recordPath(serverDir))
}

/**
 * Returns a finding if the guard refused the last start of k0s.
 * @throws if systemd or the journal is unavailable
 */
export async function diagnoseLastStart (): Promise<Finding | undefined> {
  if ((await readK0sUnit())?.isGuarded !== true) return undefined
  const failure = await readLastFailure(K0S_SERVICE)
  if (failure === undefined) return undefined
  // k0s may also have been started by hand. A refusal must be reported even if the configuration is its cause.
  const runningCommand = await readK0sConfig().then(readRunningCommand, () => undefined)
  const hasStartedSince = failure.pid !== 0 || runningCommand !== undefined
  return hasStartedSince ? undefined : diagnoseRefusal(failure.message)
}
