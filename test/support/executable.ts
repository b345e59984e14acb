/** The standalone executable, for tests that run Lockkeeper without Node. */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'

export const REPO_ROOT = join(import.meta.dirname, '..', '..')
export const EXECUTABLE = join(REPO_ROOT, 'release', `lockkeeper-linux-${process.arch}`)

/** Builds {@link EXECUTABLE} from the current source. */
export function buildExecutable (): void {
  execFileSync('npm', ['run', 'executable', process.arch], { cwd: REPO_ROOT, stdio: 'pipe' })
}
