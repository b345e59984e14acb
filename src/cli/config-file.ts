/** The --config file: a YAML mapping of options, for all commands. Flags and variables win over it. */
import { readFileSync } from 'node:fs'
import { InvalidArgumentError } from 'commander'
import type { Command, Option } from 'commander'
import { UsageError } from '../lib/errors.ts'

/** Sets the options of `command` that are in the file and not set yet. */
export async function applyConfigFile (program: Command, command: Command): Promise<void> {
  const path = command.getOptionValue('config') as string | undefined
  if (path === undefined) return
  // One file serves all commands, so it may hold options that this one lacks.
  const known = new Set(optionsBelow(program))
  for (const [key, value] of Object.entries(await read(path))) {
    if (!known.has(key)) throw new UsageError(`--config: ${path}: there is no option ${JSON.stringify(key)}`)
    try {
      setOptionIfUnset(command, key, value, 'config')
    } catch (error) {
      if (error instanceof InvalidArgumentError) throw new UsageError(`--config: ${path}: ${key}: ${error.message}`)
      throw error
    }
  }
}

/** Whether an option has more than its default. */
export function isOptionSet (command: Command, option: Option): boolean {
  const source = command.getOptionValueSource(option.attributeName())
  return source !== undefined && source !== 'default'
}

/**
 * Sets an option, unless it is set already or the command has none of that name.
 * @param source where the value comes from
 * @throws InvalidArgumentError
 */
export function setOptionIfUnset (command: Command, name: string, value: unknown, source: string): void {
  const option = command.options.find(candidate => candidate.name() === name)
  if (option === undefined || isOptionSet(command, option)) return
  const parseText = option.parseArg as ((text: string) => unknown) | undefined
  // Parsers take the text of a flag, where a list has commas.
  const parsed = parseText === undefined ? value : parseText([value].flat().join(','))
  command.setOptionValueWithSource(option.attributeName(), parsed, source)
}

async function read (path: string): Promise<object> {
  const { parse } = await import('yaml')
  let content: unknown
  try {
    content = parse(readFileSync(path, 'utf8'))
  } catch (error) {
    const why = error instanceof Error ? error.message.split('\n')[0] ?? '' : String(error)
    throw new UsageError(`--config: ${path}: ${why}`)
  }
  if (content === null || content === undefined) return {}
  if (typeof content !== 'object' || Array.isArray(content)) {
    throw new UsageError(`--config: ${path}: a mapping of options is expected, such as "hold: 5s"`)
  }
  return content
}

function optionsBelow (command: Command): string[] {
  return [...command.options.map(option => option.name()), ...command.commands.flatMap(optionsBelow)]
}
