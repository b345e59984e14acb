/** The recover phase: updates the member directory after etcd exits unexpectedly or the member is removed. */
import { describeExit } from '../../etcd/process/spawn.ts'
import type { EtcdExit } from '../../etcd/process/spawn.ts'
import { hasWal } from '../../etcd/storage/data-dir.ts'
import type { MemberConfig } from '../config.ts'
import type { JoinContext } from '../context.ts'
import { findExitCause, planRecovery } from '../decide.ts'
import type { RecoveryPlan } from '../decide.ts'
import { findEtcdDataDir, moveEtcdDataAside } from '../directory.ts'
import { EtcdExitError } from '../errors.ts'
import { fencedError, readFence } from '../fencing/fence.ts'
import { checkPeerTls } from '../peers.ts'
import { rejoinHint } from '../remediation.ts'
import type { RetryBudget } from '../retry.ts'
import type { PreparedMember } from '../runners/runner.ts'
import { readMemberFile, withoutMembership, writeMemberFile } from '../state-file.ts'
import type { MemberFile } from '../state-file.ts'

/**
 * Handles an unexpected etcd exit, and backs off if another attempt may succeed.
 * @returns `done` if the member left the cluster, or the join was aborted during the backoff
 * @throws EtcdExitError if the cause is not recoverable or the deadline has passed
 * @throws JoinError if a certificate prevented etcd from reaching its peers, or the member was fenced
 */
export async function recoverFromExit (
  context: JoinContext, prepared: PreparedMember, exit: EtcdExit, budget: RetryBudget
): Promise<'done' | 'retry'> {
  const { dataDir, signal, onEvent } = context
  // A promotion or `lockkeeper leave` may have changed the phase while etcd was running.
  const member = await readMemberFile(dataDir) ?? prepared.member
  const notice = await readFence(dataDir, member)
  if (notice !== undefined) throw fencedError(member, notice, context.runner.rejoinCommand)
  const cause = findExitCause(exit.lastLines)
  const plan = planRecovery(cause, member.phase)
  await applyRecoveryPlan(context, member, plan)
  if (plan.phase === 'left') {
    onEvent({ kind: 'left', node: member.node })
    return 'done'
  }

  if (cause === undefined) throw new EtcdExitError(exit, corruptDataHint(context, member))
  if (member.phase === 'joined') budget.reset()
  if (cause === 'PeerUnreachable') await checkPeerTls(prepared.config.peerTls, listInitialPeerUrls(prepared.config))
  if (!plan.retry || budget.isExpired) throw new EtcdExitError(exit)
  onEvent({ kind: 'retrying', code: cause, message: describeExit(exit) })
  await budget.backOff(signal)
  return signal.aborted ? 'done' : 'retry'
}

/** Records a removal detected before etcd started. On the next attempt, a learner rejoins and a voter fails. */
export async function recoverFromRemoval (context: JoinContext, member: MemberFile, wasVoter: boolean): Promise<void> {
  await applyRecoveryPlan(context, member, planRecovery('MemberRemoved', wasVoter ? 'joined' : 'started'))
}

async function applyRecoveryPlan (
  context: JoinContext, member: MemberFile, { moveDataAside, phase }: RecoveryPlan
): Promise<void> {
  // Move the data first. Otherwise a crash in between would leave data that the next run tries to adopt.
  if (moveDataAside) await moveEtcdDataAside(context)
  await writeMemberFile(context.dataDir, phase === 'intended' ? withoutMembership(member) : { ...member, phase })
}

function corruptDataHint ({ dataDir, runner }: JoinContext, { memberId }: MemberFile): string | undefined {
  if (!hasWal(findEtcdDataDir(dataDir))) return undefined
  return `If this happens on every start, the data may be corrupt. ${rejoinHint(memberId, runner.rejoinCommand)}`
}

function listInitialPeerUrls ({ initialCluster = [], peerUrl }: MemberConfig): string[] {
  return initialCluster.map(entry => entry.slice(entry.indexOf('=') + 1)).filter(url => url !== peerUrl)
}
