/** The start guard, which deploy/systemd/k0s-guard.conf runs before each start of k0s. */
import { readdir } from 'node:fs/promises'
import { errorMessage, ignoreNotFound, UsageError } from '../../lib/errors.ts'
import type { DataPaths } from '../../server/k0s/launch.ts'
import { savePath } from '../../server/k0s/path-files.ts'
import { findRecordFiles, readStartRecord, saveStartRecord } from '../../server/k0s/record.ts'
import {
  expandVariables, K0S_SERVICE, parseLoadedCommand, readInstallation, readK0sUnit
} from '../../server/k0s/unit.ts'
import { readProperties } from '../systemd/systemctl.ts'
import { inspectStart } from './facts.ts'
import type { PendingStart } from './facts.ts'
import { findDataDir, recordRefusal } from './install-rules.ts'
import { markAsJoined, markAsNotJoined } from './markers.ts'
import { decideK0sStart, recordStart } from './rules.ts'
import type { K0sStartDecision, K0sStartFacts, StartRefusal } from './rules.ts'

interface GuardContext {
  readonly recordDir: string
  readonly log: (message: string) => void
}

export interface Verdict {
  readonly decision: K0sStartDecision
  /** k0s's data directory, for the remedies. */
  readonly k0sDir: string
}

/**
 * Reads the start of k0s that systemd is preparing.
 * @param environment that of this process, which systemd also gives to k0s
 * @throws UsageError unless this process is part of that start
 */
export async function readPendingStart (environment: NodeJS.ProcessEnv): Promise<PendingStart> {
  const loaded = await readProperties(K0S_SERVICE, 'InvocationID', 'ExecStart')
  if (loaded.InvocationID === '' || loaded.InvocationID !== environment['INVOCATION_ID']) {
    throw new UsageError(`only ${K0S_SERVICE}.service may run this command`,
      { hint: 'To see its last refusal, run `lockkeeper doctor`' })
  }
  // systemd runs the command that it has loaded, even if the unit has been edited since.
  const template = parseLoadedCommand(loaded.ExecStart, (await readK0sUnit())?.template ?? [])
  return { command: expandVariables(template, environment), environment, installation: await readInstallation() }
}

/** Decides whether k0s may start, and prepares its files for that start. A refusal changes none of k0s's files. */
export async function guardStart (start: PendingStart, { recordDir, log }: GuardContext): Promise<Verdict> {
  const { facts, paths, k0sDir } = await inspectStart(start, await readStartRecord(recordDir), recordDir)
  const decision = decideK0sStart(facts)
  if (decision.kind === 'refuse') {
    await saveRefusal(facts, paths, recordDir).catch((error: unknown) => { log(describeUnsaved(error)) })
  }
  if (decision.kind === 'refuse' || paths === undefined) return { decision, k0sDir }

  try {
    await saveStart(decision, facts, paths, recordDir)
  } catch (error) {
    const message = errorMessage(error)
    // A full or read-only disk must not keep a member down. But a joiner that left no record could bootstrap later.
    const needsRecord = decision.kind === 'join' || decision.kind === 'bootstrap'
    if (needsRecord) return { decision: { kind: 'refuse', reason: 'RecordUnwritable', message }, k0sDir }
    log(describeUnsaved(error))
  }
  if (decision.kind === 'restart') await markAsJoined(paths)
  if (decision.kind === 'join') {
    const newPaths = await markAsNotJoined(paths, start, recordDir)
    for (const path of newPaths) log(`moved a leftover to ${path}, so that k0s joins`)
  }
  return { decision, k0sDir }
}

async function saveStart (
  decision: Exclude<K0sStartDecision, StartRefusal>, facts: K0sStartFacts, { walDir }: DataPaths, recordDir: string
): Promise<void> {
  await savePath(findRecordFiles(recordDir).walDir, walDir)
  await saveStartRecord(recordDir, { ...recordStart(decision, facts), walDir })
}

/** Records where the refused start would have looked for its data. The controller's past stays as it is. */
async function saveRefusal (
  { record, storageFlags = [] }: K0sStartFacts, paths: DataPaths | undefined, recordDir: string
): Promise<void> {
  // The drop-in's own test must not be satisfied by a WAL that k0s would no longer use.
  if (paths !== undefined) await savePath(findRecordFiles(recordDir).walDir, paths.walDir)
  if (record === undefined) return
  const entries = await readdir(findDataDir(storageFlags)).catch(ignoreNotFound) ?? []
  await saveStartRecord(recordDir, recordRefusal(record, { storageFlags, isDataDirEmpty: entries.length === 0 }))
}

function describeUnsaved (error: unknown): string {
  return `warning: cannot save the start guard's record: ${errorMessage(error)}`
}
