/** Asks before a change that others will feel. */
import { createInterface } from 'node:readline/promises'
import { UsageError } from '../lib/errors.ts'
import { CommandError } from './errors.ts'

/**
 * @param isSure `--yes`
 * @throws CommandError when the answer is no, UsageError when there is no terminal to ask
 */
export async function confirm (question: string, isSure: boolean): Promise<void> {
  if (isSure) return
  if (!process.stdin.isTTY) throw new UsageError(`${question} There is no terminal to ask: confirm with --yes`)
  const terminal = createInterface({ input: process.stdin, output: process.stderr })
  const answer = await terminal.question(`${question} [y/N] `).finally(() => { terminal.close() })
  if (!/^y(es)?$/i.test(answer.trim())) throw new CommandError('nothing was changed')
}
