import type { Command } from 'commander'
import type { Pause } from '../../admission/rules/types.ts'
import { createPause, DEFAULT_REASON, setPause } from '../../admission/state/pause.ts'
import { clusterOptions } from '../../config/options.ts'
import { note } from '../../config/parse.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { withClusterAccess, withLongTimeouts } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { confirm } from '../confirm.ts'
import { withOptions } from '../options.ts'
import type { TargetedFlags } from '../target.ts'

/** Creates the `lockkeeper pause` command. */
export function pauseCommand (): Command {
  const command = new ActionCommand('pause', { dropPrivileges: 'for-target' })
    .summary('pause admission of new members')
    .description('Pauses admission on all servers until you run `lockkeeper resume`, for example during an ' +
      'upgrade or a backup. A join that is already in progress completes; all other joiners wait. ' +
      'Dead-member cleanup is suspended too.')
    .option('--reason <text>', 'reason to show to waiting joiners', note, DEFAULT_REASON)
    .option('-y, --yes', 'skip the confirmation prompt')
    .action(async (flags: TargetedFlags & { readonly reason: string, readonly yes?: true }) => {
      await confirm('Pause admission of new members?', flags.yes === true)
      await savePause(flags, createPause(describeInvoker(), flags.reason))
      process.stdout.write('admission paused; run `lockkeeper resume` to admit members again\n')
    })
  return withOptions(command, clusterOptions())
}

/** Creates the `lockkeeper resume` command. */
export function resumeCommand (): Command {
  const command = new ActionCommand('resume', { dropPrivileges: 'for-target' })
    .summary('resume admission of new members')
    .action(async (flags: TargetedFlags) => {
      await savePause(flags, undefined)
      process.stdout.write('admission resumed\n')
    })
  return withOptions(command, clusterOptions())
}

async function savePause ({ target }: TargetedFlags, pause: Pause | undefined): Promise<void> {
  const blocker = await withClusterAccess(target, async ({ deps }) => setPause(withLongTimeouts(deps.store), pause))
  if (blocker !== undefined) throw new LockkeeperError(`cannot update the pause state: ${blocker.detail}`)
}
