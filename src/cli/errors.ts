/** What all commands share: exit codes and error messages. */
import { existsSync } from 'node:fs'
import { userInfo } from 'node:os'
import { droppedUser, isRoot } from '../lib/privileges.ts'
import { LockkeeperError, UsageError } from '../lib/errors.ts'
import type { LockkeeperErrorOptions } from '../lib/errors.ts'

export const EXIT = { done: 0, failed: 1, usage: 2, refused: 3 } as const

/** A failure that terminates the command with a specific exit code. */
export class CommandError extends LockkeeperError {
  override readonly name = 'CommandError'
  readonly exitCode: number

  constructor (message: string, exitCode: number = EXIT.failed, options: LockkeeperErrorOptions = {}) {
    super(message, options)
    this.exitCode = exitCode
  }
}

/**
 * What to do about a disk that cannot be written.
 * @param text an error message
 * @returns the end of that message; empty where the disk is not the problem
 */
export function fileErrorRemediation (text: string, dataDir: string, asRoot = isRoot()): string {
  if (text.includes('ENOSPC')) return '. Make room on that disk'
  // Node says ENOENT where it cannot create a directory on a read-only file system.
  if (/EROFS|ENOENT.* mkdir /.test(text)) return '. The file system is read-only: choose another place with --data-dir'
  const user = droppedUser()
  // Node reports a module in an inaccessible directory as missing.
  if (user !== undefined && /EACCES|EPERM|Cannot find (module|package)/.test(text)) {
    return `. This command ran as user ${user.name}, who owns ${user.path}. ` +
      'If that user is meant to use the file, grant access; otherwise use another --data-dir'
  }
  // Never advise root to chown a directory to itself: it would then trust what the former owner left there.
  if (asRoot || !text.includes('EACCES') || !text.includes(dataDir)) return ''
  // Another user has made it, as with a first try as root before a service.
  if (existsSync(dataDir)) return `. To give it to this user, run \`chown -R ${userInfo().uid} ${dataDir}\` as root`
  return '. Run this as root, or choose another place with --data-dir'
}

/** Errors that a user can resolve show their message; bugs of Lockkeeper show their stack. */
export function describeError (error: unknown): { readonly text: string, readonly exitCode: number } {
  if (error instanceof UsageError) return { text: error.message, exitCode: EXIT.usage }
  if (error instanceof CommandError) return { text: error.message, exitCode: error.exitCode }
  const isBug = error instanceof TypeError || error instanceof ReferenceError || error instanceof RangeError
  if (error instanceof Error && !isBug) return { text: error.message, exitCode: EXIT.failed }
  const trace = error instanceof Error ? error.stack ?? error.message : String(error)
  return { text: `this is a bug in Lockkeeper: ${trace}`, exitCode: EXIT.failed }
}
