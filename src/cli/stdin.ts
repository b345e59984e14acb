import { EOL } from 'node:os'
import { createInterface } from 'node:readline'
import { addAbortSignal } from 'node:stream'
import { LockkeeperError, UsageError } from '../lib/errors.ts'
import { readText } from '../lib/text-file.ts'
import { canPrompt } from './confirm.ts'

/**
 * Reads a secret from stdin: all of a pipe or file, or one line from a terminal, after a prompt and without echo.
 * @throws if the operator presses Ctrl-C or Ctrl-D, or `signal` aborts
 */
export async function readSecret (prompt: string, signal: AbortSignal): Promise<string> {
  if (!process.stdin.isTTY) return readText(addAbortSignal(signal, process.stdin), 'stdin')
  if (!canPrompt()) {
    throw new UsageError('cannot show a prompt: stderr is not a terminal', { hint: 'Pipe the input into this command' })
  }
  // Raw mode turns off the echo, and also the kernel's limit of 4096 bytes per line, which a join token can exceed.
  const terminal = createInterface({ input: process.stdin, terminal: true, signal })
  process.stderr.write(prompt)
  const line = await new Promise<string | undefined>(resolve => {
    terminal.once('close', () => { resolve(undefined) }).once('line', resolve)
  })
  terminal.close()
  process.stderr.write(EOL)
  if (line === undefined) throw new LockkeeperError('interrupted; no changes were made', { code: 'Interrupted' })
  return line
}
