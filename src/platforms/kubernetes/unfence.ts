/** `lockkeeper member unfence` in a pod, which withdraws the notices for all pods. */
import { RefusedError } from '../../lib/errors.ts'
import { prepareOrder } from '../../member/fencing/orders.ts'
import type { PreparedOrder } from '../../member/fencing/orders.ts'
import { timeAfter } from '../../member/fencing/rules.ts'
import { requireStopped, stopCluster } from '../../member/fencing/stop.ts'
import type { StopRequest } from '../../member/fencing/stop.ts'
import type { UnfenceRequest } from '../../member/platform.ts'
import type { Remedies } from '../../member/remedies.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'
import type { Claim } from './claim.ts'
import { chooseCluster, readNoticeFacts, updateFence } from './notices.ts'
import type { ReleaseObjects } from './objects.ts'
import { listRivalIds } from './rules.ts'

interface PodUnfence extends Pick<UnfenceRequest, 'isForced' | 'otherCaKey' | 'confirm'> {
  readonly memberDir: MemberDir
  readonly member: AdmittedMember
  /** The PEM key of the member's etcd CA. */
  readonly caKey: string
}

/**
 * Supersedes every cluster that has replaced the member's own, which lifts the fences of its pods and stops theirs.
 * Idempotent.
 * @returns the notices against those clusters. Empty if there was nothing to withdraw.
 * @throws RefusedError if a pod is ready, unless the request is forced
 */
export async function unfencePods (objects: ReleaseObjects, request: PodUnfence): Promise<PreparedOrder[]> {
  const { memberDir, member, caKey, otherCaKey, isForced, confirm } = request
  const { clusterId } = member
  const readRivalIds = async (claim: Claim | undefined): Promise<{ rivalIds: string[], earliestMs: number }> => {
    const { fence, claimed } = await readNoticeFacts(memberDir, member, claim)
    const notices = fence === undefined ? claimed : [...claimed, fence.notice]
    return { rivalIds: listRivalIds(clusterId, notices), earliestMs: timeAfter(notices, 0) }
  }
  const { rivalIds } = await readRivalIds((await objects.readClaim()).value)
  if (rivalIds.length === 0) return []
  if (isForced && (await objects.countPods()).ready > 0) {
    await confirm(`Stop cluster ${rivalIds.join(' and ')}, which is serving? Its data is kept, but not merged.`)
  }
  let orders: PreparedOrder[] = []
  await chooseCluster(objects, clusterId, async (claim, atMs) => {
    const { rivalIds, earliestMs } = await readRivalIds(claim)
    if (!isForced) await checkNoPodReady(objects, rivalIds)
    const sign = (key: string): PreparedOrder[] =>
      rivalIds.map(id => prepareOrder({ clusterId: id, caKey: key }, { ...member, caKey }, Math.max(atMs, earliestMs)))
    orders = sign(otherCaKey ?? caKey)
    // A pod trusts only its own CA, and the pods of both clusters must read the notice.
    const signed = otherCaKey === undefined ? orders : [...orders, ...sign(caKey)]
    return signed.map(({ notice }) => notice)
  })
  await updateFence(memberDir, member, (await objects.readClaim()).value)
  return orders
}

/**
 * Confirms that the clusters from {@link unfencePods} have stopped. A pod may be unable to read the claim.
 * @returns sentences on each of them
 * @throws LockkeeperError otherwise
 */
export async function stopSuccessors (
  orders: readonly PreparedOrder[], request: Omit<StopRequest, 'clusterId' | 'prepareOrders'>, remedies: Remedies
): Promise<string[]> {
  const outcomes: string[] = []
  for (const order of orders) {
    const { clusterId } = order.notice
    const result = await stopCluster({ ...request, clusterId, prepareOrders: async () => [order] })
    // The claim has already lifted the fence, so this command would have nothing left to do.
    outcomes.push(requireStopped(result, remedies, `run \`lockkeeper fence ${clusterId}\` in a ready pod`))
  }
  return outcomes
}

/** Readiness is only a hint, which is enough here, because a refusal changes nothing. */
async function checkNoPodReady (objects: ReleaseObjects, rivalIds: readonly string[]): Promise<void> {
  if ((await objects.countPods()).ready === 0) return
  throw new RefusedError(`refusing to unfence: a pod is ready, so cluster ${rivalIds.join(' or ')} is serving, and ` +
    'has the latest writes', {
    code: 'ClusterHasQuorum',
    evidence: ['This pod joins it by itself'],
    hint: 'To stop that cluster instead, back it up, and use --force'
  })
}
