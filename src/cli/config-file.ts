/** Applies the --config file. Flags and environment variables take precedence. */
import { InvalidArgumentError } from 'commander'
import type { Command, Option } from 'commander'
import type { Document } from 'yaml'
import { ETCD_FLAGS_KEY, readConfigFile } from '../config/file.ts'
import type { ConfigValues } from '../config/file.ts'
import { UsageError } from '../lib/errors.ts'

/**
 * Fills in the unset options of `command` from its --config file, if any.
 * @throws UsageError if the file is unreadable, or contains an unknown option or an invalid value
 */
export async function applyConfigFile (program: Command, command: Command): Promise<void> {
  const path = command.getOptionValue('config') as string | undefined
  if (path !== undefined) applyConfig(program, command, await readConfigFile(path), path)
}

/** Like {@link applyConfigFile}, for a file that has been read. Its etcd flags become the option `etcdFlags`. */
export function applyConfig (program: Command, command: Command, config: Document, path: string): void {
  const { [ETCD_FLAGS_KEY]: etcdFlags, ...options } = config.toJS() as ConfigValues
  if (etcdFlags) {
    command.setOptionValue('etcdFlags', Object.entries(etcdFlags).map(([name, value]) => `--${name}=${value ?? ''}`))
  }
  // All commands share one file, so it may contain options that do not apply to the current command.
  const knownNames = new Set(collectOptionNames(program))
  for (const [name, value] of Object.entries(options)) {
    if (!knownNames.has(name)) throw new UsageError(`unknown option ${JSON.stringify(name)} in config file ${path}`)
    try {
      setOptionIfUnset(command, name, value, 'config')
    } catch (cause) {
      if (!(cause instanceof InvalidArgumentError)) throw cause
      throw new UsageError(`invalid value for "${name}" in config file ${path}: ${cause.message}`, { cause })
    }
  }
}

/** Reports whether an option was set explicitly rather than left at its default. */
export function isOptionSet (command: Command, option: Option): boolean {
  const source = command.getOptionValueSource(option.attributeName())
  return source !== undefined && source !== 'default'
}

/**
 * Parses and sets an option. Does nothing if the option is already set, or if the command has no such option.
 * @param source the origin of the value, such as `config`
 * @throws InvalidArgumentError if the value is invalid
 */
export function setOptionIfUnset (command: Command, name: string, value: unknown, source: string): void {
  const option = command.options.find(candidate => candidate.name() === name)
  if (option === undefined || isOptionSet(command, option)) return
  const parse = option.parseArg as ((text: string) => unknown) | undefined
  // Parsers expect command-line syntax, in which lists are comma-separated.
  const parsed = parse === undefined ? value : parse([value].flat().join(','))
  command.setOptionValueWithSource(option.attributeName(), parsed, source)
}

function collectOptionNames (command: Command): string[] {
  return [...command.options.map(option => option.name()), ...command.commands.flatMap(collectOptionNames)]
}
