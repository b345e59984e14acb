/** Passes options from the installer's command line to a service, and predicts how the service will parse them. */
import { Command } from 'commander'
import type { Option } from 'commander'
import type { ConfigValues } from '../config/file.ts'
import { joinOptions, serveOptions } from '../config/options.ts'
import type { ServeFlags } from '../config/options.ts'
import { UsageError } from '../lib/errors.ts'
import { readServiceConfig } from '../platforms/systemd/service-config.ts'
import type { ServiceConfig } from '../platforms/systemd/service-config.ts'
import { configPath } from '../platforms/systemd/units.ts'
import type { ServiceRole } from '../platforms/systemd/units.ts'
import { applyConfig } from './config-file.ts'

/** Options that the unit files already set, that the installer redefines, or that make no sense for a service. */
const EXCLUDED_OPTIONS = [
  'data-dir', 'log-format', 'timeout', 'etcd-env-file', 'check', 'json', 'member-dir', 'etcd-binary', 'move-aside'
]

/**
 * Adds the options that apply to a service, and records their values as the command line is parsed.
 * @returns a function that returns the recorded options for the config file. It throws UsageError if an option is set
 *   in the environment, which the service would not inherit.
 */
export function addServiceOptions (command: Command, options: readonly Option[]): () => ConfigValues {
  const values: Record<string, string | true> = {}
  for (const option of options) {
    const name = option.name()
    if (EXCLUDED_OPTIONS.includes(name)) continue
    command.addOption(option)
    const parse = option.parseArg as ((text: string) => unknown) | undefined
    command.on(`option:${name}`, (text: string | null) => {
      const parsed = text === null ? undefined : parse?.(text)
      // Parsing makes paths absolute, which matters because the service has a different working directory.
      if (typeof parsed === 'string' && parsed !== '') values[name] = parsed
      else if (Array.isArray(parsed) && name in values) values[name] = [values[name], text].join(',')
      else values[name] = text ?? true
    })
  }
  return () => {
    const variable = options.filter(option => option.name() !== 'etcd-binary')
      .find(({ envVar }) => envVar !== undefined && process.env[envVar] !== undefined)?.envVar
    if (variable === undefined) return values
    throw new UsageError(`${variable} is set, but the service will not inherit it`,
      { hint: 'Unset it and use the flag instead' })
  }
}

/**
 * Parses a service's options from its config file.
 * @returns a command that holds the option values
 * @throws UsageError if an option is invalid
 */
export async function parseServiceOptions (role: ServiceRole, config: ServiceConfig): Promise<Command> {
  const command = new Command()
  for (const option of role === 'server' ? serveOptions() : joinOptions()) command.addOption(option)
  applyConfig(command, config, configPath(role))
  return command
}

/** Returns the options in the server's config file, without those that --k0s implies. */
export async function readServerFlags (): Promise<ServeFlags> {
  return (await parseServiceOptions('server', await readServiceConfig('server'))).opts<ServeFlags>()
}

/** Reports whether the installed server, if there is one, serves an etcd other than the local member. */
export async function hasAttachedServer (): Promise<boolean> {
  const { k0s, etcdEndpoints } = await readServerFlags()
  return Boolean(k0s) || etcdEndpoints !== undefined
}
