import type { Command } from 'commander'
import { ActionCommand } from '../command.ts'
import { environment } from '../environment.ts'

/** Creates the `member keep` subcommand. */
export function keepCommand (): Command {
  return new ActionCommand('keep', { dropPrivileges: 'never' })
    .summary('in a pod, keep the member although the data that was imported has changed')
    .description('Lets a pod that waits with ImportOutdated start its member again. The data of the other chart is ' +
      'neither imported nor deleted. Run it in every pod that waits.')
    .action(async () => {
      process.stdout.write(`${await environment.keepMember()}\n`)
    })
}
