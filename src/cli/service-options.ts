/** Passes options from the installer's command line to a service, and predicts how the service will parse them. */
import { Command, CommanderError } from 'commander'
import type { Option } from 'commander'
import { configOption, joinOptions, serveOptions } from '../config/options.ts'
import type { ServeFlags } from '../config/options.ts'
import type { ServiceRole } from '../install/units.ts'
import { UsageError } from '../lib/errors.ts'
import { applyConfigFile, setOptionIfUnset } from './config-file.ts'

/** Options that the unit files already set, that the installer redefines, or that make no sense for a service. */
const EXCLUDED_OPTIONS = ['data-dir', 'log-format', 'timeout', 'etcd-env-file', 'check', 'json', 'init', 'member-dir']

/**
 * Adds the options that apply to a service, and records their values as the command line is parsed.
 * @returns a function that returns the recorded options as arguments for the unit file. It throws UsageError if an
 *   option is set in the environment, which the service would not inherit.
 */
export function addServiceOptions (command: Command, options: readonly Option[]): () => string[] {
  const args: string[] = []
  for (const option of options) {
    if (EXCLUDED_OPTIONS.includes(option.name())) continue
    command.addOption(option)
    const parse = option.parseArg as ((text: string) => unknown) | undefined
    command.on(`option:${option.name()}`, (text: string | null) => {
      // Parsing makes paths absolute, which matters because the service has a different working directory.
      const parsed = text === null ? undefined : parse?.(text)
      const value = typeof parsed === 'string' ? parsed : text
      args.push(value === null ? `--${option.name()}` : `--${option.name()}=${value}`)
    })
  }
  return () => {
    const variable = options.find(({ envVar = '' }) => process.env[envVar] !== undefined)?.envVar
    if (variable === undefined) return args
    throw new UsageError(`${variable} is set, but the service will not inherit it. Unset it and use the flag instead`)
  }
}

/**
 * Parses a service's options from its arguments, its environment and its config file.
 * @returns a command that holds the option values. Its `args` are the etcd flags.
 * @throws UsageError if an option is invalid
 */
export async function parseServiceOptions (role: ServiceRole, args: readonly string[]): Promise<Command> {
  const { readServiceEnvironment } = await import('../install/preflight/unit.ts')
  const environment = await readServiceEnvironment(role)
  const commands = { server: createParser('serve', serveOptions()), member: createParser('join', joinOptions()) }
  const command = commands[role]
  try {
    command.parse(args, { from: 'user' })
    for (const option of command.options) {
      const value = environment[option.envVar ?? ''] ?? ''
      if (value !== '') setOptionIfUnset(command, option.name(), value, 'env')
    }
  } catch (cause) {
    if (!(cause instanceof CommanderError)) throw cause
    throw new UsageError(`invalid option in the installed unit or its environment: ${cause.message}`, { cause })
  }
  await applyConfigFile(new Command().addCommand(commands.server).addCommand(commands.member), command)
  return command
}

/** Reports whether the installed server, if there is one, serves an etcd other than the local member. */
export async function hasAttachedServer (): Promise<boolean> {
  const { readInstalledSettings } = await import('../install/units.ts')
  const installed = await readInstalledSettings('server')
  if (installed === undefined) return false
  const { k0s, etcdEndpoints } = (await parseServiceOptions('server', installed.args)).opts<Partial<ServeFlags>>()
  return Boolean(k0s) || etcdEndpoints !== undefined
}

function createParser (name: string, options: readonly Option[]): Command {
  const command = new Command(name).allowExcessArguments().exitOverride().configureOutput({ writeErr: () => undefined })
  for (const option of [configOption(), ...options]) command.addOption(option)
  return command
}

/**
 * Returns a service's options after a reinstall. New options replace all current ones, except that the commands that
 * error messages suggest (only `--k0s`, or only `--move-aside`) change just that option.
 */
export function mergeArgs (current: readonly string[], given: readonly string[]): readonly string[] {
  const [first, ...rest] = given
  if (first === undefined) return current
  const [name] = first.split('=')
  const index = current.findIndex(arg => arg.split('=')[0] === name)
  const isRepair = rest.length === 0 && (name === '--move-aside' || (first === '--k0s' && index !== -1))
  if (!isRepair) return given
  return index === -1 ? [first, ...current] : current.with(index, first)
}
