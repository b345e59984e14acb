/** Applies the --config file. Flags and environment variables take precedence. */
import { InvalidArgumentError } from 'commander'
import type { Command, Option } from 'commander'
import type { Document } from 'yaml'
import { ETCD_FLAGS_KEY, readConfigFile } from '../config/file.ts'
import type { ConfigValues } from '../config/file.ts'
import { joinOptions, serveOptions } from '../config/options.ts'
import { UsageError } from '../lib/errors.ts'
import { flattenCommands } from './run.ts'

/**
 * Fills in the unset options of `command` from its --config file, if any.
 * @param loadProgram returns the program with all its commands
 * @throws UsageError if the file is unreadable, or contains an unknown option or an invalid value
 */
export async function applyConfigFile (command: Command, loadProgram: () => Promise<Command>): Promise<void> {
  const path = command.getOptionValue('config') as string | undefined
  if (path === undefined) return
  const config = await readConfigFile(path)
  // All commands share one file, so it may contain options that do not apply to the current command.
  // Loading all commands is slow, so first try the options of `serve` and `join`, which cover a service's file.
  const knownOptions = [...command.options, ...serveOptions(), ...joinOptions()]
  if (findUnknownOption(config, knownOptions) !== undefined) {
    knownOptions.push(...flattenCommands(await loadProgram()).flatMap(({ options }) => options))
  }
  applyConfig(command, config, path, knownOptions)
}

/** Like {@link applyConfigFile}, for a file that has been read. Its etcd flags become the option `etcdFlags`. */
export function applyConfig (command: Command, config: Document, path: string, knownOptions = command.options): void {
  const unknown = findUnknownOption(config, knownOptions)
  if (unknown !== undefined) throw new UsageError(`unknown option ${JSON.stringify(unknown)} in config file ${path}`)
  const { [ETCD_FLAGS_KEY]: etcdFlags, ...options } = config.toJS() as ConfigValues
  if (etcdFlags) {
    command.setOptionValue('etcdFlags', Object.entries(etcdFlags).map(([name, value]) => `--${name}=${value ?? ''}`))
  }
  for (const [name, value] of Object.entries(options)) {
    try {
      setOptionIfUnset(command, name, value)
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
 * @throws InvalidArgumentError if the value is invalid
 */
export function setOptionIfUnset (command: Command, name: string, value: unknown): void {
  const option = command.options.find(candidate => candidate.name() === name)
  if (option === undefined || isOptionSet(command, option)) return
  const parse = option.parseArg as ((text: string) => unknown) | undefined
  // Parsers expect command-line syntax, in which lists are comma-separated.
  const parsed = parse === undefined ? value : parse([value].flat().join(','))
  command.setOptionValueWithSource(option.attributeName(), parsed, 'config')
}

function findUnknownOption (config: Document, knownOptions: readonly Option[]): string | undefined {
  const knownNames = [ETCD_FLAGS_KEY, ...knownOptions.map(option => option.name())]
  return Object.keys(config.toJS() as ConfigValues).find(name => !knownNames.includes(name))
}
