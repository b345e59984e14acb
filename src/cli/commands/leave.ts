import type { Command } from 'commander'
import { eraseKeysAfterLeaving } from '../../cluster/erasure/erase-keys.ts'
import { memberOptions, removalTimeoutOption } from '../../config/options.ts'
import type { JoinFlags } from '../../config/options.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { dropPrivilegesFor } from '../../lib/privileges.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { describeRemovedUrls } from '../../member/certificates/endpoints.ts'
import { leaveCluster, leaveError } from '../../member/leave/leave.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { SERVICES } from '../../platforms/systemd/units.ts'
import { ActionCommand } from '../command.ts'
import { selectMemberDir } from '../member-dir.ts'
import { withOptions } from '../options.ts'
import { printWait, printWarning } from '../output/warnings.ts'
import { choosePlatform } from '../platform.ts'

type LeaveFlags = Pick<JoinFlags, 'name' | 'dataDir' | 'timeout'>

/** Creates the `leave` command. */
export function leaveCommand (): Command {
  const command = new ActionCommand('leave', { dropPrivileges: 'in-action' })
    .summary('remove this host\'s member from its cluster')
    .description('Permanently removes this host\'s member from its cluster, provided that the remaining voters keep ' +
      'quorum. etcd then stops, and its data stays on disk. In a standalone cluster, its keys are erased, also ' +
      'from its scheduled backups, unless they may be the last copy of the CA keys. ' +
      'To rejoin, run `lockkeeper join --move-aside ID --token-file -`. ' +
      'If the member was installed as a service, use `lockkeeper uninstall member`, which also removes the service.')
  return withOptions(command, [...memberOptions(), removalTimeoutOption()]).action(leave)
}

/**
 * Removes this host's member from its cluster.
 * @throws LockkeeperError if the member cannot be found or removed
 * @throws MemberUsageError if this host has several members and none is selected
 */
async function leave (flags: LeaveFlags): Promise<void> {
  const memberDir = await selectMemberDir(flags, { keepsRoot: true })
  const platform = choosePlatform(memberDir)
  if (platform.services === undefined) dropPrivilegesFor(memberDir.stateFile)
  const options = { timeoutMs: flags.timeout, onWait: printWait, onUnsynced: printWarning }
  const result = await asMemberOwner(memberDir, async () => leaveCluster(platform, options))
  switch (result.kind) {
    case 'left': {
      const outcome = result.alreadyLeft ? 'already left the cluster' : 'left the cluster'
      process.stdout.write(`${sanitize(`${result.member.node} ${outcome}; its data remains in ${memberDir.path}`)}\n`)
      process.stdout.write(`${sanitize(describeRemovedUrls(result.clientUrls))}\n`)
      const retired = await platform.services?.retire()
      if (retired !== undefined) process.stdout.write(`${sanitize(retired)}\n`)
      // An orchestrator lets its member rejoin, and has its own copy of the CA keys.
      if (platform.orchestrator !== undefined) return
      for (const line of await eraseKeysAfterLeaving(memberDir, [SERVICES.server.dataDir])) {
        process.stdout.write(`${sanitize(line)}\n`)
      }
      return
    }
    case 'not-found':
      throw new LockkeeperError(`cannot leave: no member was started from ${memberDir.path}`, {
        code: 'MemberNotFound',
        hint: 'Select a member with --name or --data-dir. If another tool runs it, use `lockkeeper member remove`'
      })
    case 'refuse':
    case 'wait':
      throw leaveError(result)
  }
}
