/** The `lockkeeper leave` command. */
import { readdir } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { Command } from 'commander'
import { configOption, leaveOptions, membersDir } from '../../config/options.ts'
import type { JoinFlags } from '../../config/options.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { MemberUsageError } from '../../member/errors.ts'
import type { JoinErrorCode } from '../../member/errors.ts'
import { CommandError, EXIT } from '../errors.ts'

type LeaveFlags = Pick<JoinFlags, 'name' | 'dataDir' | 'timeout'>

/** Creates the `leave` command. */
export function leaveCommand (): Command {
  const command = new Command('leave')
    .summary('remove this host\'s member from its cluster')
    .description('Permanently removes this host\'s member from its cluster, provided that the remaining voters keep ' +
      'quorum. etcd then stops, and its data stays on disk. To rejoin, run `lockkeeper join --move-aside ID TOKEN`.')
  for (const option of [configOption(), ...leaveOptions()]) command.addOption(option)
  return command.action(async (flags: LeaveFlags) => {
    const { dropPrivilegesForMember } = await import('../privileges.ts')
    // The default directory depends on the user, so resolve it before dropping privileges.
    const parentDir = membersDir(process.env)
    dropPrivilegesForMember(flags, parentDir)
    await leave(flags, parentDir)
  })
}

/**
 * Removes this host's member from its cluster. The caller must already run as the owner of the member directory.
 * @param parentDir the directory to search for the member if `dataDir` is not set
 * @throws CommandError if the member cannot be found or removed
 * @throws MemberUsageError if this host has several members and none is selected
 */
async function leave (flags: LeaveFlags, parentDir: string): Promise<void> {
  const { leaveCluster } = await import('../../member/leave.ts')
  const dataDir = flags.dataDir ?? join(parentDir, flags.name ?? await findDefaultMember(parentDir))
  const result = await leaveCluster(dataDir, flags.timeout)
  switch (result.kind) {
    case 'left': {
      const outcome = result.alreadyLeft ? 'already left the cluster' : 'left the cluster'
      process.stdout.write(`${sanitize(`${result.member.node} ${outcome}; its data remains in ${dataDir}`)}\n`)
      return
    }
    case 'not-found':
      throw new CommandError(`cannot leave: no member was started from ${dataDir}. ` +
        'Select a member with --name or --data-dir', EXIT.failed, { code: 'MemberNotFound' satisfies JoinErrorCode })
    case 'refuse':
      throw new CommandError(result.detail, EXIT.refused, { code: result.reason })
    case 'wait': {
      const hint = result.reason === 'EtcdUnreachable'
        ? '. Only a running voter can leave. Start the member with `lockkeeper join` and wait until it is a voter'
        : ''
      throw new CommandError(result.detail + hint, EXIT.failed, { code: result.reason })
    }
  }
}

async function findDefaultMember (parentDir: string): Promise<string> {
  const { listLocalMembers } = await import('../../member/directory.ts')
  const names = await listLocalMembers(parentDir)
  // Count former members too. Otherwise, repeating the command by accident would remove the next member.
  if (names.length > 0 && (await readdir(parentDir)).length > 1) {
    throw new MemberUsageError('MemberAmbiguous',
      `cannot leave: this host has several member directories. Set --name to ${names.join(' or ')}`)
  }
  return names[0] ?? hostname()
}
