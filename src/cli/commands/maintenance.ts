import { Command } from 'commander'
import { findHostMember, findMember } from '../../admission/find-member.ts'
import { beginMaintenance, endMaintenance } from '../../admission/maintenance.ts'
import type { WaitOptions } from '../../admission/maintenance.ts'
import { describeOutage } from '../../admission/responses.ts'
import { causesOutage, decideMaintenance } from '../../admission/rules/maintenance.ts'
import { describeMaintenance, formatMember, isInMaintenance, voters } from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember, Refusal, Wait } from '../../admission/rules/types.ts'
import { DEFAULT_REASON } from '../../admission/state/pause.ts'
import { clusterOptions, maintenanceTimeoutOption } from '../../config/options.ts'
import { note } from '../../config/parse.ts'
import { LockkeeperError, RefusedError, UsageError } from '../../lib/errors.ts'
import { hexId } from '../../lib/etcd.ts'
import { poll } from '../../lib/poll.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { skipRepeats } from '../../lib/progress.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { isAdmitted, readMemberFile } from '../../member/state/member-file.ts'
import { readViewOrFail, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { confirm } from '../confirm.ts'
import { diagnoseOutage } from '../doctor/outage.ts'
import { withOptions } from '../options.ts'
import { printWait, printWarning } from '../output/warnings.ts'
import { choosePlatform } from '../platform.ts'
import type { TargetedFlags } from '../target.ts'

const MEMBER_ARGUMENT = ['[member]', 'member name or ID (default: this host\'s member)'] as const
const OUTAGE_POLL_MS = 1_000
const REPLICA_ID = 'command line'
const STATUS_HINT = 'Run `lockkeeper status`'
const UNREACHABLE_HINT = 'If this host\'s member is down, run this command on another host, with the member\'s name'

interface WaitFlags extends TargetedFlags {
  /** In milliseconds. */
  readonly timeout: number
}

interface BeginFlags extends WaitFlags {
  readonly reason: string
  readonly dryRun?: true
  readonly yes?: true
}

interface EndFlags extends WaitFlags {
  readonly force?: true
}

/** Creates the `maintenance` command. */
export function maintenanceCommand (): Command {
  return new Command('maintenance')
    .summary('take hosts down one at a time, as for a reboot')
    .addCommand(beginCommand())
    .addCommand(endCommand())
}

function beginCommand (): Command {
  const command = new ActionCommand('begin', { dropPrivileges: 'for-target' })
    .summary('wait until this host may go down')
    .description('Waits until no other member is in maintenance, and the other voters have proven that they keep the ' +
      'quorum. Then marks the member as in maintenance, and moves the leadership away from it. It stops nothing. ' +
      'Until `lockkeeper maintenance end`, the member counts as down, and dead-member cleanup leaves it alone. ' +
      'It is safe to repeat this command.')
    .argument(...MEMBER_ARGUMENT)
    .option('--reason <text>', 'reason to show in the status', note, DEFAULT_REASON)
    .option('--dry-run', 'only say whether the host could go down now')
    .option('-y, --yes', 'accept the outage of a cluster that has one or two voters')
    .addOption(maintenanceTimeoutOption('the member\'s turn'))
    .addHelpText('after', `
Exit status: 0 if the host may go down, 1 if it may not yet, 2 for a usage error,
and 3 if waiting would not help.
`)
  return withOptions(command, clusterOptions()).action(async (nameOrId: string | undefined, flags: BeginFlags) => {
    await withCluster(flags.target, async cluster => {
      await (flags.dryRun === true ? checkBegin(cluster, nameOrId, flags) : begin(cluster, nameOrId, flags))
    })
  })
}

function endCommand (): Command {
  const command = new ActionCommand('end', { dropPrivileges: 'for-target' })
    .summary('wait until this host\'s member has caught up, and let the next host go')
    .description('Waits until the member has applied a new write, and ends its maintenance. Also succeeds if the ' +
      'member is not in maintenance, so a boot script can always run it.')
    .argument(...MEMBER_ARGUMENT)
    .option('--force', 'end the maintenance although the member is down or behind')
    .addOption(maintenanceTimeoutOption('the member to catch up'))
  return withOptions(command, clusterOptions()).action(async (nameOrId: string | undefined, flags: EndFlags) => {
    await withCluster(flags.target, async cluster => { await end(cluster, nameOrId, flags) })
  })
}

async function checkBegin (cluster: Cluster, nameOrId: string | undefined, { yes }: BeginFlags): Promise<void> {
  const view = await readViewOrFail(cluster)
  const member = await selectMember(cluster, view, nameOrId)
  const verdict = decideMaintenance(view, member, { allowOutage: yes === true })
  if (verdict.kind === 'wait' || verdict.kind === 'refuse') {
    const hint = verdict.reason === 'OutageNotAccepted' ? 'Use --yes to accept that' : undefined
    throw toError(`${formatMember(member)} cannot go down now`, verdict, hint)
  }
  print(`${formatMember(member)} could go down now. Dry run: it has not taken a turn`)
}

async function begin (cluster: Cluster, nameOrId: string | undefined, flags: BeginFlags): Promise<void> {
  const remainingWait = startWait(cluster, flags)
  const view = await awaitView(cluster, 'cannot begin the maintenance', remainingWait())
  const member = await selectMember(cluster, view, nameOrId)
  const label = formatMember(member)
  const isOutage = causesOutage(view, member)
  if (isOutage) {
    const question = `A cluster of ${voters(view).length} has no quorum while ${label} is down. Continue?`
    await confirm(sanitize(question), flags.yes === true)
  }
  const allowOutage = isOutage || flags.yes === true
  const request = { memberId: member.id, user: describeInvoker(), reason: flags.reason, allowOutage }
  const result = await beginMaintenance({ ...cluster, replicaId: REPLICA_ID }, request, remainingWait())
  if (result.kind !== 'begun') throw toError(`${label} may not go down`, result)
  if (result.isLeader && !isOutage) {
    printWarning('cannot confirm that another member has taken over as the leader. etcd tries again as it stops')
  }
  const endCommandLine = `lockkeeper maintenance end${nameOrId === undefined ? '' : ` ${hexId(member.id)}`}`
  print(`${label} is in maintenance, and may go down. Once it has started again, run \`${endCommandLine}\``)
}

async function end (cluster: Cluster, nameOrId: string | undefined, flags: EndFlags): Promise<void> {
  const remainingWait = startWait(cluster, flags)
  const view = await awaitView(cluster, 'cannot end the maintenance', remainingWait())
  const member = await selectMember(cluster, view, nameOrId)
  const label = formatMember(member)
  const force = flags.force === true
  const result = await endMaintenance({ ...cluster, replicaId: REPLICA_ID }, member.id, force, remainingWait())
  if (result.kind !== 'ended') {
    const hint = result.reason === 'MemberDown' ? 'Start the member, or give up its turn with --force' : undefined
    throw toError(`cannot end the maintenance of ${label}`, result, hint)
  }
  if (isInMaintenance(view, member)) {
    print(`${label} ${force ? 'is' : 'has caught up, and is'} no longer in maintenance. ` +
      'Before it goes down again, it needs a new turn')
    return
  }
  const other = describeMaintenance(view)
  print(`${label} is not in maintenance${other === undefined ? '' : `, but ${other}`}`)
}

/** Starts the command's timeout, and returns a function that gives the options for the rest of it. */
function startWait ({ deps: { clock } }: Cluster, { timeout }: WaitFlags): () => WaitOptions {
  const deadlineMs = clock.now() + timeout
  const onWait = skipRepeats(printWait)
  return () => ({ timeoutMs: deadlineMs - clock.now(), onWait })
}

/**
 * Waits until etcd lists its members. Just after a boot, it does not even listen yet.
 * @throws LockkeeperError at once if waiting cannot help, as when this host's member was removed while it was off
 */
async function awaitView (cluster: Cluster, failure: string, { timeoutMs, onWait }: WaitOptions): Promise<ClusterView> {
  const { views, node } = cluster
  const platform = node?.memberDir && choosePlatform(node.memberDir)
  const view = await poll(async () => {
    const current = await views.refresh()
    if (current !== undefined) return current
    const outage = describeOutage(views)
    const { code, message, remediation } = await diagnoseOutage(cluster, platform)
    const isFinal = code === 'MemberRemoved' || code === 'MemberFenced' || outage.reason === 'EtcdPermissionDenied'
    if (isFinal) throw new RefusedError(`${failure}: ${message} ${remediation}`)
    onWait?.(outage.detail)
    return undefined
  }, result => result !== undefined, { intervalMs: OUTAGE_POLL_MS, timeoutMs })
  if (view === undefined) throw toError(failure, describeOutage(views))
  return view
}

/** @throws UsageError if no member has that name, or if this host's member is not known */
async function selectMember ({ node }: Cluster, view: ClusterView, nameOrId?: string): Promise<ObservedMember> {
  if (nameOrId !== undefined) return findMember(view, nameOrId)
  const stored = node?.memberDir && await readMemberFile(node.memberDir)
  const member = isAdmitted(stored) ? findMember(view, stored.memberId) : await findHostMember(view)
  if (member !== undefined) return member
  throw new UsageError('cannot tell which member runs on this host',
    { code: 'MemberNotFound', hint: 'Specify one of the names in `lockkeeper member list`' })
}

function toError (failure: string, { kind, reason: code, detail }: Wait | Refusal, hint?: string): LockkeeperError {
  const message = `${failure}: ${detail}`
  if (kind === 'refuse') return new RefusedError(message, { code, hint })
  const defaultHint = code === 'EtcdUnreachable' ? UNREACHABLE_HINT : STATUS_HINT
  return new LockkeeperError(message, { code, hint: hint ?? defaultHint })
}

function print (message: string): void {
  process.stdout.write(`${sanitize(message)}\n`)
}
