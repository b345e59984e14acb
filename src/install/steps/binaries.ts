/** Puts the lockkeeper and etcd binaries in a location that the sandboxed services can access. */
import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { isSea } from 'node:sea'
import { ETCD_BINARY_VARIABLE, findEtcd } from '../../etcd/process/binary.ts'
import { validateEtcdArgs } from '../../etcd/process/spawn.ts'
import { UsageError } from '../../lib/errors.ts'
import { findPathOwner } from '../../lib/path-owner.ts'
import { SELF_COMMAND } from '../../lib/program.ts'
import { findAccessError, requireAccess } from '../preflight/access.ts'
import type { Step } from '../transaction.ts'
import { SERVICE_USER } from '../units.ts'
import { ensureFile } from './files.ts'

const BIN_DIR = '/usr/local/bin'
export const INSTALLED_BINARY = `${BIN_DIR}/lockkeeper`

export interface ProgramPlan {
  readonly steps: readonly Step[]
  /** The command that runs Lockkeeper. */
  readonly command: readonly string[]
  /** Changes with every new build. */
  readonly digest: string
}

export interface EtcdBinaryPlan {
  readonly steps: readonly Step[]
  /** The path to configure in the unit, or undefined if the binary is on systemd's PATH. */
  readonly path: string | undefined
}

/**
 * Plans to copy the standalone executable to /usr/local/bin. An npm installation is used in place.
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
    // An attached server, and the member's unit check, run this program as root.
    if (findPathOwner(path).kind === 'root' && await findAccessError(path, user) === undefined) continue
    throw new UsageError(`cannot install from ${path}: the service cannot read it, or another user can modify it. ` +
      'Use the standalone executable instead (`npm run executable`)')
  }
  return { steps: [], command: SELF_COMMAND, digest }
}

/**
 * Finds the etcd binary, and plans to copy it to /usr/local/bin if the service cannot access it where it is.
 * @param currentPath the binary configured in the installed unit, if any
 * @throws UsageError if no usable binary is found, or the binary rejects `etcdFlags`
 */
export async function planEtcdBinary (
  currentPath: string | undefined, etcdFlags: readonly string[] = []
): Promise<EtcdBinaryPlan> {
  const lookup = await findEtcd({ env: { [ETCD_BINARY_VARIABLE]: currentPath, ...process.env } })
  if (!lookup.ok) throw new UsageError(lookup.message, { code: 'EtcdNotFound' })
  const { path: foundPath, source } = lookup.etcd
  // The service passes flags as variables, and etcd only warns about those that it does not know.
  const flagError = etcdFlags.length === 0 ? undefined : validateEtcdArgs(foundPath, etcdFlags)
  if (flagError !== undefined) {
    throw new UsageError(`invalid etcd flags: ${flagError}`, { code: 'EtcdFlagInvalid' })
  }
  const isAccessible = await findAccessError(foundPath, SERVICE_USER) === undefined
  const path = isAccessible ? foundPath : `${BIN_DIR}/etcd`
  const steps = isAccessible ? [] : await ensureFile(path, await readFile(foundPath), 0o755)
  return { steps, path: source !== 'environment' && /^\/usr\/(local\/)?s?bin\/etcd$/.test(path) ? undefined : path }
}
