/** The commands that lockkeeper-turn.service runs. */
import type { Command } from 'commander'
import { beginRestart, endMaintenance } from '../../admission/maintenance.ts'
import { formatMember } from '../../admission/rules/quorum.ts'
import { isRestarting, limitUnitWait } from '../../admission/rules/restart.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import { clusterOptions } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import { note } from '../../config/parse.ts'
import { isLocked } from '../../lib/directory-lock.ts'
import { errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { poll, pollUntil, retryUntilOk } from '../../lib/poll.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { HOST_LOCK_DIR, INSTALLER_LOCK } from '../../member/state/directory.ts'
import { readViewOrFail, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { withOptions } from '../options.ts'
import { findOwnMember } from '../own-member.ts'
import { printWait } from '../output/warnings.ts'
import { resolveTarget } from '../target.ts'
import type { TargetedFlags } from '../target.ts'

/** systemd forces a reboot after 30 minutes. */
const MAX_WAIT_MS = 25 * 60_000
const POLLING = { intervalMs: 500, timeoutMs: MAX_WAIT_MS }

/** Creates the `member take-turn` subcommand. */
export function takeTurnCommand (): Command {
  const command = new ActionCommand('take-turn', { dropPrivileges: 'for-target' })
    .summary('wait for this host\'s turn to restart, for as long as that can help')
    .description('lockkeeper-turn.service runs this before etcd restarts or the host reboots. The turn ends with ' +
      '`lockkeeper member end-turn`, or after the setting turn-timeout.')
    .option('--reason <text>', 'reason to show in the status', note, 'restart')
  return withOptions(command, clusterOptions()).action(async (flags: TargetedFlags & { readonly reason: string }) => {
    // The unit takes silence for a damaged executable.
    print(`asking for a turn before the ${flags.reason}`)
    const outcome = await withCluster(flags.target, async cluster => takeTurn(cluster, flags.reason))
      .catch((error: unknown) => `continuing without a turn: ${errorMessage(error)}`)
    print(outcome)
  })
}

/** Creates the `member end-turn` subcommand. */
export function endTurnCommand (): Command {
  const command = new ActionCommand('end-turn', { dropPrivileges: 'in-action' })
    .summary('end the turn of this host\'s restart, once its member has caught up')
    .description('lockkeeper-turn.service runs this after etcd has started. It leaves an operator\'s turn in place.')
  return withOptions(command, clusterOptions()).action(async (flags: ClusterFlags) => {
    // An installer may still roll back its restart. It ends the turn itself, unless it is killed.
    await pollUntil(async () => !await isLocked(HOST_LOCK_DIR, INSTALLER_LOCK), POLLING)
    const target = await resolveTarget(flags)
    // A host that has not joined yet has no turn.
    if (target.node !== undefined || target.explicitAccess !== undefined) await withCluster(target, endTurn)
  })
}

/** @throws LockkeeperError with the reason for which the member has no turn */
async function takeTurn (cluster: Cluster, reason: string): Promise<string> {
  const member = await findOwnMember(cluster, await cluster.views.refresh() ?? await readViewOrFail(cluster))
  if (member === undefined) throw new LockkeeperError('cannot tell which member runs on this host')
  const { turnTimeoutMs } = cluster.policy()
  if (turnTimeoutMs === 0) throw new LockkeeperError('the setting turn-timeout is 0')
  const request = { memberId: member.id, user: describeInvoker(), reason, allowOutage: false }
  const { result } = await beginRestart({ ...cluster, replicaId: 'restart' }, request,
    wait => limitUnitWait(turnTimeoutMs, wait), { timeoutMs: MAX_WAIT_MS, onWait: printWait })
  if (result.kind !== 'begun') throw new LockkeeperError(result.detail)
  return `${formatMember(member)} has the turn`
}

async function endTurn (cluster: Cluster): Promise<void> {
  const { views, server } = cluster
  const isFresh = (view: ClusterView | undefined): boolean => view?.stale === false
  const isFinal = (view: ClusterView | undefined): boolean =>
    isFresh(view) || views.outage()?.reason === 'EtcdPermissionDenied'
  const view = await poll(async () => views.refresh(), isFinal, POLLING)
  const member = view && await findOwnMember(cluster, view)
  if (view === undefined || member === undefined || !isRestarting(view, member)) return

  if (server?.k0s !== undefined) await awaitKubernetes(server.k0s.dataDir)
  const request = { memberId: member.id, isRestart: true, force: false }
  const options = { timeoutMs: MAX_WAIT_MS, onWait: printWait }
  const result = await endMaintenance({ ...cluster, replicaId: 'restart' }, request, options)
  if (result.kind !== 'ended') throw new LockkeeperError(`cannot end the turn: ${result.detail}`)
  if (result.turn !== undefined) print(`${formatMember(member)} has caught up, and its turn has ended`)
}

/** kube-apiserver starts well after etcd, so the next controller could otherwise stop the last one that serves. */
async function awaitKubernetes (dataDir: string): Promise<void> {
  const { checkK0sUsable } = await import('../../platforms/systemd/steps/k0s.ts')
  await retryUntilOk(async () => checkK0sUsable({ dataDir, statusSocket: undefined }), POLLING)
}

function print (message: string): void {
  process.stdout.write(`${sanitize(message)}\n`)
}
