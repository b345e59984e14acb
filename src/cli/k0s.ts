import type { Command } from 'commander'
import { readK0sConfig } from '../k0s/config.ts'
import { checkK0sFiles, listK0sDefaults } from '../k0s/defaults.ts'
import { isOptionSet, setOptionIfUnset } from './config-file.ts'

/**
 * Sets the options that `--k0s` implies, without overriding explicit values.
 * @throws UsageError if a required k0s file is missing or unreadable
 */
export async function applyK0sDefaults (command: Command): Promise<void> {
  const flagValue = command.getOptionValue('k0s') as string | true | undefined
  if (flagValue === undefined) return
  // The option's parser represents `false` as an empty string.
  if (flagValue === '') {
    command.setOptionValue('k0s', undefined)
    return
  }
  const config = await readK0sConfig(flagValue === true ? undefined : flagValue)
  command.setOptionValue('k0s', config.dataDir)
  for (const group of listK0sDefaults(config)) {
    if (command.options.some(option => option.name() in group && isOptionSet(command, option))) continue
    for (const [name, value] of Object.entries(group)) {
      setOptionIfUnset(command, name, value, 'k0s')
      await checkK0sFiles(config, name, value)
    }
  }
}
