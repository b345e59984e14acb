import { removeMember } from '../../admission/removal.ts'
import type { RemovalOptions } from '../../admission/removal.ts'
import { DEFAULT_POLICY } from '../../admission/rules/policy.ts'
import { mustWait } from '../../admission/rules/types.ts'
import type { Refusal, Wait } from '../../admission/rules/types.ts'
import { startViewCache } from '../../admission/view.ts'
import { toAdmissionDeps, withEtcd } from '../../etcd/connect.ts'
import type { EtcdOptions } from '../../etcd/connect.ts'
import { LockkeeperError, RefusedError } from '../../lib/errors.ts'
import { memberIdFromHex } from '../../lib/etcd.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { ApiConnectionError, deleteOwnVoter, describeResponse, repeatWhileWaiting } from '../api/client.ts'
import { MemberUsageError } from '../errors.ts'
import { loadMemberOptions } from '../etcd/access.ts'
import { isUnrecognized } from '../identity/address-probe.ts'
import { describeUnrecognized } from '../identity/addresses.ts'
import type { Platform } from '../platform.ts'
import { readClusterCache } from '../state/cluster-cache.ts'
import { isAdmitted, memberCredentials, readMemberFile, updateMembership } from '../state/member-file.ts'
import type { AdmittedMember, MemberFile } from '../state/member-file.ts'
import { findRemovalEvidence } from './removal.ts'

/** Kept short because a removed member cannot release the join lock, so joiners must wait for the lease to expire. */
const LOCK_TTL_MS = 3_000

export const RETRY_REMOVAL_HINT = 'Try again once that is resolved. `lockkeeper status` has the details'
const STOPPED_MEMBER_HINT = 'Only a running voter can leave. Start the member as usual, and wait until it is a ' +
  'voter. To remove a stopped member instead, run `lockkeeper member remove NAME` on a running node'

type WaitOptions = Pick<RemovalOptions, 'timeoutMs' | 'onWait' | 'onUnsynced'>

interface Left {
  readonly kind: 'left'
  readonly member: MemberFile
  readonly alreadyLeft: boolean
  /** The URLs at which the member served clients. */
  readonly clientUrls: readonly string[]
}

type LeaveResult =
  | Left
  /** No member was ever started from the directory. */
  | { readonly kind: 'not-found' }
  | Wait
  | Refusal

/**
 * Removes the local member, provided that the remaining voters keep quorum. Its etcd and its joiner then exit.
 * The local etcd must be running, because the other members may serve clients only on loopback.
 * @throws MemberUsageError if this host may be a copy, and the request would remove the original
 */
export async function leaveCluster (platform: Platform, options: WaitOptions): Promise<LeaveResult> {
  const { memberDir } = platform
  const member = await readMemberFile(memberDir)
  if (member?.phase === 'left') return { kind: 'left', member, alreadyLeft: true, clientUrls: [member.clientUrl] }
  if (!isAdmitted(member) || member.etcd === undefined) return { kind: 'not-found' }
  const memberId = memberIdFromHex(member.memberId)
  if (memberId === undefined) return { kind: 'not-found' }
  // A copy's own etcd has no quorum, and so cannot remove anything. Any other endpoint leads to the original.
  const mayReachOriginal = !isLoopback(urlHost(member.etcd.endpoint))
  if (mayReachOriginal || member.original !== undefined) await rejectIfCopy(platform, member)

  const etcdOptions = await loadMemberOptions({ ...member, etcd: member.etcd })
  const attempt = await leaveThroughEtcd(etcdOptions, memberId, options)
  const lacksLogin = attempt.failure?.reason === 'EtcdPermissionDenied' && member.standalone !== true
  const failure = lacksLogin ? await leaveThroughServer(platform, member, options) : attempt.failure
  if (failure !== undefined) {
    // After removing itself, etcd may stop before it responds, or report no quorum ("server stopped" on 3.5.16).
    const isAmbiguous = lacksLogin || ['EtcdUnreachable', 'NoQuorum', 'QuorumUnknown'].includes(failure.reason)
    if (!isAmbiguous || await findRemovalEvidence(memberDir, member.etcd) === 'none') return failure
  }
  await updateMembership(memberDir, member, current => ({ ...current, phase: 'left' }))
  const clientUrls = attempt.advertisedUrls.length > 0 ? attempt.advertisedUrls : [member.clientUrl]
  return { kind: 'left', member, alreadyLeft: false, clientUrls }
}

/** Returns the error for a member that could not leave. */
export function leaveError ({ kind, reason, detail }: Wait | Refusal): LockkeeperError {
  if (kind === 'refuse') return new RefusedError(detail, { code: reason })
  const hint = reason === 'EtcdUnreachable' ? STOPPED_MEMBER_HINT : RETRY_REMOVAL_HINT
  return new LockkeeperError(detail, { code: reason, hint })
}

async function rejectIfCopy (platform: Platform, member: AdmittedMember): Promise<void> {
  if (!await isUnrecognized(platform, member)) return
  const { message, remediation } = describeUnrecognized(platform, member)
  throw new MemberUsageError('DataCloned', 'refusing to leave', { evidence: [message], hint: remediation })
}

async function leaveThroughEtcd (
  etcdOptions: EtcdOptions, memberId: MemberId, waitOptions: WaitOptions
): Promise<{ readonly failure: Wait | Refusal | undefined, readonly advertisedUrls: readonly string[] }> {
  return withEtcd(etcdOptions, async etcd => {
    const deps = toAdmissionDeps(etcd)
    const views = startViewCache(deps)
    try {
      const view = await views.refresh()
      const advertisedUrls = view?.members.find(({ id }) => id === memberId)?.clientUrls ?? []
      const policy = { ...DEFAULT_POLICY, lockTtlMs: LOCK_TTL_MS }
      const context = { deps, views, policy: () => policy, replicaId: 'leave' }
      const options = { ...waitOptions, user: describeInvoker(), confirmsOutage: true, awaitsSync: true }
      const failure = await removeMember(context, memberId, 'the member is leaving the cluster', options)
      return { failure, advertisedUrls }
    } finally {
      await views.close()
    }
  })
}

/** Asks a server for the removal. In an attached cluster with authentication, only the servers have a login. */
async function leaveThroughServer (
  platform: Platform, member: AdmittedMember, options: WaitOptions
): Promise<Wait | undefined> {
  const fail = (cause: string): Wait => mustWait('EtcdPermissionDenied', 'cannot leave: this host has no login to ' +
    `etcd, and ${cause}. Run \`lockkeeper member remove ${member.memberId}\` on a host that runs a server`)
  const credentials = memberCredentials(member, (await readClusterCache(platform.memberDir)).servers)
  if (credentials === undefined) return fail('it has no credentials for a server')
  await rejectIfCopy(platform, member)

  try {
    const response = await repeatWhileWaiting(
      async requestOptions => deleteOwnVoter(credentials, member.memberId, requestOptions), options)
    if (response.status === 204) return undefined
    return fail(`the server did not confirm the removal (${describeResponse(response)})`)
  } catch (error) {
    if (!(error instanceof ApiConnectionError)) throw error
    return fail(`no server responded (${error.message})`)
  }
}
