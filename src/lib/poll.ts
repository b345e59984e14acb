/** The ways to wait: polling, repetition, backoff and a time limit. By default, they run in real time. */
import { startTimer, systemClock } from './clock.ts'
import type { Clock } from './clock.ts'

const INITIAL_BACKOFF_MS = 1_000

interface PollingOptions {
  /** The pause between the end of one attempt and the start of the next. */
  readonly intervalMs: number
  /** The first attempt that fails after this time is the last. By default there is no limit. */
  readonly timeoutMs?: number
  /** Prevents further attempts. Like the timeout, it does not interrupt one. */
  readonly signal?: AbortSignal | undefined
  readonly clock?: Clock
}

/** Runs `attempt` at least once, until its result is final, time runs out or the signal aborts. Returns the last. */
export async function poll<Outcome> (
  attempt: () => Outcome | Promise<Outcome>, isFinal: (outcome: Outcome) => boolean, options: PollingOptions
): Promise<Outcome> {
  const { intervalMs, timeoutMs = Infinity, signal, clock = systemClock } = options
  const deadlineMs = clock.now() + timeoutMs
  for (;;) {
    const outcome = await attempt()
    if (isFinal(outcome) || clock.now() >= deadlineMs) return outcome
    await clock.sleep(intervalMs, signal)
    if (signal?.aborted === true) return outcome
  }
}

/** Like {@link poll}, until an attempt succeeds. */
export async function retryUntilOk<Outcome extends { readonly ok: boolean }> (
  attempt: () => Promise<Outcome>, options: PollingOptions
): Promise<Outcome> {
  return poll(attempt, ({ ok }) => ok, options)
}

/** Like {@link poll}, for a condition. Returns false if it was never met. */
export async function pollUntil (isMet: () => boolean | Promise<boolean>, options: PollingOptions): Promise<boolean> {
  return poll(isMet, Boolean, options)
}

/** Runs `action` now and then after every pause of `intervalMs`, until `signal` aborts or `action` throws. */
export async function repeatEvery (
  intervalMs: number, signal: AbortSignal, action: () => Promise<unknown>, clock = systemClock
): Promise<void> {
  while (!signal.aborted) {
    await action()
    await clock.sleep(intervalMs, signal)
  }
}

/** Waits for `work` for at most `timeoutMs`, and returns undefined after that. The work itself continues. */
export async function waitAtMost<T> (timeoutMs: number, work: Promise<T> | undefined): Promise<T | undefined> {
  const timer = startTimer(systemClock, timeoutMs)
  return Promise.race([work, timer.ended.then(() => undefined)]).finally(timer.stop)
}

/** Returns the delay after a number of consecutive failures: one second after the first, then doubling to `maxMs`. */
export function backoffMs (failures: number, maxMs: number): number {
  return Math.min(maxMs, INITIAL_BACKOFF_MS * 2 ** (failures - 1))
}
