/** Runs `lockkeeper restore --from-local-data` on a k0s controller. */
import type { Command } from 'commander'
import type { RestoreRequest } from '../cluster/restore/request.ts'
import { UsageError } from '../lib/errors.ts'
import { planK0sRestore } from '../platforms/k0s/restore.ts'
import type { K0sUnit } from '../server/k0s/unit.ts'
import { planK0sServer } from './commands/install.ts'
import { runInstaller } from './installer.ts'
import type { InstallerFlags } from './installer.ts'
import { isOptionSet } from './switches.ts'

const OPTIONS = ['from-local-data', 'assume-lost', 'dry-run', 'json', 'verbose', 'timeout', 'yes']

/** @throws UsageError if the command has an option that is only for standalone clusters */
export async function restoreController (
  command: Command, unit: K0sUnit, onSilence: RestoreRequest['onSilence']
): Promise<void> {
  const unusedOption = command.options.find(option => isOptionSet(command, option) && !OPTIONS.includes(option.name()))
  const unused = unusedOption?.long ?? (command.args.length > 0 ? 'etcd flags' : undefined)
  if (unused !== undefined) throw new UsageError(`cannot use ${unused} on a k0s controller`, { hint: 'Omit that' })
  const flags = command.opts<InstallerFlags>()
  // Survivors are compared by a dry run, which must work without a terminal.
  const request = { unit, planInstall: planK0sServer, onSilence: flags.dryRun === true ? 'prompt' : onSilence } as const
  await runInstaller(flags, async context => planK0sRestore(request, context))
}
