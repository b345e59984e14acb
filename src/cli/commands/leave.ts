/** `lockkeeper leave` */
import { readdir } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { Command } from 'commander'
import { configOption, leaveOptions, membersDir } from '../../config/options.ts'
import type { JoinFlags } from '../../config/options.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { UsageError } from '../../lib/errors.ts'
import { CommandError, EXIT } from '../errors.ts'

type LeaveFlags = Pick<JoinFlags, 'name' | 'dataDir' | 'timeout'>

export function leaveCommand (): Command {
  const command = new Command('leave')
    .summary('take this host\'s member out of its cluster')
    .description('Takes this host\'s member out of its cluster for good, if the others keep the quorum. ' +
      'Its etcd then stops; the data stays. To join again later, run `lockkeeper join --move-aside`.')
  for (const option of [configOption(), ...leaveOptions()]) command.addOption(option)
  return command.action(async (flags: LeaveFlags) => {
    const { dropPrivilegesForMember } = await import('../privileges.ts')
    // The default directory depends on the user.
    const parent = membersDir(process.env)
    dropPrivilegesForMember(flags, parent)
    await leave(flags, parent)
  })
}

/**
 * Removes this host's member from its cluster. The caller must already run as the owner of the member's directory.
 * @param parent the directory to search for the member if `dataDir` is not set
 * @throws CommandError, UsageError
 */
export async function leave ({ name, dataDir, timeout }: LeaveFlags, parent = membersDir(process.env)): Promise<void> {
  const { leaveCluster } = await import('../../member/leave.ts')
  const { listLocalMembers } = await import('../../member/directory.ts')
  const members = name === undefined && dataDir === undefined ? await listLocalMembers(parent) : []
  // Where others have left already, a command that is given twice would take out the next one.
  if (members.length > 0 && (await readdir(parent)).length > 1) {
    throw new UsageError(`there are several members here: choose one with --name: ${members.join(' or ')}`)
  }
  const place = dataDir ?? join(parent, name ?? members[0] ?? hostname())
  const answer = await leaveCluster(place, timeout)
  switch (answer.kind) {
    case 'left': {
      const before = answer.before ? ' before' : ''
      const message = `${answer.member.node} has left the cluster${before}; its data stays in ${place}`
      process.stdout.write(`${sanitize(message)}\n`)
      return
    }
    case 'stranger':
      throw new CommandError(`no member was started from ${place}: name one with --name or --data-dir`)
    case 'refuse':
      throw new CommandError(answer.detail, EXIT.refused)
    case 'wait': {
      const hint = answer.reason === 'EtcdUnreachable'
        ? '. A member can leave only while it runs: start it with `lockkeeper join`. A learner must be a voter first'
        : ''
      throw new CommandError(`${answer.detail}${hint}`)
    }
  }
}
