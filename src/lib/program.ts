/** Describes how this process was started: as a script under Node, or as a single executable. */
import { dirname } from 'node:path'
import { isSea } from 'node:sea'

/** The command and leading arguments that start another instance of Lockkeeper. */
export const SELF_COMMAND: readonly [string, ...string[]] = isSea()
  ? [process.execPath]
  : [process.execPath, ...process.execArgv, process.argv[1] ?? '']

/** Returns the command name to use in hints, such as `lockkeeper` or `npx lockkeeper`. */
export function commandName (): string {
  const invokedAs = process.argv[1] ?? ''
  if (isSea() && !(process.env['PATH'] ?? '').split(':').includes(dirname(process.execPath))) return invokedAs
  // In a source checkout, `lockkeeper` is not on the PATH.
  return process.env['npm_command'] === undefined ? 'lockkeeper' : 'npx lockkeeper'
}
