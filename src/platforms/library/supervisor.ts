/**
 * Runs a member for `runMember`: `lockkeeper join`, which a rotation can restart, and a program can stop or remove.
 * Whatever needs the etcd client is loaded on demand, so that a new member asks for its turn sooner.
 */
import * as durable from '../../lib/durable.ts'
import { hasErrorCode } from '../../lib/errors.ts'
import { JoinError, UrgentStop } from '../../member/errors.ts'
import type { JoinOptions } from '../../member/join/context.ts'
import type { ClientPhasesLoader } from '../../member/join/pipeline.ts'
import { runJoin } from '../../member/join/run.ts'
import { forwardEtcdLine } from '../../member/join/runners/child-process.ts'
import type { Platform } from '../../member/platform.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { readMoveAsideId } from '../../member/state/member-file.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { runSuspendable } from '../process/suspendable.ts'
import type { LibraryOptions } from './options.ts'
import { libraryPlatform } from './platform.ts'

/** The default of `lockkeeper leave`. */
const LEAVE_TIMEOUT_MS = 60_000

const loadClientPhases: ClientPhasesLoader = async () => import('../../member/join/client-phases.ts')
const backUpIfDue: JoinOptions['backUpIfDue'] = async (...args) => {
  const schedule = await import('../../cluster/backup/schedule.ts')
  return schedule.backUpIfDue(...args)
}

interface SupervisedMember {
  /** Returns the state with which etcd last became ready. */
  readonly readState: () => ActiveMember
  /** Settles once etcd has exited and the directory is unlocked. It resolves only if the program has asked for that. */
  readonly closed: Promise<void>
  /** Never rejects. */
  readonly stop: () => Promise<void>
  /** @throws LockkeeperError if the member could not leave. It then goes on running. */
  readonly leave: () => Promise<void>
}

/**
 * Joins the cluster or restarts the existing member, and resolves once it is a voter with a leader.
 * @throws LockkeeperError as `joinCluster` does, or the signal's reason. etcd has exited by then.
 */
export async function superviseMember (options: LibraryOptions): Promise<SupervisedMember> {
  options.signal.throwIfAborted()
  const platform = libraryPlatform(new MemberDir(options.dataDir))
  const stopping = new AbortController()
  const signal = AbortSignal.any([options.signal, stopping.signal])
  let state: ActiveMember
  let onFirstReady = (): void => undefined
  const ready = new Promise<'ready'>(resolve => { onFirstReady = () => { resolve('ready') } })
  const ended = runUntilEnded({ ...options, signal }, platform, member => {
    state = member
    onFirstReady()
  })
  // A member that is ready is no longer rolled back, so the program must get it even if it has aborted since.
  if (await Promise.race([ready, ended]) !== 'ready') signal.throwIfAborted()

  /** The attempt to leave that is under way, or has succeeded. */
  let leaving: Promise<void> | undefined
  const exited = ended.catch(() => undefined)
  async function leave (): Promise<void> {
    const { eraseKeysAfterLeaving } = await import('../../cluster/erasure/erase-keys.ts')
    await removeOwnMember(platform, options)
    // A member that has left has no leadership to hand over.
    stopping.abort(new UrgentStop())
    await exited
    const notes = await eraseKeysAfterLeaving(platform.memberDir)
    if (notes.length > 0) options.warn(`${state.node} has left its cluster. ${notes.join(' ')}`)
  }
  async function waitUntilClosed (): Promise<void> {
    await exited
    // etcd exits as soon as it is removed, which may be before the removal is confirmed.
    const hasLeft = await leaving?.then(() => true, () => false)
    if (hasLeft !== true) await ended
  }
  return {
    readState: () => state,
    closed: waitUntilClosed(),
    async stop () {
      stopping.abort()
      await exited
    },
    async leave () {
      leaving ??= leave().catch((error: unknown) => {
        leaving = undefined
        throw error
      })
      await leaving
    }
  }
}

/**
 * Runs the member until the signal aborts.
 * @param onReady called after each start, once the member is a voter with a leader
 * @throws LockkeeperError if it ends for another cause
 */
async function runUntilEnded (
  options: LibraryOptions, platform: Platform, onReady: (member: ActiveMember) => void
): Promise<void> {
  const { dataDir, signal, warn, onEtcdLog: onEtcdLine = forwardEtcdLine } = options
  const joinOptions = { ...options, platformFor: () => platform, backUpIfDue, onEtcdLine, onReady }
  let isOwnDirectory = true
  try {
    const outcome = await runSuspendable(dataDir, {
      signal,
      run: async signal => runJoin({ ...joinOptions, signal }, loadClientPhases),
      onSuspended () { warn('a CA rotation has stopped etcd; it starts again at once') }
    })
    if (outcome === 'locked') {
      throw new JoinError('DataDirLocked', `cannot lock ${dataDir}: another controller is running its member`,
        { hint: 'Stop that one, or change `dataDir`' })
    }
  } catch (error) {
    // Another controller's directory is empty for a moment while several contend for its lock.
    isOwnDirectory = !hasErrorCode(error, 'DataDirLocked')
    if (!signal.aborted) throw error
  } finally {
    // Best effort: rmdir succeeds only if the join left the directory empty.
    if (isOwnDirectory) await durable.rmdir(dataDir).catch(() => undefined)
  }
  if (signal.aborted) return
  const { removedError } = await import('../../member/join/phases/recover.ts')
  throw removedError(platform, { node: options.name, memberId: await readMoveAsideId(platform.memberDir) })
}

async function removeOwnMember (platform: Platform, { onEvent, warn }: LibraryOptions): Promise<void> {
  const onWait = (detail: string): void => { onEvent({ kind: 'waiting', reason: 'Leaving', detail }) }
  const { leaveCluster, leaveError } = await import('../../member/leave/leave.ts')
  const result = await leaveCluster(platform, { timeoutMs: LEAVE_TIMEOUT_MS, onWait, onUnsynced: warn })
  if (result.kind === 'left') return
  if (result.kind !== 'not-found') throw leaveError(result)
  throw new JoinError('MemberNotFound', `cannot leave: ${platform.memberDir.path} no longer has a member`,
    { hint: 'Run `lockkeeper member remove NAME` on a running node' })
}
