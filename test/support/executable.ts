/** The standalone executable, for tests that run Lockkeeper without Node. */
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'

export const REPO_ROOT = join(import.meta.dirname, '..', '..')
export const EXECUTABLE = join(REPO_ROOT, 'release', `lockkeeper-linux-${process.arch}`)

/** Everything that goes into the executable. */
const INPUTS = [
  'CHANGELOG.md', 'deploy', 'docs', 'package.json', 'package-lock.json', 'page', 'routes', 'scripts', 'src',
  'tsconfig.json'
]

/** Builds {@link EXECUTABLE} from the current source, unless it is up to date. */
export function buildExecutable (): void {
  if (isUpToDate()) return
  execFileSync('npm', ['run', 'executable', process.arch], { cwd: REPO_ROOT, stdio: 'pipe' })
}

function isUpToDate (): boolean {
  if (!existsSync(EXECUTABLE)) return false
  const newerInputs = execFileSync('find', [...INPUTS, '-newer', EXECUTABLE], { cwd: REPO_ROOT, encoding: 'utf8' })
  return newerInputs === ''
}
