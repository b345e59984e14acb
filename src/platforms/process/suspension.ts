/**
 * Lets `restore` or `cert rotate-ca` stop the node that `lockkeeper run` is running, without ending that process. In a
 * container it is the main process, and the command would end with it.
 * The client's `runMember` takes the side of `run`.
 *
 * Each side takes its own lock in the node's directory, and then looks at the other's. So at least one sees the other.
 */
import { systemClock } from '../../lib/clock.ts'
import type { Clock } from '../../lib/clock.ts'
import { isLocked, tryLock, tryLockDirectory } from '../../lib/directory-lock.ts'
import { errorCode, errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { pollUntil, repeatEvery } from '../../lib/poll.ts'

/** `restore` has this lock for as long as the node must stay stopped. */
export const SUSPEND_LOCK = 'hold'
/** `run` has this lock while it uses the node's files. */
const NODE_LOCK = 'node'
/** Outside a pod, `run` has this lock until it exits, so a restore knows whether it will start the node again. */
export const RUN_LOCK = 'run'

export const SUSPEND_POLL_MS = 500
const STOP_POLL_MS = 200

type Unlock = () => void

/** The locks of a node's directory, as `run` uses them. See src/lib/directory-lock.ts. */
export interface NodeLocks {
  readonly clock: Clock
  readonly tryLock: (name: string) => Promise<Unlock | undefined>
  readonly isLocked: (name: string) => Promise<boolean>
}

/** Returns the locks of a directory. A full or read-only disk does not keep the node from starting. */
export function openNodeLocks (nodeDir: string): NodeLocks {
  return {
    clock: systemClock,
    tryLock: async name => tryLockDirectory(nodeDir, name),
    isLocked: async name => isLocked(nodeDir, name)
  }
}

/**
 * Reserves the node's files for `run`, unless the node is suspended or they are in use.
 * @param onSuspend called once a restore needs the files. The caller must then stop the node, and release them.
 */
export async function tryUseNode (locks: NodeLocks, onSuspend: () => void): Promise<Unlock | undefined> {
  const unlock = await locks.tryLock(NODE_LOCK)
  if (unlock === undefined) return undefined
  const released = new AbortController()
  function release (): void {
    released.abort()
    unlock?.()
  }

  let isSuspended = true
  try {
    isSuspended = await locks.isLocked(SUSPEND_LOCK)
  } finally {
    if (isSuspended) release()
  }
  if (isSuspended) return undefined
  void repeatEvery(SUSPEND_POLL_MS, released.signal, async () => {
    // An error is no reason to stop a member. The restore waits until this side has seen its lock.
    if (await locks.isLocked(SUSPEND_LOCK).catch(() => false)) onSuspend()
  }, locks.clock)
  return release
}

/** The side of `restore`. The suspension ends with this process at the latest. */
export class Suspension {
  readonly #nodeDir: string
  #unlock: Unlock | undefined

  constructor (nodeDir: string) {
    this.#nodeDir = nodeDir
  }

  /** Resolves once `run` has stopped the node, if it was running. Idempotent. */
  async take (signal: AbortSignal): Promise<void> {
    await pollUntil(async () => {
      this.#unlock ??= await tryLock(this.#nodeDir, SUSPEND_LOCK)
      if (this.#unlock === undefined) return false
      return !await isLocked(this.#nodeDir, NODE_LOCK)
    }, { intervalMs: STOP_POLL_MS, signal })
    if (!signal.aborted) return
    const cause: unknown = signal.reason
    throw new LockkeeperError(`${errorMessage(cause)} while waiting for the process that runs the member to stop it`,
      { code: errorCode(cause), cause, hint: 'If that process is paused or hangs, end it' })
  }

  /** Lets `run` start the node again. Idempotent. */
  release (): void {
    this.#unlock?.()
    this.#unlock = undefined
  }
}
