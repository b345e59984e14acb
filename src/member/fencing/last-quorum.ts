import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { withMemberEtcd } from '../etcd/access.ts'
import type { MemberDir } from '../state/directory.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { readHolderUptimeMs } from '../storage/holder.ts'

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
