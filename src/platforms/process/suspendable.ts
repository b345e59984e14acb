/** Runs a member in this process, and stops it for as long as a command suspends it. See suspension.ts. */
import * as durable from '../../lib/durable.ts'
import { pollUntil } from '../../lib/poll.ts'
import { UrgentStop } from '../../member/errors.ts'
import { openNodeLocks, RUN_LOCK, SUSPEND_LOCK, SUSPEND_POLL_MS, tryUseNode } from './suspension.ts'
import type { NodeLocks } from './suspension.ts'

interface Suspendable {
  readonly signal: AbortSignal
  /** Runs the member until it ends, or the given signal aborts. It is called again after each suspension. */
  readonly run: (signal: AbortSignal) => Promise<void>
  readonly onSuspended: () => void
}

/**
 * Runs a member until it ends by itself, or `signal` aborts.
 * @returns `locked` if another process is running the one in `nodeDir`
 */
export async function runSuspendable (nodeDir: string, member: Suspendable): Promise<'ended' | 'locked'> {
  const { signal, onSuspended } = member
  await durable.mkdir(nodeDir, 0o700)
  const locks = openNodeLocks(nodeDir)
  const unlock = await locks.tryLock(RUN_LOCK)
  if (unlock === undefined) return 'locked'
  try {
    while (!signal.aborted && await runUntilSuspended(locks, member) === 'suspended') {
      onSuspended()
      await waitUntilResumed(locks, signal)
    }
    return 'ended'
  } finally {
    unlock()
  }
}

async function runUntilSuspended (locks: NodeLocks, { signal, run }: Suspendable): Promise<'suspended' | 'ended'> {
  const suspended = new AbortController()
  const release = await tryUseNode(locks, () => { suspended.abort(new UrgentStop()) })
  if (release === undefined) return 'suspended'
  try {
    await run(AbortSignal.any([signal, suspended.signal]))
  } catch (error) {
    if (!suspended.signal.aborted) throw error
  } finally {
    release()
  }
  return suspended.signal.aborted ? 'suspended' : 'ended'
}

async function waitUntilResumed (locks: NodeLocks, signal: AbortSignal): Promise<void> {
  const { clock } = locks
  await clock.sleep(SUSPEND_POLL_MS, signal)
  await pollUntil(async () => !await locks.isLocked(SUSPEND_LOCK), { intervalMs: SUSPEND_POLL_MS, signal, clock })
}
