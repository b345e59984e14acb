/** Installs the lockkeeper and etcd binaries in a location that the sandboxed services can access. */
import { realpathSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { isSea } from 'node:sea'
import { ETCD_BINARY_VARIABLE, findEtcd } from '../etcd/process/binary.ts'
import { ignoreNotFound, UsageError } from '../lib/errors.ts'
import { SELF_COMMAND } from '../lib/program.ts'
import { replaceFile } from './files.ts'

const BIN_DIR = '/usr/local/bin'
export const INSTALLED_BINARY = `${BIN_DIR}/lockkeeper`

const ETCD_ON_SYSTEMD_PATH = /^\/usr\/(local\/)?s?bin\/etcd$/
/** Paths that ProtectHome= and PrivateTmp= hide from the services. */
const HIDDEN_PATH = /^\/(home|root|tmp|var\/tmp|run\/user)\//

/** Prints one line of installation progress. */
export type ProgressLog = (line: string) => void

export interface InstalledProgram {
  /** The command that runs Lockkeeper. */
  readonly command: readonly string[]
  /** Whether a running service may be using an older version. */
  readonly mayHaveChanged: boolean
}

/**
 * Copies the standalone executable to /usr/local/bin. An npm installation is used in place.
 * @throws UsageError if an npm installation is in a directory that is hidden from services
 */
export async function installLockkeeperBinary (log: ProgressLog): Promise<InstalledProgram> {
  if (isSea()) {
    return { command: [INSTALLED_BINARY], mayHaveChanged: await copyIfChanged(process.execPath, INSTALLED_BINARY, log) }
  }
  const hiddenPath = SELF_COMMAND.find(arg => arg.startsWith('/') && HIDDEN_PATH.test(realpathSync(arg)))
  if (hiddenPath !== undefined) {
    throw new UsageError(`cannot install from ${realpathSync(hiddenPath)}: the service cannot access that path. ` +
      'Use the standalone executable instead (`npm run executable`)')
  }
  // npm may have upgraded the package since the service started.
  return { command: SELF_COMMAND, mayHaveChanged: true }
}

/**
 * Finds the etcd binary, and copies it to /usr/local/bin if its directory is hidden from services.
 * @param currentPath the binary configured in the installed unit, if any
 * @returns the path to configure in the unit, or undefined if the binary is on systemd's PATH
 * @throws UsageError if no usable binary is found
 */
export async function installEtcdBinary (
  currentPath: string | undefined, log: ProgressLog
): Promise<string | undefined> {
  const lookup = await findEtcd({ env: { [ETCD_BINARY_VARIABLE]: currentPath, ...process.env } })
  if (!lookup.ok) throw new UsageError(lookup.message)
  const { path } = lookup.etcd
  if (ETCD_ON_SYSTEMD_PATH.test(path)) return undefined
  if (!HIDDEN_PATH.test(realpathSync(path))) return path
  await copyIfChanged(path, `${BIN_DIR}/etcd`, log)
  return undefined
}

/** Copies a binary unless the target is already identical and is not a symlink. Returns true if it made a copy. */
async function copyIfChanged (source: string, target: string, log: ProgressLog): Promise<boolean> {
  const content = await readFile(source)
  const existing = await readFile(target).catch(ignoreNotFound)
  if (existing?.equals(content) === true && realpathSync(target) === target) return false
  await replaceFile(target, content, 0o755)
  log(`copied ${source} to ${target}`)
  return true
}
