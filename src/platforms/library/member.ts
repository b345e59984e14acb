/** Starts a member for `lockkeeper/client`, up to the point where the program runs etcd. */
import { checkServiceEnvironment, renderArgs } from '../../member/etcd/config.ts'
import type { JoinContext } from '../../member/join/context.ts'
import { startMember, withJoinContext } from '../../member/join/pipeline.ts'
import type { PreparedMember } from '../../member/join/runners/runner.ts'
import { requestSync } from '../../member/sync/schedule.ts'
import type { LibraryOptions } from './options.ts'
import { createLibraryRunner, libraryPlatform } from './platform.ts'
import { watchPromotion } from './promotion.ts'
import { keepSyncing } from './sync.ts'

export interface LibraryMember {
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
    const run = async (_: JoinContext, prepared: PreparedMember): Promise<LibraryMember> =>
      handOver(context, prepared, options.timeoutMs)
    return startMember(context, { loadRestartPhases: async () => import('../../member/join/restart.ts'), run })
  })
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
