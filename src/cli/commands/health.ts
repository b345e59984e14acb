import type { Command } from 'commander'
import { dataDirOption } from '../../config/options.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { checkServerReady } from '../../server/health.ts'
import { ActionCommand } from '../command.ts'
import { withOptions } from '../options.ts'
import { dropPrivilegesForServer } from '../server-owner.ts'

/** Creates the `lockkeeper health` command. */
export function healthCommand (): Command {
  const command = new ActionCommand('health', { dropPrivileges: dropPrivilegesForServer })
    .summary('check whether the local server is ready')
    .description('Queries the readiness endpoint of the local server. Exits with status 1 unless the server ' +
      'can reach etcd and etcd has quorum. Intended for container health checks and scripts; ' +
      'use `lockkeeper doctor` to diagnose a failure.')
  return withOptions(command, [dataDirOption()]).action(async ({ dataDir }: { readonly dataDir: string }) => {
    const readiness = await checkServerReady(dataDir)
    if (!readiness.ok) throw new LockkeeperError(readiness.message)
    process.stdout.write('ok\n')
  })
}
