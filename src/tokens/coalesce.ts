/** One reading for all who ask at the same time: neither a crowd nor a guesser becomes a load. */
import type { Clock } from '../lib/clock.ts'

/**
 * @param everyMs readings start at least this far apart
 * @returns a reading that begins after the call, shared by all calls until it begins
 */
export function coalesceReads<T> (
  read: () => Promise<T>, everyMs: number, clock: Clock, signal: AbortSignal
): () => Promise<T> {
  let running: Promise<T> | undefined
  let queued: Promise<T> | undefined
  let lastStartMs = -Infinity

  async function takeTurn (): Promise<T> {
    await running
    await clock.sleep(Math.max(0, lastStartMs + everyMs - clock.now()), signal)
    lastStartMs = clock.now()
    queued = undefined
    running = read()
    return running
  }
  return () => queued ??= takeTurn()
}
