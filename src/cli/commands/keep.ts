import type { Command } from 'commander'
import { UsageError } from '../../lib/errors.ts'
import { keepMember } from '../../platforms/kubernetes/imports.ts'
import { podMemberDir } from '../../platforms/kubernetes/volume.ts'
import { ActionCommand } from '../command.ts'
import { currentPod } from '../current-pod.ts'

/** Creates the `member keep` subcommand. */
export function keepCommand (): Command {
  return new ActionCommand('keep', { dropPrivileges: 'never' })
    .summary('in a pod, keep the member although the data that was imported has changed')
    .description('Lets a pod that waits with ImportOutdated start its member again. The data of the other chart is ' +
      'neither imported nor deleted. Run it in every pod that waits.')
    .action(async () => {
      if (currentPod === undefined) throw new UsageError('cannot keep a member here: only a pod imports data')
      const wasOutdated = await keepMember(podMemberDir())
      const outcome = wasOutdated ? 'keeps its member, and no longer waits for an import' : 'has no outdated import'
      process.stdout.write(`${currentPod.name} ${outcome}.\n`)
    })
}
