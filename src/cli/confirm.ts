import { EOL } from 'node:os'
import { createInterface } from 'node:readline'
import { LockkeeperError, UsageError } from '../lib/errors.ts'

/** Reports whether an operator could see a question and answer it. Ansible, for one, captures only the output. */
export function canPrompt (): boolean {
  return process.stdin.isTTY && process.stderr.isTTY
}

/**
 * Prompts the operator to confirm a disruptive change.
 * @param assumeYes skips the prompt (`--yes`)
 * @throws LockkeeperError if the operator declines, presses Ctrl-C or Ctrl-D, or `signal` aborts
 * @throws UsageError unless {@link canPrompt}
 */
export async function confirm (question: string, assumeYes: boolean, signal?: AbortSignal): Promise<void> {
  if (assumeYes) return
  if (!canPrompt()) {
    throw new UsageError(`cannot show the prompt "${question}": stdin or stderr is not a terminal`,
      { code: 'ConfirmationRequired', hint: 'Use --yes to confirm' })
  }
  const terminal = createInterface({ input: process.stdin, output: process.stderr, signal })
  const answer = await new Promise<string | undefined>(resolve => {
    terminal.once('close', () => { resolve(undefined) }).question(`${question} [y/N] `, resolve)
  })
  terminal.close()
  if (answer === undefined) process.stderr.write(EOL)
  if (!/^y(es)?$/i.test(answer?.trim() ?? '')) throw new LockkeeperError('aborted; no changes were made')
}
