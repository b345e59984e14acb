import { createInterface } from 'node:readline/promises'
import { UsageError } from '../lib/errors.ts'
import { CommandError } from './errors.ts'

/**
 * Prompts the operator to confirm a disruptive change.
 * @param assumeYes skips the prompt (`--yes`)
 * @throws CommandError if the operator declines
 * @throws UsageError if stdin is not a terminal
 */
export async function confirm (question: string, assumeYes: boolean): Promise<void> {
  if (assumeYes) return
  if (!process.stdin.isTTY) {
    throw new UsageError(`cannot show the prompt "${question}": stdin is not a terminal. Use --yes to confirm`)
  }
  const terminal = createInterface({ input: process.stdin, output: process.stderr })
  const answer = await terminal.question(`${question} [y/N] `).finally(() => { terminal.close() })
  if (!/^y(es)?$/i.test(answer.trim())) throw new CommandError('aborted; no changes were made')
}
