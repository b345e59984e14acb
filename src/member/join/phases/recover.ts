/** The recover phase: finds out why etcd exited by itself, and prepares the member directory for the next start. */
import { isEtcdSettingName } from '../../../config/settings.ts'
import type { EtcdFlags } from '../../../etcd/flags.ts'
import { formatLine } from '../../../lib/message.ts'
import { pollUntil } from '../../../lib/poll.ts'
import { JoinError, MemberUsageError } from '../../errors.ts'
import { checkEtcdFlags } from '../../etcd/check-config.ts'
import { renderFlags, selectOutgoingTls, toPeerClientTls } from '../../etcd/config.ts'
import { checkPeerTls } from '../../etcd/peers.ts'
import { describeExit, EtcdExitError } from '../../etcd/spawn.ts'
import type { EtcdExit } from '../../etcd/spawn.ts'
import type { ExitCause, JoinEventListener } from '../../events.ts'
import { fencedError } from '../../fencing/fence.ts'
import { readFence } from '../../fencing/files.ts'
import { findRemovalEvidence } from '../../leave/removal.ts'
import type { Platform } from '../../platform.ts'
import { corruptDataHint, rejoinHint } from '../../remedies.ts'
import { moveEtcdDataAside } from '../../state/directory.ts'
import { describeFallback, diffFlags, readEnvFile } from '../../state/env-file.ts'
import {
  changeBetween, isAdmitted, readMemberFile, readMoveAsideId, updateMember, updateMembership, withoutMembership
} from '../../state/member-file.ts'
import type { AdmittedMember } from '../../state/member-file.ts'
import { hasWal } from '../../storage/data-dir.ts'
import { ignoreUnreadableData, withRemediation } from '../../storage/data-file.ts'
import { verifyData } from '../../storage/local-member.ts'
import { wasNeverPromoted } from '../../storage/wal.ts'
import { describeMissingAddress, findMissingAddress, hasPortConflict } from '../address-change.ts'
import type { JoinContext } from '../context.ts'
import { findExitCause, isOutOfSpace, planRecovery } from '../decide.ts'
import type { RecoveryPlan } from '../decide.ts'
import type { RetryBudget } from '../retry.ts'
import type { PreparedMember } from '../runners/runner.ts'

const ADDRESS_POLL_INTERVAL_MS = 500
const DISK_FULL_HINT = 'The disk is full. Enlarge it, or delete files that are not etcd\'s, such as old backups'

type RecoveryContext = Pick<JoinContext, 'memberDir' | 'platform' | 'onEvent'>

/** The reason for an exit, as far as it can be established without etcd's log. */
type Diagnosis =
  | { readonly kind: 'left' }
  | { readonly kind: 'address-missing', readonly message: string }
  /** The member directory was changed so that the next start can succeed. */
  | { readonly kind: 'repaired', readonly cause: ExitCause, readonly message: string }
  /** `flagHint` names the new flags that may be the cause, if they cannot be undone here. */
  | { readonly kind: 'unknown', readonly flagHint?: string }

/**
 * Handles an unexpected exit of the child process, and waits if another attempt may succeed.
 * @returns `done` if the member left the cluster, or the join was aborted during the wait
 * @throws EtcdExitError if the cause is not recoverable or the deadline has passed
 * @throws EtcdDataError if the data is corrupt
 * @throws JoinError if a certificate prevented etcd from reaching its peers, or the member was fenced
 */
