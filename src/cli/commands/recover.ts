import type { Command } from 'commander'
import { path } from '../../config/parse.ts'
import { recoverService } from '../../member/join/phases/recover.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { ActionCommand } from '../command.ts'
import { dropPrivilegesForMemberDir } from '../member-dir.ts'
import { createProgressPrinter } from '../output/progress.ts'
import { chooseJoinPlatform } from '../platform.ts'

/** Creates the `recover` subcommand, which etcd.service runs after etcd has exited by itself. */
export function recoverCommand (): Command {
  return new ActionCommand('recover', { dropPrivileges: dropPrivilegesForMemberDir })
    .summary('find out why etcd exited, and prepare the next start')
    .description('For service managers that start etcd from the file that `lockkeeper join --etcd-env-file` writes. ' +
      'Run it after etcd has exited by itself. Records a removal that a verified peer confirms, and makes the next ' +
      'start use the last flags that worked if new ones failed.')
    .requiredOption('--data-dir <dir>', 'directory for the member\'s data and certificates', path)
    .requiredOption('--etcd-env-file <file>', 'the environment file that etcd was started from', path)
    .action(async ({ dataDir, etcdEnvFile }: { readonly dataDir: string, readonly etcdEnvFile: string }) => {
      const progress = await createProgressPrinter(process.stdout, false)
      const platform = chooseJoinPlatform(new MemberDir(dataDir), true)
      await recoverService(platform, etcdEnvFile, progress.onEvent).finally(progress.close)
    })
}
