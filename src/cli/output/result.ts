import { formatOutput } from '../../lib/sanitize.ts'
import type { JsonFlag } from '../options.ts'

/** Prints a command's result to stdout: as JSON, or else as the text that `formatText` returns, if there is any. */
export function printResult<T> (result: T, { json }: JsonFlag, formatText: (result: T) => string): void {
  const output = formatOutput(result, json === true, formatText)
  if (output !== '') process.stdout.write(`${output}\n`)
}
