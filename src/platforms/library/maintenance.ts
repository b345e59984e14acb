/** Lets the program of `runMember` begin and end its member's turn to be down. */
import type { AdmissionContext } from '../../admission/context.ts'
import { beginMaintenance, describeSelf, endMaintenance } from '../../admission/maintenance.ts'
import type { Begun, Ended, WaitOptions } from '../../admission/maintenance.ts'
import type { Refusal, Wait } from '../../admission/rules/types.ts'
import { DEFAULT_REASON } from '../../admission/state/pause.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { memberIdFromHex } from '../../lib/etcd.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { REASON_CODES } from '../../lib/reasons.ts'
import { describeResponse, repeatWhileWaiting, sendMaintenance } from '../../member/api/client.ts'
import type { MaintenanceCall } from '../../member/api/client.ts'
import { loadMemberOptions } from '../../member/etcd/access.ts'
import { withAdmission } from '../../member/etcd/admission.ts'
import { readClusterCache } from '../../member/state/cluster-cache.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { memberCredentials } from '../../member/state/member-file.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'

type Operation = (context: AdmissionContext, memberId: MemberId) => Promise<Begun | Ended | Wait | Refusal>

/**
 * Waits until the member may go down, and takes its turn.
 * @throws LockkeeperError if it has got none, or the signal's reason
 */
export async function beginOwnTurn (
  memberDir: MemberDir, member: ActiveMember, options: WaitOptions, reason = DEFAULT_REASON
): Promise<void> {
  const request = { user: describeSelf(member.node), reason, allowOutage: false }
  const operation: Operation = async (context, memberId) => beginMaintenance(context, { ...request, memberId }, options)
  await run(memberDir, member, operation, { method: 'PUT', payload: { reason } }, options)
}

/**
 * Waits until the member has caught up, and ends any turn that it has taken itself.
 * @throws LockkeeperError if the turn remains, or the signal's reason
 */
export async function endOwnTurn (memberDir: MemberDir, member: ActiveMember, options: WaitOptions): Promise<void> {
  const request = { holder: describeSelf(member.node), force: false }
  const operation: Operation = async (context, memberId) => endMaintenance(context, { ...request, memberId }, options)
  await run(memberDir, member, operation, { method: 'DELETE' }, options)
}

/** Uses the member's own etcd. In an attached cluster with authentication, only the servers have a login. */
async function run (
  memberDir: MemberDir, member: ActiveMember, operation: Operation, call: MaintenanceCall, options: WaitOptions
): Promise<void> {
  const failure = `cannot ${call.method === 'PUT' ? 'begin' : 'end'} the maintenance of ${member.node}`
  const memberId = memberIdFromHex(member.memberId)
  if (memberId === undefined) throw new LockkeeperError(`${failure}: its ID is invalid`, { code: 'MemberNotFound' })
  options.signal?.throwIfAborted()
  const result = await withAdmission(await loadMemberOptions(member), async context => operation(context, memberId))
  if (result.kind === 'begun' || result.kind === 'ended') return
  const credentials = memberCredentials(member, (await readClusterCache(memberDir)).servers)
  if (result.reason !== 'EtcdPermissionDenied' || credentials === undefined) {
    throw new LockkeeperError(`${failure}: ${result.detail}`, { code: result.reason })
  }
  const response = await repeatWhileWaiting(
    async requestOptions => sendMaintenance(credentials, member.memberId, call, requestOptions), options)
  if (response.status === 200 || response.status === 204) return
  const code = REASON_CODES.find(reason => reason === response.problem.reason)
  throw new LockkeeperError(`${failure}: ${describeResponse(response)}`, code && { code })
}
