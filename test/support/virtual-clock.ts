/** A clock that advances only under the test's control. */
import { createHook } from 'node:async_hooks'
import { createSleep } from '../../src/lib/clock.ts'
import type { Clock } from '../../src/lib/clock.ts'
import type { Teardown } from './etcd.ts'

export interface VirtualClock extends Clock {
  /** Advances time and fires due timers in order, flushing promises after each timer. */
  advance: (ms: number) => Promise<void>
  /** Advances time without firing timers, which simulates a suspended process. */
  freeze: (ms: number) => void
}

interface Timer {
  readonly dueAtMs: number
  readonly callback: () => void
}

/** Resolves once the microtask queue is empty. */
export async function flushPromises (): Promise<void> {
  await new Promise<void>(resolve => { setImmediate(resolve) })
}

/** The file operations with a callback that are in flight. Node 26 omits `readFile` from its active resources. */
const fileRequests = new Set<number>()

/** Resolves once no file operation is in flight, including those that earlier ones have led to. */
async function flushFileIo (): Promise<void> {
  do await flushPromises()
  while (fileRequests.size > 0 || process.getActiveResourcesInfo().some(name => /^(FSReq|CloseReq)/.test(name)))
}

/**
 * Advances the clock until `operation` settles, and returns its result. The operation must not wait for real I/O:
 * minutes of virtual time would pass meanwhile, depending on the speed of the machine.
 */
export async function advanceUntilSettled<T> (clock: VirtualClock, operation: Promise<T>): Promise<T> {
  const isSettled = operation.then(() => true, () => true)
  while (!await Promise.race([isSettled, flushPromises()])) await clock.advance(20)
  return operation
}

/**
 * Creates a virtual clock with a fixed start time.
 * @param flush waits for the work that a timer has started
 */
export function createVirtualClock (flush = flushPromises): VirtualClock {
  let nowMs = 1_000_000
  const timers = new Set<Timer>()
  const after: Clock['after'] = (ms, callback) => {
    const timer = { dueAtMs: nowMs + ms, callback }
    timers.add(timer)
    return () => { timers.delete(timer) }
  }
  return {
    now: () => nowMs,
    date: () => new Date(nowMs).toISOString(),
    after,
    sleep: createSleep(after),
    async advance (ms) {
      const targetMs = nowMs + ms
      await flush()
      for (;;) {
        const [next] = [...timers].sort((a, b) => a.dueAtMs - b.dueAtMs)
        if (next === undefined || next.dueAtMs > targetMs) break
        nowMs = Math.max(nowMs, next.dueAtMs)
        timers.delete(next)
        next.callback()
        await flush()
      }
      nowMs = Math.max(nowMs, targetMs)
      await flush()
    },
    freeze (ms) { nowMs += ms }
  }
}

/** Creates a virtual clock that also waits for the file I/O that a timer has started. */
export function createFileIoClock (t: Teardown): VirtualClock {
  const hook = createHook({
    init (id, type) { if (type === 'FSREQCALLBACK') fileRequests.add(id) },
    after (id) { fileRequests.delete(id) }
  }).enable()
  // The hook slows down every promise in the process, which other test files share.
  t.teardown(() => {
    hook.disable()
    fileRequests.clear()
  })
  return createVirtualClock(flushFileIo)
}
