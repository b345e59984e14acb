import { removeMember } from '../../admission/removal.ts'
import { DEFAULT_POLICY } from '../../admission/rules/policy.ts'
import type { Refusal, Wait } from '../../admission/rules/types.ts'
import { startViewCache } from '../../admission/view.ts'
import { toAdmissionDeps, withEtcd } from '../../etcd/connect.ts'
import { memberIdFromHex } from '../../lib/etcd.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import { MemberUsageError } from '../errors.ts'
import { loadMemberOptions } from '../etcd/access.ts'
import { describeUnrecognized, isUnrecognized } from '../identity/addresses.ts'
import type { Platform } from '../platform.ts'
import { isAdmitted, readMemberFile, writeMemberFile } from '../state/member-file.ts'
import type { MemberFile } from '../state/member-file.ts'
import { findRemovalEvidence } from './removal.ts'

/** Kept short because a removed member cannot release the join lock, so joiners must wait for the lease to expire. */
const LOCK_TTL_MS = 3_000

export type LeaveResult =
  | { readonly kind: 'left', readonly member: MemberFile, readonly alreadyLeft: boolean }
  /** No member was ever started from the directory. */
  | { readonly kind: 'not-found' }
  | Wait
  | Refusal

/**
 * Removes the local member, provided that the remaining voters keep quorum. Its etcd and its joiner then exit.
 * The local etcd must be running, because the other members may serve clients only on loopback.
 * @throws MemberUsageError if this host may be a copy, and the request would remove the original
 */
export async function leaveCluster (platform: Platform, timeoutMs: number): Promise<LeaveResult> {
  const { memberDir } = platform
  const member = await readMemberFile(memberDir)
  if (member?.phase === 'left') return { kind: 'left', member, alreadyLeft: true }
  if (!isAdmitted(member) || member.etcd === undefined) return { kind: 'not-found' }
  const memberId = memberIdFromHex(member.memberId)
  if (memberId === undefined) return { kind: 'not-found' }
  // A copy's own etcd has no quorum, and so cannot remove anything. Any other endpoint leads to the original.
  const mayReachOriginal = !isLoopback(urlHost(member.etcd.endpoint))
  if ((mayReachOriginal || member.original !== undefined) && await isUnrecognized(platform, member)) {
    const { message, remediation } = describeUnrecognized(platform, member)
    throw new MemberUsageError('DataCloned', `refusing to leave. ${message}. ${remediation}`)
  }
  const tls = member.etcd
  return withEtcd(await loadMemberOptions(member.etcd), async etcd => {
    const deps = toAdmissionDeps(etcd)
    const views = startViewCache(deps)
    try {
      await views.refresh()
      const policy = { ...DEFAULT_POLICY, lockTtlMs: LOCK_TTL_MS }
      const context = { deps, views, policy: () => policy, replicaId: 'leave' }
      const failure = await removeMember(context, memberId, 'the member is leaving the cluster', timeoutMs)
      if (failure !== undefined) {
        // After removing itself, etcd may stop before it responds, or report no quorum ("server stopped" on 3.5.16).
        const isAmbiguous = ['EtcdUnreachable', 'NoQuorum', 'QuorumUnknown'].includes(failure.reason)
        if (!isAmbiguous || await findRemovalEvidence(memberDir, tls) === 'none') return failure
      }
      await writeMemberFile(memberDir, { ...member, phase: 'left' })
      return { kind: 'left', member, alreadyLeft: false }
    } finally {
      await views.close()
    }
  })
}
