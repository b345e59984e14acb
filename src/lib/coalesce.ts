import type { Clock } from './clock.ts'

/**
 * Wraps `read` so that concurrent callers share one call, and calls start at least `minIntervalMs` apart. This bounds
 * the load from many joiners or from token guessing.
 *
 * A caller never shares a read that is already running, so the result reflects every write that preceded its call.
 */
export function coalesceReads<T> (
  read: () => Promise<T>, minIntervalMs: number, clock: Clock, signal?: AbortSignal
): () => Promise<T> {
  let running: Promise<T> | undefined
  let queued: Promise<T> | undefined
  let lastStartMs = -Infinity

  async function runNext (): Promise<T> {
    // If that read fails, its own callers get the error.
    await running?.catch(() => undefined)
    await clock.sleep(Math.max(0, lastStartMs + minIntervalMs - clock.now()), signal)
    lastStartMs = clock.now()
    queued = undefined
    running = read()
    return running
  }
  return () => queued ??= runNext()
}
