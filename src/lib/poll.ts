/** Polling, repetition and backoff, by default in real time. */
import { systemClock } from './clock.ts'
import type { Clock } from './clock.ts'

const INITIAL_BACKOFF_MS = 1_000

export interface PollingOptions {
  /** The pause between the end of one attempt and the start of the next. */
  readonly intervalMs: number
  /** The first attempt that fails after this time is the last. By default there is no limit. */
  readonly timeoutMs?: number
  /** Prevents further attempts. Like the timeout, it does not interrupt one. */
  readonly signal?: AbortSignal
}

/** Runs `attempt` at least once, until it succeeds, time runs out or the signal aborts. Returns the last result. */
export async function retryUntilOk<Outcome extends { readonly ok: boolean }> (
  attempt: () => Promise<Outcome>, { intervalMs, timeoutMs = Infinity, signal }: PollingOptions
): Promise<Outcome> {
  const deadlineMs = systemClock.now() + timeoutMs
  for (;;) {
    const outcome = await attempt()
    if (outcome.ok || systemClock.now() >= deadlineMs) return outcome
    await systemClock.sleep(intervalMs, signal)
    if (signal?.aborted === true) return outcome
  }
}

/** Like {@link retryUntilOk}, for a condition. Returns false if it was never met. */
export async function pollUntil (isMet: () => boolean | Promise<boolean>, options: PollingOptions): Promise<boolean> {
  const { ok } = await retryUntilOk(async () => ({ ok: await isMet() }), options)
  return ok
}

/** Runs `action` now and then after every pause of `intervalMs`, until `signal` aborts or `action` throws. */
export async function repeatEvery (
  intervalMs: number, signal: AbortSignal, action: () => Promise<void>, clock: Clock = systemClock
): Promise<void> {
  while (!signal.aborted) {
    await action()
    await clock.sleep(intervalMs, signal)
  }
}

/** Returns the delay after a number of consecutive failures: one second after the first, then doubling to `maxMs`. */
export function backoffMs (failures: number, maxMs: number): number {
  return Math.min(maxMs, INITIAL_BACKOFF_MS * 2 ** (failures - 1))
}
