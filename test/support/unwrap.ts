/** Undoes the terminal's layout of messages, so that only the tests of that layout depend on it. */
import { ERROR_PREFIX } from '../../src/lib/errors.ts'

const COMMAND_LINE = /(?<=\b[Rr]un)\n( +) {2}(\S.*)(?:\n\1(?=(\S)))?/g
const ERROR_BLOCK = new RegExp(`^${ERROR_PREFIX}.*(?:\\n(?: {2}|hint: |see: ).*)+`, 'gm')

/** Returns a command's output with each error and each remedy in one line, and its commands in backticks. */
export function unwrapMessages (output: string): string {
  return output
    .replace(COMMAND_LINE, (_match, _indent, command: string, next: string | undefined) => {
      if (next === undefined) return ` \`${command}\``
      return ` \`${command}\`${/[A-Z]/.test(next) ? '.' : ''} `
    })
    .replace(ERROR_BLOCK, block => block.replaceAll('\nsee: ', '. See ').replace(/\n(?: {2}|hint: )/g, '. '))
}
