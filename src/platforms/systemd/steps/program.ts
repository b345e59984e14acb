/** Puts Lockkeeper in a location that the sandboxed services can access. */
import { createHash } from 'node:crypto'
import { readFile, realpath } from 'node:fs/promises'
import { join } from 'node:path'
import { isSea } from 'node:sea'
import type { VersionChange } from '../../../cluster/plan/plan.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { parseVersion } from '../../../etcd/version.ts'
import { ignoreNotFound, UsageError } from '../../../lib/errors.ts'
import { findPathOwner } from '../../../lib/path-owner.ts'
import { SELF_COMMAND } from '../../../lib/program.ts'
import { quoteShellArg } from '../../../lib/sanitize.ts'
import { VERSION } from '../../../lib/version.ts'
import { findExistingAncestor } from '../../../member/storage/disk.ts'
import { findAccessError, requireAccess } from '../preflight/access.ts'
import { runSystemTool } from '../systemctl.ts'
import { CONFIG_DIR } from '../units.ts'
import { chooseBinDir, DEFAULT_BIN_DIR, ensureProgram, readInstalledBinDir, recordBinDir } from './bin-dir.ts'
import { ensureAbsent, ensureFile, isReadOnly } from './files.ts'

const SYSTEMD_PATH = `/usr/local/sbin:${DEFAULT_BIN_DIR}:/usr/sbin:/usr/bin:/sbin:/bin`

export interface ProgramPlan {
  readonly steps: readonly Step[]
  /** The programs, and /etc with the units and their configuration. See `Plan.inputs`. */
  readonly inputs: readonly string[]
  /** The directory for programs. */
  readonly binDir: string
  /** The file through which the units run Lockkeeper. */
  readonly path: string
  /** The command that runs Lockkeeper. */
  readonly command: readonly string[]
  /** The PATH on which the units find `path`, unless it is on systemd's default PATH. */
  readonly searchPath: string | undefined
  /** Changes with every new build. */
  readonly digest: string
}

/**
 * Plans to copy the standalone executable to the directory for programs. An npm installation is used in place, through
 * a script.
 * @param requestedDir the value of --bin-dir
 * @throws UsageError if the service, running as `user`, could not access the program
 */
export async function planProgram (user: string, requestedDir: string | undefined): Promise<ProgramPlan> {
  const binDir = await chooseBinDir(requestedDir)
  const content = await readFile(SELF_COMMAND.at(-1) ?? process.execPath)
  const directory = findProgramDir(binDir)
  const path = join(directory, 'lockkeeper')
  const programSteps = isSea() ? await planCopy(binDir, content, user) : await planLauncher(path, user)
  return {
    steps: [...programSteps, ...await recordBinDir(binDir)],
    inputs: ['/etc', binDir, ...SELF_COMMAND.filter(arg => arg.startsWith('/'))],
    binDir,
    path,
    command: isSea() ? [path] : SELF_COMMAND,
    searchPath: directory === DEFAULT_BIN_DIR ? undefined : `${directory}:${SYSTEMD_PATH}`,
    digest: createHash('sha256').update(content).digest('hex')
  }
}

/**
 * Compares the Lockkeeper that the services run with this one. Returns nothing if they are the same, or if the
 * installed one is missing or broken. npm replaces its own installation beforehand, so that is always the same.
 */
export async function listProgramChanges (): Promise<VersionChange[]> {
  const binDir = await readInstalledBinDir()
  if (binDir === undefined) return []
  const path = join(findProgramDir(binDir), 'lockkeeper')
  const isRunning = await realpath(path).catch(() => undefined) === process.execPath
  if (isRunning || findPathOwner(path).kind !== 'root') return []
  const from = await runSystemTool('timeout', '10', path, '--version').catch(() => '')
  if (parseVersion(from) === undefined) return []
  const isSame = from === VERSION && (!isSea() || (await readFile(path)).equals(await readFile(process.execPath)))
  return isSame ? [] : [{ program: 'Lockkeeper', from, to: VERSION }]
}

/** npm may own the name in the directory for programs, so its launcher goes elsewhere. */
function findProgramDir (binDir: string): string {
  return isSea() ? binDir : CONFIG_DIR
}

async function planCopy (binDir: string, content: Buffer, user: string): Promise<Step[]> {
  await requireAccess(findExistingAncestor(binDir), user)
  return ensureProgram(binDir, 'lockkeeper', content)
}

async function planLauncher (launcherPath: string, user: string): Promise<Step[]> {
  for (const path of SELF_COMMAND.filter(arg => arg.startsWith('/'))) {
    // An attached server runs this program as root.
    if (findPathOwner(path).kind === 'root' && await findAccessError(path, user) === undefined) continue
    throw new UsageError(`cannot install from ${path}: the service cannot read it, or another user can modify it`,
      { hint: 'Use the standalone executable instead (`npm run executable`)' })
  }
  return ensureFile(launcherPath, `#!/bin/sh\nexec ${SELF_COMMAND.map(quoteShellArg).join(' ')} "$@"\n`, 0o755)
}

/** Plans to remove the installed program, unless its directory has become read-only, or it is the one that runs. */
export async function planProgramRemoval (): Promise<Step[]> {
  const binDir = await readInstalledBinDir()
  // An interrupted uninstall has removed the program already. One in the default directory would be the operator's.
  if (binDir === undefined) return []
  const directory = findProgramDir(binDir)
  const path = join(directory, 'lockkeeper')
  // Otherwise this command could not be repeated.
  const isRunning = await realpath(path).catch(ignoreNotFound) === process.execPath
  const isKept = isRunning || await isReadOnly(directory)
  return [...isKept ? [] : await ensureAbsent(path), ...await recordBinDir(undefined)]
}