export async function recoverFromExit (
  context: JoinContext, prepared: PreparedMember, exit: EtcdExit, budget: RetryBudget
): Promise<'done' | 'retry'> {
  const { memberDir, signal, onEvent } = context
  // A promotion or `lockkeeper leave` may have changed the phase while etcd was running.
  const current = await readMemberFile(memberDir)
  const member = isAdmitted(current) ? current : prepared.member
  const flags = renderFlags(prepared.config)
  const diagnosis = await diagnoseAndRepair(context, member, flags)
  if (diagnosis.kind === 'left') {
    onEvent({ kind: 'left', node: member.node })
    return 'done'
  }
  if (diagnosis.kind === 'address-missing') {
    onEvent({ kind: 'waiting', reason: 'AddressMissing', detail: diagnosis.message })
    const hasAddress = async (): Promise<boolean> => await findMissingAddress(flags) === undefined
    await pollUntil(hasAddress, { intervalMs: ADDRESS_POLL_INTERVAL_MS, signal })
    return signal.aborted ? 'done' : 'retry'
  }

  const code = diagnosis.kind === 'repaired'
    ? diagnosis.cause
    : await recoverFromLog(context, { ...prepared, member }, exit, diagnosis.flagHint)
  if (member.phase === 'joined') budget.reset()
  if (budget.isExpired) throw new EtcdExitError(exit)
  const remedy = diagnosis.kind === 'repaired' ? `; ${diagnosis.message}` : ''
  // An event is printed on one line.
  const cause = formatLine(describeExit(exit)).replaceAll('\n', ' ')
  onEvent({ kind: 'retrying', code, message: cause + remedy })
  await budget.backOff(signal)
  return signal.aborted ? 'done' : 'retry'
}

/**
 * Handles the exit of an etcd that a service manager runs. Call this only if etcd exited by itself.
 * @param etcdEnvFile the file that etcd was started from
 * @throws LockkeeperError that explains the exit, if the next start is going to fail too
 */
export async function recoverService (
  platform: Platform, etcdEnvFile: string, onEvent: JoinEventListener
): Promise<void> {
  const { memberDir, remedies } = platform
  const [member, flags] = await Promise.all([readMemberFile(memberDir), readEnvFile(etcdEnvFile)])
  if (!isAdmitted(member) || flags === undefined) return
  const diagnosis = await diagnoseAndRepair({ memberDir, platform, onEvent }, member, flags)
  switch (diagnosis.kind) {
    case 'left':
      throw removedError(platform, member)
    case 'address-missing':
      throw new JoinError('AddressMissing', diagnosis.message)
    case 'repaired':
      onEvent({ kind: 'retrying', code: diagnosis.cause, message: diagnosis.message })
      return
    case 'unknown':
      await verifyData(memberDir.findEtcdDir()).catch(async (error: unknown) => {
        throw withRemediation(error, corruptDataHint(await readMoveAsideId(memberDir), remedies))
      })
  }
}

/** Returns the error for a member that is no longer in its cluster. */
export function removedError (
  { remedies }: Platform, { node, memberId }: Pick<AdmittedMember, 'node' | 'memberId'>
): MemberUsageError {
  return new MemberUsageError('MemberRemoved', `${node} left its cluster or was removed from it`,
    { hint: rejoinHint(memberId, remedies) })
}

/** @param flags the flags that etcd ran with */
async function diagnoseAndRepair (
  context: RecoveryContext, member: AdmittedMember, flags: EtcdFlags
): Promise<Diagnosis> {
  const { memberDir, platform } = context
  const fence = await readFence(memberDir, member)
  if (fence !== undefined) throw await fencedError(platform, member, fence.notice)
  if (member.phase === 'left') return { kind: 'left' }
  // If the last flags that worked need a missing address too, a fallback cannot help.
  const lastGood = await readEnvFile(memberDir.lastGoodFile) ?? flags
  const address = await findMissingAddress(flags)
  if (address !== undefined && await findMissingAddress(lastGood) !== undefined) {
    return { kind: 'address-missing', message: describeMissingAddress(address, member.peerUrl, platform.remedies) }
  }
  const removal = await recordRemoval(context, member, flags)
  if (removal !== undefined) return removal

  const failedFlags = diffFlags(lastGood, flags)
  if (member.hasFallenBack === true || Object.keys(failedFlags).length === 0) return { kind: 'unknown' }
  // A port conflict is not the fault of the new flags, and the old ones may be harmful by now, such as a lower quota.
  if (await hasPortConflict(lastGood)) return { kind: 'unknown' }
  const changedOwnFlags = Object.keys(failedFlags).filter(name => !isEtcdSettingName(name))
  if (platform.orchestrator !== undefined && changedOwnFlags.length > 0) {
    const flagHint = `Check the flags that have changed since it last worked: ${changedOwnFlags.join(', ')}`
    return { kind: 'unknown', flagHint }
  }
  await updateMembership(memberDir, member, current => ({ ...current, failedFlags }))
  return { kind: 'repaired', cause: 'SettingsFailed', message: describeFallback(failedFlags) }
}

