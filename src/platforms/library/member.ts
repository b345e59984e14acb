/** Starts a member for `requestMembership`, up to the point where the program runs etcd. */
import { checkServiceEnvironment, renderArgs, renderFlags } from '../../member/etcd/config.ts'
import type { JoinContext } from '../../member/join/context.ts'
import { startMember, withJoinContext } from '../../member/join/pipeline.ts'
import type { PreparedMember } from '../../member/join/runners/runner.ts'
import { requestSync } from '../../member/sync/schedule.ts'
import type { LibraryOptions } from './options.ts'
import { libraryPlatform } from './platform.ts'
import { watchPromotion } from './promotion.ts'
import { createLibraryRunner, requireStopped } from './runner.ts'
import { keepSyncing } from './sync.ts'

interface LibraryMember {
  readonly memberId: string
  readonly clusterId: string
  readonly clientUrl: string
  readonly etcdBinary: string
  readonly etcdArgs: readonly string[]
  readonly waitUntilVoter: () => Promise<void>
}

/**
 * Joins the cluster or resumes the existing member, and returns what its etcd needs to start.
 * @throws LockkeeperError, as `joinCluster` does
 */
export async function prepareMember (options: LibraryOptions): Promise<LibraryMember> {
  options.signal.throwIfAborted()
  checkServiceEnvironment()
  return withJoinContext({ ...options, platformFor: libraryPlatform }, createLibraryRunner, async context => {
    await requireStopped(context.memberDir)
    const run = async (_: JoinContext, prepared: PreparedMember): Promise<LibraryMember | 'retry'> =>
      await wasEvicted(context, prepared) ? 'retry' : handOver(context, prepared, options.timeoutMs)
    return startMember(context, { loadClientPhases: async () => import('../../member/join/client-phases.ts'), run })
  })
}

/**
 * Reports whether the data is that of an evicted learner, which may join again. The client does not see etcd exit, so
 * it looks for a removal before each start.
 * @throws MemberUsageError if the member was removed as a voter
 */
async function wasEvicted (context: JoinContext, { member, config }: PreparedMember): Promise<boolean> {
  if (config.initialCluster !== undefined) return false
  const { recordRemoval, removedError } = await import('../../member/join/phases/recover.ts')
  // A failure to look, as with an unreadable certificate, is no evidence.
  const removal = await recordRemoval(context, member, renderFlags(config)).catch(() => undefined)
  if (removal?.kind === 'left') throw removedError(context.platform, member)
  return removal !== undefined
}

async function handOver (context: JoinContext, prepared: PreparedMember, timeoutMs: number): Promise<LibraryMember> {
  const awaitVoter = watchPromotion(context, prepared, timeoutMs)
  // This waits for the rollback, and rejects.
  if (context.signal.aborted) await awaitVoter()
  const { member: { memberId, clusterId, clientUrl }, config, binary } = prepared
  // A new member has nothing to sync before its promotion, and should not load the etcd client while its etcd starts.
  keepSyncing(context, config.initialCluster === undefined ? 'now' : 'later')
  return {
    memberId,
    clusterId,
    clientUrl: config.advertiseClientUrls[0] ?? clientUrl,
    etcdBinary: binary.path,
    etcdArgs: renderArgs(config),
    async waitUntilVoter () {
      await awaitVoter()
      await requestSync(context.memberDir)
      keepSyncing(context, 'now')
    }
  }
}
