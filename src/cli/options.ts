/** Options that many commands share. */
import { Option } from 'commander'
import type { Command } from 'commander'
import { configOption } from '../config/options.ts'

export interface JsonFlag {
  readonly json?: true
}

/** Returns the option for {@link JsonFlag}. */
export function jsonOption (): Option {
  return new Option('--json', 'print output as JSON')
}

/** Adds --config and `options` to a command, and returns the command. */
export function withOptions (command: Command, options: readonly Option[]): Command {
  for (const option of [configOption(), ...options]) command.addOption(option)
  return command
}
