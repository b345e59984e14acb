/**
 * The machine's clock. `now` is monotonic (it goes on while the process is stopped, and no administrator sets it);
 * the wall clock is for people only.
 */
import type { Clock } from '../admission/ports.ts'

export const systemClock: Clock = {
  now: () => performance.now(),
  date: () => new Date().toISOString(),
  after,
  sleep: sleepBy(after)
}

function after (ms: number, work: () => void): () => void {
  const timer = setTimeout(work, ms)
  return () => { clearTimeout(timer) }
}

/** Makes a clock's `sleep` of its `after`. */
export function sleepBy (after: Clock['after']): Clock['sleep'] {
  return async (ms, signal) => {
    if (signal?.aborted === true) return
    await new Promise<void>(resolve => {
      const wake = (): void => {
        cancel()
        signal?.removeEventListener('abort', wake)
        resolve()
      }
      const cancel = after(ms, wake)
      signal?.addEventListener('abort', wake, { once: true })
    })
  }
}
