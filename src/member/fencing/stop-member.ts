/** Stops the member on this host for a fence. */
import { waitAtMost } from '../../lib/poll.ts'
import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { FenceNotice } from '../api/fence-schemas.ts'
import { withMemberEtcd } from '../etcd/access.ts'
import { discardLastGood } from '../state/directory.ts'
import type { MemberDir } from '../state/directory.ts'
import { withMemberLock } from '../state/member-file.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { killDataDirHolder, readHolderUptimeMs } from '../storage/holder.ts'
import { readQuorumAtMs, storeFence } from './files.ts'
import { issueTimeMs } from './rules.ts'
import type { Fence } from './rules.ts'

const LOCK_WAIT_MS = 2_000

/**
 * Kills a member's etcd, and keeps it from starting. Touches no data. Idempotent.
 * @param isDue repeats the decision under the lock, because an operator may have lifted the fence since
 * @returns false if the fence was no longer due
 * @throws Error if the fence cannot be stored. etcd is killed regardless.
 */
export async function fenceMember (
  memberDir: MemberDir, member: AdmittedMember, fence: Fence, isDue = async (): Promise<boolean> => true
): Promise<boolean> {
  // This is only reported, so a failure must not prevent the stop.
  const hadQuorum = await hasHadQuorum(memberDir, member, fence.notice).catch(() => false)
  async function apply (): Promise<boolean> {
    if (!await isDue()) return false
    await storeFence(memberDir, member, fence, hadQuorum)
    await killDataDirHolder(memberDir.findEtcdDir())
    return true
  }
  let applied: Promise<boolean> | undefined
  const applyOnce = async (): Promise<boolean> => applied ??= apply()
  // A process that is suspended while it holds the lock must not keep a superseded member serving.
  await waitAtMost(LOCK_WAIT_MS, withMemberLock(memberDir, applyOnce).catch(() => undefined))
  try {
    return await applyOnce()
  } catch (error) {
    // Even on a full disk, this keeps etcd.service from starting the member by itself.
    await discardLastGood(memberDir).finally(async () => killDataDirHolder(memberDir.findEtcdDir()))
    throw error
  }
}

async function hasHadQuorum (memberDir: MemberDir, member: AdmittedMember, notice: FenceNotice): Promise<boolean> {
  if (await readQuorumAtMs(memberDir, member) > issueTimeMs(notice)) return true
  return hasHadQuorumSince(memberDir, member, issueTimeMs(notice))
}

/**
 * Reports whether the local etcd shows that it has had quorum since a time. False also means that this is unknown.
 * @param sinceMs in milliseconds since the epoch
 */
export async function hasHadQuorumSince (
  memberDir: MemberDir, { node, clusterId, etcd }: AdmittedMember, sinceMs: number
): Promise<boolean> {
  const uptimeMs = await readHolderUptimeMs(memberDir.findEtcdDir())
  if (uptimeMs === undefined || etcd === undefined) return false
  const status = await withMemberEtcd({ node, clusterId, etcd }, async ({ client }) => {
    return client.unary('Maintenance.Status', {}, { timeoutMs: PROBE_TIMEOUT_MS })
  })
  if (!status.ok) return false
  const hasLeader = status.value.leader !== '0'
  // etcd responds to no client until it has had quorum once. It may have lost it since, because a peer was fenced.
  const hasStartedSince = Date.now() - uptimeMs > sinceMs
  return hasLeader || hasStartedSince
}
