/** How this program is run: as a file for Node, or as an executable with Node inside. */
import { dirname } from 'node:path'
import { isSea } from 'node:sea'

/** What starts it again. */
export const SELF_COMMAND: readonly [string, ...string[]] = isSea()
  ? [process.execPath]
  : [process.execPath, ...process.execArgv, process.argv[1] ?? '']

/** What its user types here. */
export function commandName (): string {
  const typed = process.argv[1] ?? ''
  if (isSea() && !(process.env['PATH'] ?? '').split(':').includes(dirname(process.execPath))) return typed
  // In a clone, it is not on the PATH.
  return process.env['npm_command'] === undefined ? 'lockkeeper' : 'npx lockkeeper'
}
