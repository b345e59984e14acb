import { Command } from 'commander'
import { findMember } from '../../admission/find-member.ts'
import { beginMaintenance, endMaintenance } from '../../admission/maintenance.ts'
import type { WaitOptions } from '../../admission/maintenance.ts'
import { describeOutage } from '../../admission/responses.ts'
import { causesOutage, decideTurn } from '../../admission/rules/maintenance.ts'
import { describeMaintenance, formatMember, voters } from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember, Refusal, Wait } from '../../admission/rules/types.ts'
import { DEFAULT_REASON } from '../../admission/state/pause.ts'
import { clusterOptions, maintenanceTimeoutOption } from '../../config/options.ts'
import { note } from '../../config/parse.ts'
import { hasErrorCode, LockkeeperError, RefusedError, UsageError } from '../../lib/errors.ts'
import { hexId } from '../../lib/etcd.ts'
import { poll } from '../../lib/poll.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { skipRepeats } from '../../lib/progress.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { readViewOrFail, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { confirm } from '../confirm.ts'
import { diagnoseOutage } from '../doctor/outage.ts'
import { withOptions } from '../options.ts'
import { findOwnMember } from '../own-member.ts'
import { printWait, printWarning } from '../output/warnings.ts'
import { choosePlatform } from '../platform.ts'
import type { TargetedFlags } from '../target.ts'

const MEMBER_ARGUMENT = ['[member]', 'member name or ID (default: this host\'s member)'] as const
const OUTAGE_POLL_MS = 1_000
const REPLICA_ID = 'command line'
const NO_MEMBER = 'found no member on this host, so there is no turn to end'
const STATUS_HINT = 'Run `lockkeeper status`'
const DOCTOR_HINT = 'Run `lockkeeper doctor` on the member\'s host'
const UNREACHABLE_HINT = 'Run `lockkeeper doctor`. If this host\'s member is meant to be down, run this command on ' +
  'another host, with the member\'s name'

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
    .description('Waits until no other member or user has the turn, moves the leadership away, and has the other ' +
      'voters prove that they keep the quorum. Then marks the member as in maintenance. It stops nothing. ' +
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
      'member is not in maintenance, or this host has none, so a boot script can always run it. It does not end a ' +
      'turn that is taken or repeated while it waits.')
    .argument(...MEMBER_ARGUMENT)
    .option('--force', 'end the turn although the member is down, behind or restarting')
    .addOption(maintenanceTimeoutOption('the member to catch up'))
  return withOptions(command, clusterOptions()).action(async (nameOrId: string | undefined, flags: EndFlags) => {
    const { target } = flags
    const isOwn = nameOrId === undefined
    if (isOwn && target.node === undefined && target.explicitAccess === undefined) { print(NO_MEMBER); return }
    await withCluster(target, async cluster => end(cluster, nameOrId, flags)).then(print, (error: unknown) => {
      if (!isOwn || !hasErrorCode(error, 'MemberRemoved', 'ClusterSuperseded')) throw error
      print('this host\'s member was removed or fenced, so it has no turn. To rejoin, follow `lockkeeper doctor`')
    })
  })
}

async function checkBegin (cluster: Cluster, nameOrId: string | undefined, { yes }: BeginFlags): Promise<void> {
  const view = await readViewOrFail(cluster)
  const member = await selectMember(cluster, view, nameOrId)
  const verdict = decideTurn(view, member, { user: describeInvoker(), allowOutage: yes === true })
  if (verdict.kind === 'wait' || verdict.kind === 'refuse') {
    const hint = verdict.reason === 'OutageNotAccepted' ? 'Use --yes to accept that' : undefined
    throw toError(`${formatMember(member)} cannot go down now`, verdict, hint)
  }
  print(`${formatMember(member)} could go down now. Dry run: it has not taken a turn`)
}

