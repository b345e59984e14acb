import { once } from 'node:events'
import { fstatSync } from 'node:fs'
import { CommanderError } from 'commander'
import type { Command } from 'commander'
import { ERROR_PREFIX, EXIT, LockkeeperError } from '../lib/errors.ts'
import { formatBlock, formatLine } from '../lib/message.ts'
import { sanitizeLines } from '../lib/sanitize.ts'
import { describeError } from './errors.ts'
import { appendDocsCommands } from './manual/references.ts'

/**
 * Runs the command that the process's arguments select, prints its error if it fails, and exits the process.
 * @param suggestFix returns a hint for an error that has none
 */
export async function runProgram (
  program: Command, suggestFix?: (error: unknown) => string | undefined
): Promise<void> {
  // Keep running if the reader closes the pipe, as `| head` does.
  for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined)
  for (const command of flattenCommands(program)) command.exitOverride()
  const outcome = Promise.race([program.parseAsync(), rejectWhenIdle()])
  const exitCode = await outcome.then(() => EXIT.success, (error: unknown) => {
    // commander has already printed the message. It also throws for --help and --version, with exit code 0.
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.success : EXIT.usage
    const { message, exitCode } = describeError(error)
    const parts = { ...message, hint: message.hint ?? suggestFix?.(error) }
    const output = isStderrJournal() ? formatLine(parts) : appendDocsCommands(formatBlock(parts))
    process.stderr.write(`${ERROR_PREFIX}${sanitizeLines(output)}\n`)
    return exitCode
  })
  // Without exit(), a connection to a hung etcd would keep the process alive until grpc-js times out (20 s in 1.14).
  process.stdout.write('', () => process.exit(exitCode))
}

/** Node exits with status 0 once nothing is left to wait for, even if a promise is still pending. */
async function rejectWhenIdle (): Promise<never> {
  await once(process, 'beforeExit')
  throw new LockkeeperError('internal error (this is a bug in Lockkeeper): the command stopped before its end')
}

/** The journal makes an entry of each line. A service's descendants inherit the variable; see systemd.exec(5). */
function isStderrJournal (): boolean {
  const { dev, ino } = fstatSync(process.stderr.fd)
  return process.env['JOURNAL_STREAM'] === `${dev}:${ino}`
}

/** Returns a command and all its subcommands, at any depth. */
export function flattenCommands (command: Command): Command[] {
  return [command, ...command.commands.flatMap(flattenCommands)]
}
