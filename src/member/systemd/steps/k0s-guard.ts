/** Installs and removes the start guard of k0s, and its files in the server's data directory. */
import { EMPTY_RECORD, recordPath } from '../../../k0s/record.ts'
import { DISABLE_JOIN_API_FLAG, K0S_SERVICE, readK0sUnit } from '../../../k0s/unit.ts'
import { LockkeeperError } from '../../../lib/errors.ts'
import { UNIT_DIR } from '../../../lib/unit-file.ts'
import { deferredStep, verifyStep } from '../../plan/transaction.ts'
import type { Step } from '../../plan/transaction.ts'
import { K0S_GUARD_DROP_IN } from '../assets.ts'
import { listGuardFiles, walDirFilePath } from '../k0s-guard/state.ts'
import type { K0sController } from '../preflight/k0s.ts'
import { SERVICES } from '../units.ts'
import { ensureAbsent, ensureFile, entryExists } from './files.ts'
import { BIN_DIR, INSTALLED_PROGRAM } from './program.ts'
import { reloadStep } from './service.ts'

const DROP_IN_PATH = `${UNIT_DIR}/${K0S_SERVICE}.service.d/zz-lockkeeper.conf`

/**
 * Plans to install the guard. systemd applies the drop-in once k0s's unit exists. k0s need not restart.
 * @param serverDir the server's data directory
 */
export async function planGuard ({ paths, hasWal, state }: K0sController, serverDir: string): Promise<Step[]> {
  const steps: Step[] = []
  // The guard itself writes these at each start, but the next one may already be without the data.
  if (hasWal && paths !== undefined) {
    const record = recordPath(serverDir)
    if (!await entryExists(record)) steps.push(...await ensureFile(record, EMPTY_RECORD, 0o600))
    steps.push(...await ensureFile(walDirFilePath(serverDir), `${paths.walDir}\n`, 0o600))
  }
  const dropIn = K0S_GUARD_DROP_IN.replace(`${BIN_DIR}/lockkeeper`, INSTALLED_PROGRAM)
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
  return state.status === 'stopped' ? `${outcome} Run \`k0s start\`. ${verification}` : `${outcome} ${verification}`
}

/** Plans to remove the guard and what it has recorded. The caller must stop the server first, and reload systemd. */
export async function planGuardRemoval (): Promise<Step[]> {
  async function plan (): Promise<Step[]> {
    const paths = [DROP_IN_PATH, ...listGuardFiles(SERVICES.server.dataDir)]
    return (await Promise.all(paths.map(ensureAbsent))).flat()
  }
  // If an earlier step restarts k0s, the guard may create its files in between.
  return (await plan()).length === 0 ? [] : [deferredStep('remove the start guard', plan)]
}
