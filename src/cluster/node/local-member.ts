/** Connects a server to the member on its host, which the server neither creates nor runs. */
import { isDeepStrictEqual } from 'node:util'
import { LockkeeperError, UsageError } from '../../lib/errors.ts'
import { repeatEvery } from '../../lib/poll.ts'
import type { Platform } from '../../member/platform.ts'
import { rejoinHint } from '../../member/remedies.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { ignoreInaccessible, readTrustedMember } from '../../member/state/discovery.ts'
import { readMemberInventory, readNodeInventory, selectActiveMember } from '../../member/state/inventory.ts'
import type { HostMember } from '../../member/state/inventory.ts'
import { isActive, readMoveAsideId } from '../../member/state/member-file.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { lockServerDir } from '../../server/backend.ts'
import type { BackendMember } from '../../server/backend.ts'
import type { Lifecycle } from '../../server/context.ts'

const CHANGE_POLL_INTERVAL_MS = 5_000

/**
 * Returns the member to serve, which need not be running.
 * @throws LockkeeperError with the code `MemberNotFound` if this host has none
 */
export async function openLocalMember (
  context: Lifecycle, platformFor: (memberDir: MemberDir) => Platform
): Promise<HostMember & Pick<BackendMember, 'changed'>> {
  const { flags } = context
  const memberDir = flags.memberDir === undefined ? undefined : new MemberDir(flags.memberDir)
  // Reject another user's member first. Commands run as that user, and fail if root has created the server's directory.
  const inventory = await (memberDir === undefined ? readNodeInventory(flags.dataDir) : readMemberInventory(memberDir))
  const found = selectActiveMember(inventory)
  if (found === undefined) throw await memberNotFoundError(memberDir === undefined ? undefined : platformFor(memberDir))
  await lockServerDir(context)
  const changed = watchForChange(found, context.shutdownSignal)
  changed.catch(() => undefined) // The caller awaits it only once the server has started.
  return { ...found, changed }
}

async function memberNotFoundError (platform: Platform | undefined): Promise<LockkeeperError> {
  const options = { code: 'MemberNotFound' } as const
  if (platform === undefined) {
    return new UsageError('cannot serve: this host has no member, and `serve` runs only the join API', {
      ...options,
      hint: 'For an existing etcd, specify --etcd-endpoints or --k0s. To run a member as well, use `lockkeeper run`: ' +
        'with a token to join a cluster, or after `lockkeeper init` to create one'
    })
  }
  const { memberDir, remedies } = platform
  const hint = rejoinHint(await readMoveAsideId(memberDir).catch(ignoreInaccessible), remedies)
  return new LockkeeperError(`cannot serve the member in ${memberDir.path}: it has not joined a cluster yet, or has ` +
    'left it', { ...options, hint: `${hint}. To attach to an existing etcd, specify --etcd-endpoints` })
}

/** Rejects if the member moves to another address or cluster, since the server reads those only at startup. */
async function watchForChange ({ memberDir, member }: HostMember, signal: AbortSignal): Promise<void> {
  const identify = ({ clusterId, peerUrl, etcd }: ActiveMember): unknown => [clusterId, peerUrl, etcd]
  await repeatEvery(CHANGE_POLL_INTERVAL_MS, signal, async () => {
    // A missing or unreadable member may come back unchanged. Meanwhile, the server reports that it is not ready.
    const current = await readTrustedMember(memberDir).catch(() => undefined)
    if (isActive(current) && !isDeepStrictEqual(identify(current), identify(member))) {
      throw new LockkeeperError(`the member in ${memberDir.path} has moved to another address or cluster`,
        { code: 'MemberChanged', hint: 'Restart the server' })
    }
  })
}
