/** Applies `--k0s`, which takes the values of other options from the local k0s controller. */
import type { Command } from 'commander'
import { pollUntil } from '../lib/poll.ts'
import { readK0sConfig } from '../server/k0s/config.ts'
import type { K0sConfig } from '../server/k0s/config.ts'
import { findMissingK0sFile, listK0sDefaults } from '../server/k0s/defaults.ts'
import type { OptionGroup } from '../server/k0s/defaults.ts'
import { setOptionIfUnset } from './config-file.ts'
import { isOptionSet } from './switches.ts'

const POLL_INTERVAL_MS = 1_000

/**
 * With `--k0s`, waits until k0s has created the files that the implied options refer to. It does so at its first start.
 * @throws UsageError if a file is unreadable, or if k0s will never create it
 */
export async function waitForK0sFiles (command: Command): Promise<void> {
  let reported: string | undefined
  await pollUntil(async () => {
    // Read it every time, because k0s's unit may not exist yet, and can name another data directory.
    const config = await readRequestedConfig(command)
    const missing = config && await findMissingK0sFile(config, selectDefaults(command, config))
    if (missing === undefined) return true
    if (missing !== reported) process.stderr.write(`waiting for k0s to start and create ${missing}\n`)
    reported = missing
    return false
  }, { intervalMs: POLL_INTERVAL_MS })
}

/**
 * Sets the options that `--k0s` implies, without overriding explicit values. Their files need not exist yet.
 * @throws UsageError if k0s's configuration is unreadable
 */
export async function applyK0sDefaults (command: Command): Promise<void> {
  const config = await readRequestedConfig(command)
  command.setOptionValue('k0s', config?.dataDir)
  if (config === undefined) return
  for (const [name, value] of Object.entries(selectDefaults(command, config))) {
    setOptionIfUnset(command, name, value)
  }
}

/** Returns undefined without `--k0s`. */
async function readRequestedConfig (command: Command): Promise<K0sConfig | undefined> {
  const flagValue = command.getOptionValue('k0s') as string | true | undefined
  // The option's parser represents `false` as an empty string.
  if (flagValue === undefined || flagValue === '') return undefined
  return readK0sConfig(flagValue === true ? undefined : flagValue)
}

/** Merges the groups of defaults in which the operator has set no option. */
function selectDefaults (command: Command, config: K0sConfig): OptionGroup {
  const isOverridden = (group: OptionGroup): boolean =>
    command.options.some(option => option.name() in group && isOptionSet(command, option))
  const groups = listK0sDefaults(config).filter(group => !isOverridden(group))
  return Object.fromEntries(groups.flatMap(group => Object.entries(group)))
}
