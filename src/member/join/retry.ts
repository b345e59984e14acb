import { systemClock } from '../../lib/clock.ts'
import { backoffMs } from '../../lib/poll.ts'

export const DEFAULT_TIMEOUT_MS = 30 * 60_000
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
    this.#failures++
    await systemClock.sleep(backoffMs(this.#failures, MAX_BACKOFF_MS), signal)
  }
}
