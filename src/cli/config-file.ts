/** Applies the --config file. Flags and environment variables take precedence. */
import { existsSync } from 'node:fs'
import { InvalidArgumentError } from 'commander'
import type { Command, Option } from 'commander'
import type { Document, Scalar } from 'yaml'
import { ETCD_FLAGS_KEY, readConfigFile } from '../config/file.ts'
import type { ConfigValues } from '../config/file.ts'
import { joinOptions, serveOptions } from '../config/options.ts'
import { rejectValue } from '../config/parse.ts'
import { UsageError } from '../lib/errors.ts'
import { flattenCommands } from './run.ts'
import { isOptionSet, isSwitch, setSwitch } from './switches.ts'

/**
 * Fills in the unset options of `command` from its --config file, if any, and returns the file's content.
 * @param loadProgram returns the program with all its commands
 * @throws UsageError if the file is unreadable, or contains an unknown option or an invalid value
 */
export async function applyConfigFile (
  command: Command, loadProgram: () => Promise<Command>
): Promise<Document | undefined> {
  const path = command.getOptionValue('config') as string | undefined
  if (path === undefined) return undefined
  const config = await readConfigFile(path)
  // All commands share one file, so it may contain options that do not apply to the current command.
  // Loading all commands is slow, so first try the options of `serve` and `join`, which cover a service's file.
  const knownOptions = [...command.options, ...serveOptions(), ...joinOptions()]
  if (findUnknownOption(config, knownOptions) !== undefined) {
    knownOptions.push(...flattenCommands(await loadProgram()).flatMap(({ options }) => options))
  }
  applyConfig(command, config, path, knownOptions)
  return config
}

/** Like {@link applyConfigFile}, for a file that has been read. Its etcd flags become the option `etcdFlags`. */
export function applyConfig (command: Command, config: Document, path: string, knownOptions = command.options): void {
  const unknown = findUnknownOption(config, knownOptions)
  if (unknown !== undefined) throw new UsageError(`unknown option ${JSON.stringify(unknown)} in config file ${path}`)
  const etcdFlags = (config.toJS() as ConfigValues)[ETCD_FLAGS_KEY]
  if (etcdFlags) {
    command.setOptionValue('etcdFlags', Object.entries(etcdFlags).map(([name, value]) => `--${name}=${value ?? ''}`))
  }
  applyOptions(command, command.options, config, path)
}

/**
 * Sets the unset switches of `command` from a file whose other options are meant for another command.
 * @throws UsageError if a value is invalid
 */
export function applyConfigSwitches (command: Command, config: Document, path: string): void {
  applyOptions(command, command.options.filter(isSwitch), config, path)
}

/**
 * Sets --dry-run of a command that takes no config file, such as `install`, from the file that all other commands use.
 * @throws UsageError if the file is unreadable, or the value is invalid
 */
export async function applySharedDryRun (command: Command, env: NodeJS.ProcessEnv): Promise<void> {
  const path = env['LOCKKEEPER_CONFIG']
  const dryRun = command.options.find(option => option.name() === 'dry-run')
  const hasOwnFile = command.options.some(option => option.name() === 'config')
  // The variable may name the file that the installer is about to write.
  if (dryRun === undefined || hasOwnFile || path === undefined || !existsSync(path)) return
  applyOptions(command, [dryRun], await readConfigFile(path), path)
}

/**
 * Parses and sets an option. Does nothing if the option is already set, or if the command has no such option.
 * @throws InvalidArgumentError if the value is invalid
 */
export function setOptionIfUnset (command: Command, name: string, value: unknown): void {
  const option = command.options.find(candidate => candidate.name() === name)
  if (option === undefined || isOptionSet(command, option)) return
  const items: unknown[] = [value].flat()
  if (items.some(item => item instanceof Object)) rejectValue('Expected a value or a list of values.')
  // Parsers expect command-line syntax, in which lists are comma-separated.
  const text = items.join(',')
  if (isSwitch(option)) {
    setSwitch(command, option, text, 'config')
    return
  }
  const parse = option.parseArg as ((text: string) => unknown) | undefined
  command.setOptionValueWithSource(option.attributeName(), parse === undefined ? text : parse(text), 'config')
}

function applyOptions (command: Command, options: readonly Option[], config: Document, path: string): void {
  const values = config.toJS() as ConfigValues
  for (const name of options.map(option => option.name()).filter(name => name in values)) {
    // A name such as 007, or a member ID such as 12e4, only looks like a number.
    const { source } = config.get(name, true) as Scalar
    const value = typeof values[name] === 'number' && Number(source) === values[name] ? source : values[name]
    try {
      setOptionIfUnset(command, name, value)
    } catch (cause) {
      if (!(cause instanceof InvalidArgumentError)) throw cause
      throw new UsageError(`invalid value for "${name}" in config file ${path}: ${cause.message}`, { cause })
    }
  }
}

function findUnknownOption (config: Document, knownOptions: readonly Option[]): string | undefined {
  const knownNames = [ETCD_FLAGS_KEY, ...knownOptions.map(option => option.name())]
  return Object.keys(config.toJS() as ConfigValues).find(name => !knownNames.includes(name))
}
