import { Command } from 'commander'
import { configOption, dataDirOption } from '../../config/options.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { checkServerReady } from '../../server/health.ts'

/** Creates the `lockkeeper health` command. */
export function healthCommand (): Command {
  return new Command('health')
    .summary('check whether the local server is ready')
    .description('Queries the readiness endpoint of the local server. Exits with status 1 unless the server ' +
      'can reach etcd and etcd has quorum. Intended for container health checks and scripts; ' +
      'use `lockkeeper doctor` to diagnose a failure.')
    .addOption(configOption())
    .addOption(dataDirOption())
    .action(async ({ dataDir }: { readonly dataDir: string }) => {
      const readiness = await checkServerReady(dataDir)
      if (!readiness.ok) throw new LockkeeperError(readiness.message)
      process.stdout.write('ok\n')
    })
}
