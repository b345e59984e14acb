/** `lockkeeper member unfence` in a pod, which withdraws the notices for all pods. */
import { RefusedError } from '../../lib/errors.ts'
import { signNotice } from '../fencing/notice.ts'
import { timeAfter } from '../fencing/rules.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import type { Claim } from './claim.ts'
import { chooseCluster, readNoticeFacts, updateFence } from './notices.ts'
import type { ReleaseObjects } from './objects.ts'
import { listRivalIds } from './rules.ts'

export interface PodUnfence {
  readonly dataDir: string
  readonly member: AdmittedMember
  /** The PEM key of the member's etcd CA. */
  readonly caKey: string
  /** Also stops a cluster that is serving. */
  readonly isForced: boolean
}

/**
 * Supersedes every cluster that has replaced the member's own, which lifts the fences of its pods and stops theirs.
 * Idempotent.
 * @returns false if there was nothing to withdraw
 * @throws RefusedError if a pod is ready, unless the request is forced
 */
export async function unfencePods (objects: ReleaseObjects, request: PodUnfence): Promise<boolean> {
  const { dataDir, member, caKey, isForced } = request
  const { clusterId, peerUrl } = member
  const findRivals = async (claim: Claim | undefined): Promise<{ rivalIds: string[], earliestMs: number }> => {
    const { fence, claimed } = await readNoticeFacts(dataDir, member, claim)
    const notices = fence === undefined ? claimed : [...claimed, fence.notice]
    return { rivalIds: listRivalIds(clusterId, notices), earliestMs: timeAfter(notices, 0) }
  }
  const { rivalIds } = await findRivals((await objects.readClaim()).value)
  if (rivalIds.length === 0) return false
  await chooseCluster(objects, clusterId, async (claim, atMs) => {
    const { rivalIds, earliestMs } = await findRivals(claim)
    if (!isForced) await checkNoPodReady(objects, rivalIds)
    const issuedAt = new Date(Math.max(atMs, earliestMs)).toISOString()
    return rivalIds.map(id => signNotice({ clusterId: id, supersededBy: clusterId, peerUrl, issuedAt }, caKey))
  })
  await updateFence(dataDir, member, (await objects.readClaim()).value)
  return true
}

/** Readiness is only a hint, which is enough here, because a refusal changes nothing. */
async function checkNoPodReady (objects: ReleaseObjects, rivalIds: readonly string[]): Promise<void> {
  if ((await objects.countPods()).ready === 0) return
  throw new RefusedError(`refusing to unfence: a pod is ready, so cluster ${rivalIds.join(' or ')} is serving, and ` +
    'has the latest writes. This pod joins it by itself. To stop that cluster instead, back it up, and use --force',
  { code: 'ClusterHasQuorum' })
}
