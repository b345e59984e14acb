/** Error reporting for all commands. */
import { existsSync } from 'node:fs'
import { errorParts, EXIT, hasErrorCode, listCauses, LockkeeperError } from '../lib/errors.ts'
import type { KnownErrorCode } from '../lib/errors.ts'
import type { Message } from '../lib/message.ts'
import { droppedUser, isRoot } from '../lib/privileges.ts'
import { quoteShellArg } from '../lib/sanitize.ts'

/** Returns the message and exit code for an error. Only programming errors include a stack trace. */
export function describeError (error: unknown): { readonly message: Message, readonly exitCode: number } {
  const exitCode = error instanceof LockkeeperError ? error.exitCode : EXIT.failed
  const isBug = error instanceof TypeError || error instanceof ReferenceError || error instanceof RangeError
  if (error instanceof Error && !isBug) return { message: errorParts(error), exitCode }
  const trace = error instanceof Error ? error.stack ?? error.message : String(error)
  return { message: { summary: `internal error (this is a bug in Lockkeeper): ${trace}` }, exitCode }
}

/** Suggests a fix if `error`, or any of its causes, is due to a full disk, a read-only disk or file permissions. */
export function fileErrorRemediation (error: unknown, dataDir: string, asRoot = isRoot()): string | undefined {
  const chain = listCauses(error)
  const findByCode = (...codes: readonly KnownErrorCode[]): NodeJS.ErrnoException | undefined =>
    chain.find(cause => hasErrorCode(cause, ...codes))

  // These errors wrap EACCES, but their message already has a more specific remediation.
  if (findByCode('InsufficientPrivileges')) return undefined
  if (findByCode('ENOSPC')) return 'Free up disk space'
  // Node reports ENOENT if it cannot create a directory on a read-only file system.
  if (findByCode('EROFS') || findByCode('ENOENT')?.syscall === 'mkdir') {
    return 'The file system is read-only. Use a different --data-dir or output path'
  }
  const user = droppedUser()
  // Node reports a module in an inaccessible directory as missing.
  if (user !== undefined && findByCode('EACCES', 'EPERM', 'ERR_MODULE_NOT_FOUND', 'MODULE_NOT_FOUND')) {
    return `This command ran as user ${user.name}, the owner of ${user.path}. ` +
      'Grant that user access to the file if appropriate, or use a different --data-dir'
  }
  // Never advise root to take over a directory: root would then trust whatever the previous owner left there.
  if (asRoot || !affectsDirectory(findByCode('EACCES'), dataDir)) return undefined
  // Typically, root created the directory in a manual run before the service was set up.
  if (!existsSync(dataDir)) return 'Run this command as root, or use a different --data-dir'
  return `To fix the ownership, run \`chown -R ${String(process.getuid?.())} ${quoteShellArg(dataDir)}\` as root`
}

/** Reports whether a system call failed within `directory`, or while creating one of its missing parents. */
function affectsDirectory (error: NodeJS.ErrnoException | undefined, directory: string): boolean {
  if (error?.path === undefined) return false
  return error.path.startsWith(directory) || (error.syscall === 'mkdir' && directory.startsWith(`${error.path}/`))
}
