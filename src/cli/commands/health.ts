/** `lockkeeper health` */
import { Command } from 'commander'
import { configOption, dataDirOption } from '../../config/options.ts'
import { checkServerReady } from '../../server/health.ts'
import { CommandError } from '../errors.ts'

export function healthCommand (): Command {
  return new Command('health')
    .summary('ask whether joiners can use this host\'s server')
    .description('Asks the server on this host, as a load balancer does, whether it reaches an etcd with a quorum. ' +
      'Exits with 1 if not. It is for containers and scripts; `lockkeeper doctor` says what to do.')
    .addOption(configOption())
    .addOption(dataDirOption())
    .action(async ({ dataDir }: { readonly dataDir: string }) => {
      const trouble = await checkServerReady(dataDir)
      if (trouble !== undefined) throw new CommandError(trouble)
      process.stdout.write('ok\n')
    })
}
