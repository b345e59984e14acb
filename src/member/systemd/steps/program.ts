/** Puts Lockkeeper in a location that the sandboxed services can access. */
import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { isSea } from 'node:sea'
import { UsageError } from '../../../lib/errors.ts'
import { findPathOwner } from '../../../lib/path-owner.ts'
import { SELF_COMMAND } from '../../../lib/program.ts'
import { quoteShellArg } from '../../../lib/sanitize.ts'
import type { Step } from '../../plan/transaction.ts'
import { findAccessError, requireAccess } from '../preflight/access.ts'
import { SCRIPT_DIR } from '../units.ts'
import { ensureFile } from './files.ts'

export const BIN_DIR = '/usr/local/bin'
const INSTALLED_BINARY = `${BIN_DIR}/lockkeeper`
/** The file through which the units run Lockkeeper. npm may own the name in {@link BIN_DIR}, so it gets a script. */
export const INSTALLED_PROGRAM = isSea() ? INSTALLED_BINARY : `${SCRIPT_DIR}/lockkeeper`

export interface ProgramPlan {
  readonly steps: readonly Step[]
  /** The command that runs Lockkeeper. */
  readonly command: readonly string[]
  /** The PATH on which the units find that command, unless it is on systemd's default PATH. */
  readonly searchPath?: string
  /** Changes with every new build. */
  readonly digest: string
}

/**
 * Plans to copy the standalone executable to /usr/local/bin. An npm installation is used in place, through a script.
 * @throws UsageError if the service, running as `user`, could not access the program
 */
export async function planProgram (user: string): Promise<ProgramPlan> {
  const content = await readFile(SELF_COMMAND.at(-1) ?? process.execPath)
  const digest = createHash('sha256').update(content).digest('hex')
  if (isSea()) {
    await requireAccess(BIN_DIR, user)
    return { steps: await ensureFile(INSTALLED_BINARY, content, 0o755), command: [INSTALLED_BINARY], digest }
  }
  for (const path of SELF_COMMAND.filter(arg => arg.startsWith('/'))) {
    // An attached server runs this program as root.
    if (findPathOwner(path).kind === 'root' && await findAccessError(path, user) === undefined) continue
    throw new UsageError(`cannot install from ${path}: the service cannot read it, or another user can modify it. ` +
      'Use the standalone executable instead (`npm run executable`)')
  }
  const launcher = `#!/bin/sh\nexec ${SELF_COMMAND.map(quoteShellArg).join(' ')} "$@"\n`
  const searchPath = `${SCRIPT_DIR}:/usr/local/sbin:${BIN_DIR}:/usr/sbin:/usr/bin:/sbin:/bin`
  return { steps: await ensureFile(INSTALLED_PROGRAM, launcher, 0o755), command: SELF_COMMAND, searchPath, digest }
}
