/** `lockkeeper pause` and `lockkeeper resume` */
import { hostname, userInfo } from 'node:os'
import { Command } from 'commander'
import { setPause } from '../../admission/state/pause.ts'
import type { Pause } from '../../admission/rules/types.ts'
import { configOption, clusterOptions } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import { droppedUser } from '../../lib/privileges.ts'
import { withClusterAccess } from '../cluster.ts'
import { CommandError } from '../errors.ts'
import { confirm } from '../confirm.ts'

export function pauseCommands (): Command[] {
  const pause = new Command('pause').summary('let nobody new in, until `resume`')
    .description('Lets nobody new in, on any server, until `lockkeeper resume`. ' +
      'Use it for an upgrade or a backup. A join that has begun is finished; other joiners wait.')
    .option('--reason <text>', 'shown to joiners that ask', 'no reason given')
    .option('-y, --yes', 'do not ask for confirmation')
    .action(async (flags: ClusterFlags & { readonly reason: string, readonly yes?: true }) => {
      await confirm('Let no new controller in until `lockkeeper resume`?', flags.yes === true)
      const who = `${droppedUser() === undefined ? userInfo().username : 'root'}@${hostname()}`
      await write(flags, { user: who, reason: flags.reason, since: new Date().toISOString() })
      process.stdout.write('paused: nobody new is let in until `lockkeeper resume`\n')
    })
  const resume = new Command('resume').summary('let controllers in again')
    .action(async (flags: ClusterFlags) => {
      await write(flags, undefined)
      process.stdout.write('controllers are let in again\n')
    })
  for (const command of [pause, resume]) {
    for (const option of [configOption(), ...clusterOptions()]) command.addOption(option)
  }
  return [pause, resume]
}

async function write (flags: ClusterFlags, pause: Pause | undefined): Promise<void> {
  const written = await withClusterAccess(flags, async ({ deps: { store } }) => setPause(store, pause))
  if (!written.ok) throw new CommandError(`etcd did not save the change: ${written.failure.message}`)
}
