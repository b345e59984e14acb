import { CommanderError } from 'commander'
import type { Command } from 'commander'
import { ERROR_PREFIX, EXIT } from '../lib/errors.ts'
import { sanitizeLines } from '../lib/sanitize.ts'
import { describeError } from './errors.ts'

/**
 * Runs the command that the process's arguments select, prints its error if it fails, and exits the process.
 * @param suggestFix returns a remediation to append to an error's message
 */
export async function runProgram (
  program: Command, suggestFix?: (error: unknown) => string | undefined
): Promise<void> {
  // Keep running if the reader closes the pipe, as `| head` does.
  for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined)
  for (const command of flattenCommands(program)) command.exitOverride()
  const exitCode = await program.parseAsync().then(() => EXIT.success, (error: unknown) => {
    // commander has already printed the message. It also throws for --help and --version, with exit code 0.
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.success : EXIT.usage
    const { message, exitCode } = describeError(error)
    const remediation = suggestFix?.(error)
    const output = remediation === undefined ? message : `${message}. ${remediation}`
    process.stderr.write(`${ERROR_PREFIX}${sanitizeLines(output)}\n`)
    return exitCode
  })
  // Without exit(), a connection to a hung etcd would keep the process alive until grpc-js times out (20 s in 1.14).
  process.stdout.write('', () => process.exit(exitCode))
}

/** Returns a command and all its subcommands, at any depth. */
export function flattenCommands (command: Command): Command[] {
  return [command, ...command.commands.flatMap(flattenCommands)]
}
