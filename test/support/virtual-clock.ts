/** A clock that stands still until the test moves it. */
import type { Clock } from '../../src/lib/clock.ts'
import { createSleep } from '../../src/lib/clock.ts'

export interface VirtualClock extends Clock {
  /** Moves time on, waking sleepers in order; whatever they set off runs before the next one wakes. Milliseconds. */
  advance: (ms: number) => Promise<void>
  /** Time passes and nobody wakes: what a frozen process finds when it goes on. */
  freeze: (ms: number) => void
}

interface Timer {
  readonly atMs: number
  readonly work: () => void
}

/** Lets everything run that only waits for other promises. */
export async function flushPromises (): Promise<void> {
  await new Promise<void>(resolve => { setImmediate(resolve) })
}

export function createVirtualClock (): VirtualClock {
  let nowMs = 1_000_000
  const timers = new Set<Timer>()
  const after: Clock['after'] = (ms, work) => {
    const timer = { atMs: nowMs + ms, work }
    timers.add(timer)
    return () => { timers.delete(timer) }
  }
  return {
    now: () => nowMs,
    date: () => new Date(nowMs).toISOString(),
    after,
    sleep: createSleep(after),
    async advance (ms) {
      const untilMs = nowMs + ms
      await flushPromises()
      for (;;) {
        const [next] = [...timers].sort((a, b) => a.atMs - b.atMs)
        if (next === undefined || next.atMs > untilMs) break
        nowMs = Math.max(nowMs, next.atMs)
        timers.delete(next)
        next.work()
        await flushPromises()
      }
      nowMs = Math.max(nowMs, untilMs)
      await flushPromises()
    },
    freeze (ms) { nowMs += ms }
  }
}