async function begin (cluster: Cluster, nameOrId: string | undefined, flags: BeginFlags): Promise<void> {
  const remainingWait = startWait(cluster, flags)
  const { view } = await awaitView(cluster, 'cannot begin the maintenance', remainingWait())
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
    printWarning('this host cannot move the leadership away from the member. etcd tries that as it stops')
  }
  const endCommandLine = `lockkeeper maintenance end${nameOrId === undefined ? '' : ` ${hexId(member.id)}`}`
  print(`${label} is in maintenance, and may go down. Once it has started again, run \`${endCommandLine}\``)
}

/** Returns what the command has done. */
async function end (cluster: Cluster, nameOrId: string | undefined, flags: EndFlags): Promise<string> {
  const startedAtMs = Date.now()
  const remainingWait = startWait(cluster, flags)
  const { view, hasWaited } = await awaitView(cluster, 'cannot end the maintenance', remainingWait())
  const member = nameOrId === undefined ? await findOwnMember(cluster, view) : findMember(view, nameOrId)
  if (member === undefined) return NO_MEMBER + describeOtherTurn(view)
  const label = formatMember(member)
  const force = flags.force === true
  const lacksRevision = hasWaited || view.stale
  const start = lacksRevision ? { requestedAtMs: startedAtMs } : { modRevision: view.maintenance?.modRevision ?? 0n }
  const context = { ...cluster, replicaId: REPLICA_ID }
  const result = await endMaintenance(context, { memberId: member.id, force }, remainingWait(), start)
  if (result.kind !== 'ended') throw toError(`cannot end the maintenance of ${label}`, result, adviseOnEnd(result))
  const { turn } = result
  if (turn === undefined) return `${label} is not in maintenance${describeOtherTurn(cluster.views.latest())}`
  return `${label} ${force ? 'is' : 'has caught up, and is'} no longer in maintenance. ` +
    `That has ended the turn of ${turn.user} (${turn.reason}). Before it goes down again, it needs a new turn`
}

function describeOtherTurn (view: ClusterView | undefined): string {
  const turn = view && describeMaintenance(view)
  return turn === undefined ? '' : `, but ${turn}`
}

function adviseOnEnd ({ reason }: Wait | Refusal): string | undefined {
  if (reason === 'TurnNotOwned') return 'Once that work is done, run this command again'
  if (reason === 'MemberDown') return `${DOCTOR_HINT}. To give up its turn anyway, use --force`
  return reason === 'NoQuorum' || reason === 'QuorumUnknown' ? DOCTOR_HINT : undefined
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
async function awaitView (
  cluster: Cluster, failure: string, { timeoutMs, onWait }: WaitOptions
): Promise<{ readonly view: ClusterView, readonly hasWaited: boolean }> {
  const { views, node } = cluster
  const platform = node?.memberDir && choosePlatform(node.memberDir)
  let hasWaited = false
  const view = await poll(async () => {
    const current = await views.refresh()
    if (current !== undefined) return current
    const outage = describeOutage(views)
    const { code, message, remediation } = await diagnoseOutage(cluster, platform)
    const explanation = `${failure}: ${message} ${remediation}`
    if (code === 'MemberRemoved') throw new RefusedError(explanation, { code })
    if (code === 'MemberFenced') throw new RefusedError(explanation, { code: 'ClusterSuperseded' })
    if (outage.reason === 'EtcdPermissionDenied') throw new RefusedError(explanation)
    hasWaited = true
    onWait?.(`${outage.detail}. If this lasts, run \`lockkeeper doctor\``)
    return undefined
  }, result => result !== undefined, { intervalMs: OUTAGE_POLL_MS, timeoutMs })
  if (view === undefined) throw toError(failure, describeOutage(views))
  return { view, hasWaited }
}

/** @throws UsageError if no member has that name, or if this host's member is not known */
async function selectMember (cluster: Cluster, view: ClusterView, nameOrId?: string): Promise<ObservedMember> {
  const member = nameOrId === undefined ? await findOwnMember(cluster, view) : findMember(view, nameOrId)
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
