/** The checks of `install member --rejoin`, which replaces this host's member with a new one. */
import { listServers } from '../../../api/tokens/join-token.ts'
import type { JoinToken } from '../../../api/tokens/join-token.ts'
import type { PlanContext } from '../../../cluster/plan/context.ts'
import { systemClock } from '../../../lib/clock.ts'
import { describeResponse } from '../../../member/api/client.ts'
import { JoinError, MemberUsageError } from '../../../member/errors.ts'
import type { ExtraFlags } from '../../../member/etcd/config.ts'
import { checkVoter } from '../../../member/etcd/local-status.ts'
import { assessFence, observeStopped, pollPeers } from '../../../member/fencing/fence.ts'
import { dryRunReplacement } from '../../../member/join/replacement.ts'
import { findRemovalEvidence } from '../../../member/leave/removal.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import { asMemberOwner, isAdmitted } from '../../../member/state/member-file.ts'
import type { MemberFile } from '../../../member/state/member-file.ts'
import { systemdPlatform } from '../platform.ts'
import { findDirInUse } from './running.ts'

/** One per attempt. A check can fall into an election, and a slow member must not be taken for a broken one. */
const HEALTH_CHECK_TIMEOUTS_MS = [1_000, 1_000, 8_000]
const HEALTH_CHECK_INTERVAL_MS = 1_000
const HEALTHY_HINT = 'If an interrupted run has replaced it, finish that with `lockkeeper install member`'
const REJOIN_RUNBOOK = '"A member was fenced or removed" in docs/runbooks.md'

interface RejoinRequest {
  /** The value of --name. */
  readonly name?: string | undefined
  readonly extraFlags: ExtraFlags
  readonly token: JoinToken
}

/**
 * Checks that the token's cluster can admit a replacement, and that the local member is of no use to its own cluster.
 * @throws MemberUsageError with the code `MemberHealthy`
 * @throws LockkeeperError if the token is refused, or its cluster is unavailable
 */
export async function checkCanRejoin (
  memberDir: MemberDir,
  member: MemberFile,
  { name, extraFlags, token }: RejoinRequest,
  { signal }: PlanContext
): Promise<void> {
  const { node, clusterId = 'unknown' } = member
  const platform = systemdPlatform(memberDir)
  // Without quorum there is no cluster to rejoin, and this member's data may be needed to restore one.
  const dryRun = await dryRunReplacement({ platform, name, signal }, member, token)
  // Neither a proxy's page nor a rate limit says anything about the cluster.
  const isFromJoinApi = dryRun.body.verdict !== undefined || dryRun.problem.reason !== undefined
  if (!isFromJoinApi || dryRun.status === 429 || dryRun.status >= 500) {
    const runbook = dryRun.problem.reason === 'NoQuorum' ? '"Quorum is lost" in docs/runbooks.md' : undefined
    throw new JoinError('ServerUnavailable', `cannot rejoin: ${describeResponse(dryRun)}`, { runbook })
  }
  // A superseded member looks healthy for as long as no notice has reached it.
  if (await asMemberOwner(memberDir, async () => isSuperseded(memberDir, member, token))) return
  // A removed member looks healthy until it has applied its removal.
  if (await asMemberOwner(memberDir, async () => hasVerifiedRemoval(memberDir, member))) return
  for (const timeoutMs of HEALTH_CHECK_TIMEOUTS_MS) {
    if (await findDirInUse(memberDir) === undefined) return
    const voter = await asMemberOwner(memberDir, async () => checkVoter(platform, extraFlags, timeoutMs))
    if (voter.ok) {
      const message = `refusing to rejoin: ${node} is a healthy voter in cluster ${clusterId}`
      throw new MemberUsageError('MemberHealthy', message, { hint: HEALTHY_HINT, runbook: REJOIN_RUNBOOK })
    }
    await systemClock.sleep(HEALTH_CHECK_INTERVAL_MS)
  }
}

async function hasVerifiedRemoval (memberDir: MemberDir, { etcd: tls }: MemberFile): Promise<boolean> {
  if (tls === undefined) return false
  // A rejoin also repairs a member whose certificates or data are unreadable.
  return await findRemovalEvidence(memberDir, tls).catch(() => 'none') === 'verified'
}

/** Reports whether the member is fenced, or a notice would keep it from starting. */
async function isSuperseded (memberDir: MemberDir, member: MemberFile, token: JoinToken): Promise<boolean> {
  if (!isAdmitted(member)) return false
  const evidence = await pollPeers(memberDir, member, { extraServers: listServers(token) })
  return (await assessFence(memberDir, member, evidence, observeStopped())).kind === 'stop'
}
