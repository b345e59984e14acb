/** The parts of a message for an operator, and their layout in a terminal and in a log. */

/** No part ends with a period. */
export interface Message {
  /** What failed, in one line. */
  readonly summary: string
  /** What was observed. */
  readonly evidence?: readonly string[] | undefined
  /** The most likely next step. A command to copy is written as: run `COMMAND`. */
  readonly hint?: string | undefined
  /** Where the alternatives are, such as: "Quorum is lost" in docs/runbooks.md. */
  readonly runbook?: string | undefined
}

/** An argument in single quotes may contain a backtick; see `quoteShellArg`. */
const COMMAND_TO_COPY = /(?<=\brun) `((?:\\.|'[^']*'|[^`'\\])+)`[,.;]? ?/gi

/** Formats a message as one line, for a log, an Event or another message. */
export function formatLine ({ summary, evidence = [], hint, runbook }: Message): string {
  return [summary, ...evidence, hint, runbook && `See ${runbook}`].filter(part => part !== undefined).join('. ')
}

/** Formats a message for a terminal, with each part on its own line. */
export function formatBlock ({ summary, evidence = [], hint, runbook }: Message): string {
  const lines = [summary, ...evidence.map(fact => `  ${fact}`)]
  if (hint !== undefined) lines.push(`hint: ${formatHint(hint, '  ')}`)
  if (runbook !== undefined) lines.push(`see: ${runbook}`)
  return lines.join('\n')
}

/** Puts each command to copy on its own line. `indent` precedes the text that follows a command. */
export function formatHint (hint: string, indent: string): string {
  return hint.replace(COMMAND_TO_COPY, (_match, command: string) => `\n${indent}  ${command}\n${indent}`).trimEnd()
}
