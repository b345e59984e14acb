/** Time as an injectable dependency, so that tests and the simulation can run on a virtual clock. */

export interface Clock {
  /** Returns monotonic time in milliseconds. Only differences between values are meaningful. */
  now: () => number
  /** Returns wall-clock time in RFC 3339 format. It can jump, so measure timeouts with `now`. */
  date: () => string
  /** Schedules `callback` to run after `ms`, and returns a function that cancels it. */
  after: (ms: number, callback: () => void) => () => void
  /** Resolves after `ms`, or as soon as `signal` aborts. Never rejects. */
  sleep: (ms: number, signal?: AbortSignal) => Promise<void>
}

/** The real clock. `now` keeps advancing while the process is suspended with SIGSTOP. */
export const systemClock: Clock = {
  now: () => performance.now(),
  date: () => new Date().toISOString(),
  after,
  sleep: createSleep(after)
}

function after (ms: number, callback: () => void): () => void {
  const timer = setTimeout(callback, ms)
  return () => { clearTimeout(timer) }
}

/** Derives a clock's `sleep` from its `after`. */
export function createSleep (after: Clock['after']): Clock['sleep'] {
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

export interface Timer {
  /** Resolves when the time has passed, or when the timer is stopped. */
  readonly ended: Promise<void>
  readonly stop: () => void
}

/**
 * Starts a timer, which has already ended if `ms` is not positive. Use it instead of `sleep` for every request: an
 * AbortSignal costs several times as much as the timer that it cancels.
 */
export function startTimer (clock: Clock, ms: number): Timer {
  if (ms <= 0) return { ended: Promise.resolve(), stop: () => undefined }
  let end = (): void => undefined
  const ended = new Promise<void>(resolve => { end = resolve })
  const cancel = clock.after(ms, end)
  return {
    ended,
    stop () {
      cancel()
      end()
    }
  }
}