/**
 * Records the removal of a member whose etcd is stopped, and prepares an evicted learner to join again.
 * @returns undefined unless there is evidence of a removal
 */
export async function recordRemoval (
  context: RecoveryContext, member: AdmittedMember, flags: EtcdFlags
): Promise<Diagnosis | undefined> {
  const { memberDir } = context
  const peerTls = selectOutgoingTls(flags, 'peer')
  const evidence = await findRemovalEvidence(memberDir, peerTls, listInitialPeerUrls(flags))
  if (evidence === 'none') return undefined
  const wasLearner = member.phase !== 'joined' &&
    await wasNeverPromoted(memberDir.findEtcdDir(), member.memberId).catch(ignoreUnreadableData) === true
  if (wasLearner) {
    await applyRecoveryPlan(context, member, planRecovery('MemberRemoved', 'started'))
    return { kind: 'repaired', cause: 'MemberRemoved', message: 'the learner was evicted, and will join again' }
  }
  // Without authentication, the report may be forged. Like plain etcd, a voter then tries again when it is restarted.
  if (evidence === 'verified') await applyRecoveryPlan(context, member, planRecovery('MemberRemoved', 'joined'))
  return { kind: 'left' }
}

/** Returns the cause that etcd logged, if another attempt may succeed. Throws otherwise. */
async function recoverFromLog (
  context: JoinContext, { member, config, binary }: PreparedMember, exit: EtcdExit, flagHint: string | undefined
): Promise<ExitCause> {
  const cause = findExitCause(exit.lastLines)
  if (cause === undefined) {
    // This comes first, because a full disk can also truncate a file, and replacing the member would not cure it.
    if (isOutOfSpace(exit.lastLines)) throw new EtcdExitError(exit, DISK_FULL_HINT)
    await verifyData(config.etcdDataDir)
    if (flagHint !== undefined) {
      // For a flag that it does not know, etcd's last lines are only the end of its usage text.
      checkEtcdFlags(binary.path, config)
      throw new EtcdExitError(exit, flagHint)
    }
    const hint = 'Fix the cause that etcd names. If it names none, and this happens on every start, the data may be ' +
      `corrupt. ${corruptDataHint(member.memberId, context.platform.remedies)}`
    throw new EtcdExitError(exit, hasWal(config.etcdDataDir) ? hint : undefined)
  }
  const plan = planRecovery(cause, member.phase)
  await applyRecoveryPlan(context, member, plan)
  if (!plan.retry) throw new EtcdExitError(exit)
  if (cause === 'PeerUnreachable') await checkPeerTls(toPeerClientTls(config), listInitialPeerUrls(renderFlags(config)))
  return cause
}

async function applyRecoveryPlan (
  context: RecoveryContext, member: AdmittedMember, { moveDataAside, phase }: RecoveryPlan
): Promise<void> {
  // Move the data first. Otherwise a crash in between would leave data that the next run tries to adopt.
  if (moveDataAside) await moveEtcdDataAside(context)
  const recovered = phase === 'intended' ? withoutMembership(member) : { ...member, phase }
  await updateMember(context.memberDir, changeBetween(member, recovered))
}

function listInitialPeerUrls (flags: EtcdFlags): string[] {
  const urls = flags.get('initial-cluster')?.split(',').map(entry => entry.slice(entry.indexOf('=') + 1)) ?? []
  return urls.filter(url => url !== flags.get('initial-advertise-peer-urls'))
}
