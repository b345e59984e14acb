import type { Command } from 'commander'
import { path } from '../../config/parse.ts'
import { handOverLeadership } from '../../member/etcd/handover.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { ActionCommand } from '../command.ts'
import { dropPrivilegesForMemberDir } from '../member-dir.ts'
import { createProgressPrinter } from '../output/progress.ts'

/** Creates the `handover` subcommand, which etcd.service runs before it stops etcd. */
export function handoverCommand (): Command {
  return new ActionCommand('handover', { dropPrivileges: dropPrivilegesForMemberDir })
    .summary('transfer leadership away from the local member, before it is stopped')
    .description('For service managers that start etcd from the file that `lockkeeper join --etcd-env-file` writes. ' +
      'Run it before stopping etcd. If the member is the leader, transfers leadership to a voter that is caught up. ' +
      'Gives up after a few seconds. A failure is only a warning, because it must not prevent the stop.')
    .requiredOption('--data-dir <dir>', 'directory for the member\'s data and certificates', path)
    .action(async ({ dataDir }: { readonly dataDir: string }) => {
      const progress = await createProgressPrinter(process.stdout, false)
      await handOverLeadership(new MemberDir(dataDir), progress.onEvent).finally(progress.close)
    })
}
