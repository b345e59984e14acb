/** `lockkeeper member list|remove` */
import { Command } from 'commander'
import { describeOutage } from '../../admission/responses.ts'
import { displayName } from '../../admission/rules/quorum.ts'
import { hexId } from '../../admission/rules/types.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { configOption, clusterOptions, removalTimeoutOption } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import { sanitize, formatOutput } from '../../lib/sanitize.ts'
import { reportMembers, formatFailureTolerance } from '../../diagnostics/status-report.ts'
import { UsageError } from '../../lib/errors.ts'
import { readConfirmedView, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { CommandError, EXIT } from '../errors.ts'
import { confirm } from '../confirm.ts'
import { formatMemberTable } from './status.ts'

interface RemoveFlags extends ClusterFlags {
  readonly yes?: true
  readonly timeout: number
}

export function memberCommand (): Command {
  const list = new Command('list').summary('list the members')
    .option('--json', 'as JSON')
    .action(async (flags: ClusterFlags & { readonly json?: true }) => withCluster(flags, async cluster => {
      const report = reportMembers(await look(cluster))
      process.stdout.write(`${formatOutput(report, flags.json === true, ({ members }) => formatMemberTable(members))}\n`)
    }))

  const remove = new Command('remove').summary('take a member out, if the others can spare it')
    .description('Takes a member out of the cluster, if the others keep the quorum. ' +
      'It first waits for a join to finish, and hands over leadership. The data stays. ' +
      'On the member\'s own host, run `lockkeeper leave` instead.')
    .argument('<member>', 'its name or ID')
    .option('-y, --yes', 'do not ask for confirmation')
    .addOption(removalTimeoutOption('1m'))
    .action(async (wanted: string, flags: RemoveFlags) => {
      await withCluster(flags, async cluster => { await removeFrom(cluster, wanted, flags) })
    })

  const command = new Command('member').summary('list and remove members')
  for (const child of [list, remove]) {
    for (const option of [configOption(), ...clusterOptions()]) child.addOption(option)
    command.addCommand(child)
  }
  return command
}

async function removeFrom (cluster: Cluster, wanted: string, { yes, timeout }: RemoveFlags): Promise<void> {
  const { removeMember } = await import('../../admission/removal.ts')
  const member = findMember(await look(cluster), wanted)
  const name = member.name === '' ? 'the member' : member.name
  const title = sanitize(`${name} (${hexId(member.id)}, ${member.peerUrls.join(', ')})`)
  await confirm(`Remove ${title}${member.alive ? ', which is alive' : ''}?`, yes === true)
  const context = { ...cluster, replicaId: 'command line' }
  const obstacle = await removeMember(context, member.id, 'requested by an operator', timeout)
  if (obstacle?.kind === 'refuse') throw new CommandError(obstacle.detail, EXIT.refused)
  if (obstacle !== undefined) throw new CommandError(`the member was not removed: ${obstacle.detail}`)
  process.stdout.write(`removed ${title}\n${formatFailureTolerance(reportMembers(await look(cluster)))}\n`)
}

async function look ({ views }: Cluster): Promise<ClusterView> {
  const view = await readConfirmedView(views)
  if (view === undefined) throw new CommandError(describeOutage(views).detail)
  return view
}

/**
 * @param wanted a name as `member list` shows it, or an ID, which means its member whatever others call themselves
 * @throws UsageError unless exactly one member matches
 */
export function findMember (view: ClusterView, wanted: string): ObservedMember {
  const byId = view.members.find(({ id }) => hexId(id) === wanted.toLowerCase())
  if (byId !== undefined) return byId
  const [member, another] = view.members.filter(member => displayName(view, member) === wanted)
  if (member === undefined) throw new UsageError(`there is no member ${wanted}; see \`lockkeeper member list\``)
  if (another !== undefined) throw new UsageError(`several members are called ${wanted}: give the ID`)
  return member
}
