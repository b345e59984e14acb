/** `--move-aside`: gives up a member's data, so that this host can join as a new member. */
import { ApiConnectionError } from '../api/client.ts'
import { MemberUsageError } from '../errors.ts'
import { isListening, toLocalPeerUrl } from '../etcd/urls.ts'
import type { JoinEvent } from '../events.ts'
import { checkRestoreComplete, removeRestoreRecord } from '../fencing/restore-record.ts'
import { isUnrecognized } from '../identity/address-probe.ts'
import { moveEtcdDataAside } from '../state/directory.ts'
import {
  isAdmitted, readMemberFile, readMoveAsideId, removeMemberFile, updateMember, withoutMembership
} from '../state/member-file.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { readHolderUptimeMs } from '../storage/holder.ts'
import { isLocalPeerUrl } from './address-change.ts'
import type { JoinContext } from './context.ts'
import { dryRunReplacement } from './replacement.ts'

/**
 * Moves the existing member's data aside if `--move-aside` names that member. A service can safely pass the option on
 * every start, because the replacement member has a different ID.
 * @throws MemberUsageError if the member is still running
 * @throws RefusedError if the server refuses the token
 */
export async function applyMoveAside (context: JoinContext): Promise<void> {
  const { memberDir, moveAside } = context
  if (moveAside === undefined || moveAside !== await readMoveAsideId(memberDir)) return
  const token = await context.token() // If there is no token, fail before changing anything.
  const member = await readMemberFile(memberDir)
  // A server that does not respond has refused nothing, and the join waits for it.
  if (member !== undefined) await dryRunReplacement(context, member, token).catch(ignoreConnectionError)
  await moveMemberAside(context)
}

function ignoreConnectionError (error: unknown): void {
  if (!(error instanceof ApiConnectionError)) throw error
}

/**
 * Moves a member's data aside, so that the next start joins as a new member, with any other name or peer URL.
 * @throws MemberUsageError if the member is still running
 * @throws JoinError if a restore is half applied
 */
export async function moveMemberAside (
  context: Pick<JoinContext, 'memberDir' | 'platform' | 'name' | 'peerUrl' | 'extraFlags' | 'onEvent'>
): Promise<void> {
  const { memberDir, name, peerUrl, extraFlags } = context
  await checkRestoreComplete(memberDir)
  const member = await readMemberFile(memberDir)
  const mayBeCopy = isAdmitted(member) && await isUnrecognized(context.platform, member)
  const isLocal = member === undefined || (isLocalPeerUrl(member, extraFlags) && !mayBeCopy)
  if (member !== undefined && isLocal && await isListening(toLocalPeerUrl(member))) {
    throw new MemberUsageError('MemberRunning', 'cannot apply --move-aside: a process is listening at ' +
      member.peerUrl, { hint: 'If it is this member, stop it first' })
  }
  // An etcd that another tool runs has no state file.
  if (await readHolderUptimeMs(memberDir.findEtcdDir()) !== undefined) {
    throw new MemberUsageError('MemberRunning', `cannot apply --move-aside: an etcd is running on ${memberDir.path}`,
      { hint: 'Stop it first' })
  }
  await moveEtcdDataAside(context)
  // This abandons any unfinished restore. Its record holds CA keys, which the new member may not be granted.
  await removeRestoreRecord(memberDir)
  // The directory may be a copy from another host. Forget its identity so that the original is not reported as lost.
  if (!isLocal) await removeMemberFile(memberDir)
  if (member === undefined) return
  // A recorded membership is replaced in place, which needs its name and peer URL.
  const keepsIdentity = (name ?? member.node) === member.node && (peerUrl ?? member.peerUrl) === member.peerUrl
  const endsMembership = member.phase === 'left' || (isLocal && !keepsIdentity)
  if (!endsMembership) {
    // The operator has chosen a token, which may be for a restore that has brought the old CAs back.
    await updateMember(memberDir, current => current?.retiredCas && { ...current, retiredCas: undefined })
    return
  }
  await updateMember(memberDir, () => withoutMembership(member))
  if (isAdmitted(member) && member.phase !== 'left') context.onEvent(describeRemainingMember(member))
}

/** The cluster may have been replaced, or the state file copied, so the removal is left to the operator. */
function describeRemainingMember ({ node, memberId }: AdmittedMember): JoinEvent {
  const message = `the new member has another name or peer URL, so it does not replace ${node} (${memberId}). ` +
    'If `lockkeeper status` on a running node lists that ID as down or unreachable, and this host is not a clone, ' +
    `run \`lockkeeper member remove ${memberId}\` there`
  return { kind: 'warning', code: 'MemberNotReplaced', message }
}
