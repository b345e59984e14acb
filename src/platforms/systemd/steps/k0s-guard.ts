/** Installs and removes the start guard of k0s, and its files in the server's data directory. */
import { rename } from 'node:fs/promises'
import { EMPTY_RECORD, recordPath } from '../../../k0s/record.ts'
import { DISABLE_JOIN_API_FLAG, K0S_SERVICE, readK0sUnit } from '../../../k0s/unit.ts'
import { LockkeeperError } from '../../../lib/errors.ts'
import { UNIT_DIR } from '../../../lib/unit-file.ts'
import { applyStep, deferredStep, verifyStep } from '../../../member/plan/transaction.ts'
import type { Step } from '../../../member/plan/transaction.ts'
import { K0S_GUARD_DROP_IN } from '../assets.ts'
import { findRenamedCaKey } from '../k0s-guard/markers.ts'
import { findPathFiles, listGuardFiles } from '../k0s-guard/state.ts'
import type { K0sController } from '../preflight/k0s.ts'
import { SERVICES } from '../units.ts'
import { DEFAULT_BIN_DIR } from './bin-dir.ts'
import { ensureAbsent, ensureFile, entryExists } from './files.ts'
import { reloadStep } from './service.ts'

const DROP_IN_PATH = `${UNIT_DIR}/${K0S_SERVICE}.service.d/zz-lockkeeper.conf`

/**
 * Plans to install the guard. systemd applies the drop-in once k0s's unit exists. k0s need not restart.
 * @param serverDir the server's data directory
 * @param programPath the file that runs Lockkeeper
 */
export async function planGuard (
  { paths, hasWal, state }: K0sController, serverDir: string, programPath: string
): Promise<Step[]> {
  const steps: Step[] = []
  // The guard itself writes these at each start, but the next one may already be without the data.
  if (hasWal && paths !== undefined) {
    const record = recordPath(serverDir)
    if (!await entryExists(record)) steps.push(...await ensureFile(record, EMPTY_RECORD, 0o600))
    const { walDir, usedWalDir } = findPathFiles(serverDir)
    for (const file of [walDir, usedWalDir]) steps.push(...await ensureFile(file, `${paths.walDir}\n`, 0o600))
  }
  const dropIn = K0S_GUARD_DROP_IN.replace(`${DEFAULT_BIN_DIR}/lockkeeper`, programPath)
  const dropInSteps = await ensureFile(DROP_IN_PATH, dropIn, 0o644)
  if (dropInSteps.length > 0 || state.needsReload) steps.push(...dropInSteps, reloadStep())
  return [...steps, verifyStep('confirm that the start guard applies', requireGuardInEffect)]
}

async function requireGuardInEffect (): Promise<void> {
  const unit = await readK0sUnit()
  if (unit === undefined || unit.isGuarded) return
  throw new LockkeeperError(`a drop-in after ${DROP_IN_PATH} resets ExecStartPre=. Rename it so that it sorts earlier`)
}

/** Returns the outcome of an install on a controller whose member is not running. */
export function describeNextK0sStep ({ unit, state }: K0sController): string {
  const outcome = 'The start guard is installed, and the join API will start once k0s is ready.'
  const verification = 'Then run `lockkeeper doctor`.'
  if (unit === undefined) {
    return `${outcome} Run \`k0s install controller\` with ${DISABLE_JOIN_API_FLAG}, and \`k0s start\`. ${verification}`
  }
  if (state.status !== 'stopped') return `${outcome} ${verification}`
  // `k0s start` rejects a unit that has failed.
  return `${outcome} Run \`systemctl start ${K0S_SERVICE}\`. ${verification}`
}

/** Plans to remove the guard and what it has recorded. The caller must stop the server first, and reload systemd. */
export async function planGuardRemoval (): Promise<Step[]> {
  async function plan (): Promise<Step[]> {
    const paths = [DROP_IN_PATH, ...listGuardFiles(SERVICES.server.dataDir)]
    const removals = await Promise.all(paths.map(ensureAbsent))
    return [...await ensureCaKeyInPlace(), ...removals.flat()]
  }
  // If an earlier step restarts k0s, the guard may create its files in between.
  return (await plan()).length === 0 ? [] : [deferredStep('remove the start guard', plan)]
}

/** Plans to put back a CA key that a power failure left renamed. k0s would otherwise generate a new CA. */
async function ensureCaKeyInPlace (): Promise<Step[]> {
  const key = await findRenamedCaKey(SERVICES.server.dataDir)
  if (key === undefined) return []
  // The guard renames it again if necessary, so a rollback need not.
  return [applyStep(`restore ${key.path}`, async () => rename(key.newPath, key.path))]
}
