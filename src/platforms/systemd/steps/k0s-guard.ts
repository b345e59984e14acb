/** Installs and removes the start guard of k0s, and its records. */
import { stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { applyStep, deferredStep, verifyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import * as durable from '../../../lib/durable.ts'
import { ignoreNotFound, LockkeeperError } from '../../../lib/errors.ts'
import { UNIT_DIR } from '../../../lib/unit-file.ts'
import { databasePath } from '../../../member/storage/local-member.ts'
import { defaultEtcdDir } from '../../../server/k0s/launch.ts'
import type { DataPaths } from '../../../server/k0s/launch.ts'
import { findRenamedCaKey } from '../../../server/k0s/path-files.ts'
import { findRecordFiles, GUARD_DIR, readStartRecord } from '../../../server/k0s/record.ts'
import { recordVoter } from '../../../server/k0s/record-rules.ts'
import type { StartRecord } from '../../../server/k0s/record-rules.ts'
import { DISABLE_JOIN_API_FLAG, isGuardInstalled, K0S_SERVICE, readK0sUnit } from '../../../server/k0s/unit.ts'
import { readSetup } from '../../../server/k0s/voter.ts'
import { K0S_GUARD_DROP_IN } from '../assets.ts'
import type { K0sController } from '../preflight/k0s.ts'
import { DEFAULT_BIN_DIR } from './bin-dir.ts'
import { createDirectories, createRollbackPath, ensureAbsent, ensureFile, entryExists } from './files.ts'
import { planProgram } from './program.ts'
import { reloadStep } from './service.ts'

const DROP_IN_PATH = `${UNIT_DIR}/${K0S_SERVICE}.service.d/zz-lockkeeper.conf`

/**
 * Plans to install the guard. systemd applies the drop-in once k0s's unit exists. k0s need not restart.
 * @param programPath the file that runs Lockkeeper
 */
export async function planGuard (controller: K0sController, programPath: string): Promise<Step[]> {
  const steps = [...await ensureGuardDir(), ...await planRecords(controller)]
  const dropInSteps = await ensureDropIn(programPath)
  if (dropInSteps.length > 0 || controller.state.needsReload) steps.push(...dropInSteps, reloadStep())
  return [...steps, verifyStep('confirm that the start guard applies', requireGuardInEffect)]
}

/**
 * Plans to restore the program and the drop-in of a guard that has been installed before. Leaves its record as it is.
 * @param binDir the value of --bin-dir
 */
export async function planGuardRepair (binDir: string | undefined): Promise<Step[]> {
  const wasInstalled = await isGuardInstalled() || await readStartRecord(GUARD_DIR) !== undefined
  if (!wasInstalled) return []
  const program = await planProgram('root', binDir)
  const dropInSteps = await ensureDropIn(program.path)
  return dropInSteps.length === 0 ? [...program.steps] : [...program.steps, ...dropInSteps, reloadStep()]
}

async function ensureDropIn (programPath: string): Promise<Step[]> {
  return ensureFile(DROP_IN_PATH, K0S_GUARD_DROP_IN.replace(`${DEFAULT_BIN_DIR}/lockkeeper`, programPath), 0o644)
}

/** Plans to create the record. The guard and the server update it, but the next start may be without the data. */
async function planRecords ({ unit, paths, hasWal }: K0sController): Promise<Step[]> {
  const files = findRecordFiles(GUARD_DIR)
  const record = await readStartRecord(GUARD_DIR)
  if (!hasWal || paths === undefined) return record === undefined ? ensureRecord({ role: 'none' }) : []

  const { walDir } = paths
  const steps = await ensureFile(files.walDir, `${walDir}\n`, 0o600)
  const isRecorded = record?.role === 'voter' && record.walDir === walDir
  if (isRecorded) return steps
  const voterRecord = recordVoter(record, await readSetup(unit))
  return [...steps, ...await ensureRecord({ ...voterRecord, walDir })]
}

/** Plans to replace the records with those of a new host, which may bootstrap a cluster. */
export async function planNewRecords (): Promise<Step[]> {
  const { cluster } = findRecordFiles(GUARD_DIR)
  // The start record comes last, so that a rerun after a power failure decides the same.
  return [...await ensureAbsent(cluster), ...await ensureRecord({ role: 'none' })]
}

async function ensureRecord (record: StartRecord): Promise<Step[]> {
  return ensureFile(findRecordFiles(GUARD_DIR).start, `${JSON.stringify(record)}\n`, 0o600)
}

async function ensureGuardDir (): Promise<Step[]> {
  if (await entryExists(GUARD_DIR)) return []
  return [applyStep(`create ${GUARD_DIR}`, async transaction => {
    await createDirectories(dirname(GUARD_DIR), transaction)
    await durable.mkdir(GUARD_DIR, 0o700)
    // The guard and the server may have added files by then.
    transaction.onRollback(`remove ${GUARD_DIR}`, async () => durable.removeTree(GUARD_DIR))
  })]
}

async function requireGuardInEffect (): Promise<void> {
  const unit = await readK0sUnit()
  if (unit === undefined || unit.isGuarded) return
  throw new LockkeeperError(`a drop-in after ${DROP_IN_PATH} sets ExecStartPre=`,
    { hint: 'Rename it so that it sorts earlier' })
}

/** Returns the outcome of an install on a controller whose member is not running. */
export function describeNextK0sStep ({ unit, state }: K0sController): string {
  const outcome = 'The start guard is installed, and the join API will start once k0s is ready.'
  const verification = 'Then run `lockkeeper doctor`.'
  if (unit === undefined) {
    return `${outcome} Run \`k0s install controller\` with ${DISABLE_JOIN_API_FLAG}, and with a join token on ` +
      `every controller but the first. Run \`k0s start\`. ${verification}`
  }
  if (state.status !== 'stopped') return `${outcome} ${verification}`
  // `k0s start` rejects a unit that has failed.
  return `${outcome} Run \`systemctl start ${K0S_SERVICE}\`. ${verification}`
}

/** Plans to remove the guard and what it has recorded. The caller must stop the server first, and reload systemd. */
export async function planGuardRemoval (): Promise<Step[]> {
  async function plan (): Promise<Step[]> {
    return [...await ensureCaKeyInPlace(), ...await ensureAbsent(DROP_IN_PATH), ...await ensureRecordsAbsent()]
  }
  // If an earlier step stops or restarts k0s, the guard may rename the key in between.
  return (await plan()).length === 0 ? [] : [deferredStep('remove the start guard', plan)]
}

/** Plans to remove the guard's marker. With it, an unguarded k0s that lacks its data would ignore its token. */
export function planMarkerRemoval (paths: DataPaths | undefined): Step[] {
  if (paths === undefined || paths.etcdDir === defaultEtcdDir(paths)) return []
  // If an earlier step restarts k0s, the guard may create the marker in between.
  return [deferredStep('remove the start guard\'s marker', async () => {
    const marker = await findJoinMarker(paths)
    return marker === undefined ? [] : ensureAbsent(marker)
  })]
}

async function ensureRecordsAbsent (): Promise<Step[]> {
  if (!await entryExists(GUARD_DIR)) return []
  return [applyStep(`remove ${GUARD_DIR}`, async ({ onCommit, onRollback }) => {
    const backupDir = createRollbackPath(GUARD_DIR)
    await durable.rename(GUARD_DIR, backupDir)
    onCommit(async () => durable.removeTree(backupDir))
    onRollback(`restore ${GUARD_DIR}`, async () => durable.rename(backupDir, GUARD_DIR))
  })]
}

/** Plans to put back a CA key that a power failure left renamed. k0s would otherwise generate a new CA. */
async function ensureCaKeyInPlace (): Promise<Step[]> {
  const key = await findRenamedCaKey(GUARD_DIR)
  if (key === undefined) return []
  // The guard renames it again if necessary, so a rollback need not.
  return [applyStep(`restore ${key.path}`, async () => durable.rename(key.newPath, key.path))]
}

/** Returns the empty database file that the guard has left beside etcd's own data-dir, if there is one. */
async function findJoinMarker (paths: DataPaths): Promise<string | undefined> {
  const path = databasePath(defaultEtcdDir(paths))
  const stats = await stat(path).catch(ignoreNotFound)
  return stats?.size === 0 ? path : undefined
}
