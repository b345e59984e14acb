/** The deadline and backoff for restarting etcd. */
import { setTimeout as sleep } from 'node:timers/promises'

const INITIAL_BACKOFF_MS = 1_000
const MAX_BACKOFF_MS = 30_000

/** Tracks the deadline of a join and the exponential backoff between its attempts. */
export class RetryBudget {
  readonly #timeoutMs: number
  #startedAtMs = performance.now()
  #failures = 0

  constructor (timeoutMs: number) {
    this.#timeoutMs = timeoutMs
  }

  /** The deadline on the `performance.now()` clock. */
  get deadlineMs (): number {
    return this.#startedAtMs + this.#timeoutMs
  }

  get isExpired (): boolean {
    return performance.now() >= this.deadlineMs
  }

  /** Restarts the timeout and the backoff. */
  reset (): void {
    this.#startedAtMs = performance.now()
    this.#failures = 0
  }

  /** Waits until the next attempt is due or `signal` is aborted. */
  async backOff (signal: AbortSignal): Promise<void> {
    await sleepUnlessAborted(Math.min(MAX_BACKOFF_MS, INITIAL_BACKOFF_MS * 2 ** this.#failures++), signal)
  }
}

/** Sleeps for `delayMs`, but resolves early if `signal` is aborted. */
export async function sleepUnlessAborted (delayMs: number, signal: AbortSignal): Promise<void> {
  try {
    await sleep(delayMs, undefined, { signal })
  } catch (error) {
    if (!signal.aborted) throw error
  }
}
