import type { Command } from 'commander'
import { findMember } from '../../admission/find-member.ts'
import { removeMember } from '../../admission/removal.ts'
import { isExemptFromProof } from '../../admission/rules/proof.ts'
import { explainStaleView, findName, formatMember } from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { formatFailureTolerance, reportMembers } from '../../api/status/report.ts'
import { describeLastingAccess } from '../../cluster/erasure/rules.ts'
import { clusterOptions, removalTimeoutOption } from '../../config/options.ts'
import { createEtcdHttpClient, trustedPayload } from '../../etcd/probe/http-client.ts'
import { LockkeeperError, RefusedError } from '../../lib/errors.ts'
import { hexId, memberId, primaryPeerUrl } from '../../lib/etcd.ts'
import { poll } from '../../lib/poll.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { describeRemovedUrls, listExclusiveUrls } from '../../member/certificates/endpoints.ts'
import { RETRY_REMOVAL_HINT } from '../../member/leave/leave.ts'
import { fetchRemovalConfirmations } from '../../member/leave/removal.ts'
import { readView, readViewOrFail, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { confirm } from '../confirm.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { formatMemberTable } from '../output/members.ts'
import { printResult } from '../output/result.ts'
import { printWait, printWarning } from '../output/warnings.ts'
import type { TargetedFlags } from '../target.ts'

/** An election begins within two election timeouts, and is repeated after a split vote. */
const MAX_ELECTION_TIMEOUTS = 10
const ELECTION_POLL_MS = 200

interface RemoveFlags extends TargetedFlags {
  readonly yes?: true
  /** In milliseconds. */
  readonly timeout: number
}

/** Creates the `member list` subcommand. */
export function listMembersCommand (): Command {
  const command = new ActionCommand('list', { dropPrivileges: 'for-target' })
    .summary('list the members of the cluster')
    .addOption(jsonOption())
  return withOptions(command, clusterOptions()).action(async (flags: TargetedFlags & JsonFlag) => {
    const view = await withCluster(flags.target, readViewOrFail, { readsOnce: true })
    printResult(reportMembers(view), flags, ({ members }) => formatMemberTable(members))
  })
}

/** Creates the `member remove` subcommand. */
export function removeCommand (): Command {
  const command = new ActionCommand('remove', { dropPrivileges: 'for-target' })
    .summary('safely remove a member from the cluster')
    .description('Removes a member from the cluster, provided that quorum is preserved. Waits for any join in ' +
      'progress. The member\'s data is not deleted. A leader first transfers leadership if this command has access ' +
      'to its client port, which with a password requires that it is among the endpoints. Otherwise, as from ' +
      'another k0s controller, writes pause until the others have elected a leader. ' +
      'A member that Lockkeeper manages can also remove itself with `lockkeeper leave`.')
    .argument('<member>', 'member name or ID')
    .option('-y, --yes', 'skip the confirmation prompt')
    .addOption(removalTimeoutOption())
  return withOptions(command, clusterOptions()).action(async (nameOrId: string, flags: RemoveFlags) => {
    await withCluster(flags.target, async cluster => { await confirmAndRemove(cluster, nameOrId, flags) })
  })
}

async function confirmAndRemove (cluster: Cluster, nameOrId: string, { yes, timeout }: RemoveFlags): Promise<void> {
  const view = await readViewOrFail(cluster)
  const member = findMember(view, nameOrId)
  const name = findName(view, member) ?? 'unstarted member'
  const label = sanitize(`${name} (${hexId(member.id)}, ${member.peerUrls.join(', ')})`)
  const warning = describeExemptVoters(view, member)
  if (warning !== undefined) printWarning(warning)
  await confirm(`Remove ${label}${member.alive ? ', which is still running' : ''}?`, yes === true)
  const context = { ...cluster, replicaId: 'command line' }
  const options = {
    user: describeInvoker(),
    timeoutMs: timeout,
    confirmsOutage: true,
    awaitsSync: true,
    onWait: printWait,
    onUnsynced: printWarning
  }
  const blocker = await removeMember(context, member.id, 'requested by an operator', options)
  if (blocker?.kind === 'refuse') throw new RefusedError(blocker.detail, { code: blocker.reason })
  if (blocker !== undefined && blocker.mayBeRemoved !== true) {
    throw new LockkeeperError(`member not removed: ${blocker.detail}`,
      { code: blocker.reason, hint: RETRY_REMOVAL_HINT })
  }
  if (blocker !== undefined && !await isRemovalConfirmed(cluster, view, member)) {
    const hint = 'Run `lockkeeper member list` against another member'
    throw new LockkeeperError(blocker.detail, { code: blocker.reason, hint })
  }
  process.stdout.write(`removed ${label}\n`)
  await reportRemainingVoters(cluster, view)
  const clientUrls = listExclusiveUrls(view.members, member.id)
  if (clientUrls.length > 0) process.stdout.write(`${sanitize(describeRemovedUrls(clientUrls))}\n`)
  const usesTls = primaryPeerUrl(member).startsWith('https:')
  if (usesTls) process.stdout.write(`${describeLastingAccess(cluster.node?.standalone === true)}\n`)
}

/** Returns a warning if a removal would count on voters that can give no proof of progress. */
export function describeExemptVoters ({ members }: ClusterView, leaving: ObservedMember): string | undefined {
  const exempt = members.filter(member => member !== leaving && isExemptFromProof(member))
  if (leaving.isLearner || exempt.length === 0) return undefined
  return `cannot check that writes reach ${exempt.map(formatMember).join(', ')}, because this command has access to ` +
    'neither the client port nor the peer port. If a disk hangs there, the removal can cost the quorum. ' +
    'To check it, use a server that has --etcd-peer-cert, as in "Proof of progress" in docs/protocol.md'
}

/** Asks the other members, because the removed one may have been the only endpoint. */
async function isRemovalConfirmed (
  { peerCredentials }: Cluster, view: ClusterView, member: ObservedMember
): Promise<boolean> {
  const peerUrls = view.members.filter(({ id }) => id !== member.id).map(primaryPeerUrl)
  const ids = { memberId: hexId(member.id), clusterId: hexId(memberId(view.clusterId)) }
  const client = createEtcdHttpClient(peerCredentials)
  const confirmations = await fetchRemovalConfirmations(client, peerUrls, ids).finally(client.close)
  return confirmations.some(response => trustedPayload(response, peerCredentials.ca !== undefined) !== undefined)
}

/** Reports the cluster's state once any election is over. `before` is a view from before the removal. */
async function reportRemainingVoters (cluster: Cluster, before: ClusterView): Promise<void> {
  const { views } = cluster
  if (views.latest()?.stale === true) printWait('the remaining voters have not confirmed a leader yet')
  const options = { intervalMs: ELECTION_POLL_MS, timeoutMs: MAX_ELECTION_TIMEOUTS * before.electionTimeoutMs }
  await poll(async () => views.refresh(), view => view?.stale !== true, options)

  const view = await readView(cluster)
  if (view?.stale === false) {
    process.stdout.write(`${formatFailureTolerance(reportMembers(view))}\n`)
    return
  }
  printWarning(describeOutageAfterRemoval(view, cluster.endpoints))
}

/**
 * Explains why the cluster serves no reads after a removal.
 * @param view a stale view, or undefined if no endpoint responds
 */
export function describeOutageAfterRemoval (view: ClusterView | undefined, endpoints: readonly string[]): string {
  if (view !== undefined) return `after the removal, ${explainStaleView(view).detail}. Check \`lockkeeper status\``
  return `the cluster is no longer available at ${endpoints.join(', ')}. A server with no other endpoint can neither ` +
    'admit hosts nor renew certificates. Run a server on another member\'s host, or give this one other ' +
    '--etcd-endpoints'
}
