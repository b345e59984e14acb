/** The time limits of one held request. */
import { startTimer } from '../lib/clock.ts'
import type { Clock, Timer } from '../lib/clock.ts'

/**
 * A held request gets its response at most this long after its hold expires, even if a call to etcd hangs. k0s times
 * out after 10 s, and the default hold is 8 s.
 */
const RESPONSE_GRACE_MS = 1_000
/** Even without a hold, one admission must fit. It waits up to 1.8 s for a peer port that drops packets. */
const MIN_RESPONSE_TIMEOUT_MS = 5_000

/** Why a request ended before it had an outcome. */
type Interruption = { readonly kind: 'timeout' } | { readonly kind: 'disconnected' }

/**
 * A request may wait for its turn until its hold expires. It then has a grace period to finish the current step.
 * Both count from the construction.
 */
export class RequestDeadline {
  /** Resolves when the hold expires, or when the request ends. */
  readonly holdExpired: Promise<void>
  readonly #holdTimer: Timer
  readonly #responseTimer: Timer
  /** A flag, because a timer can fire just before the clock reaches its deadline. A caller would then spin. */
  #isHoldExpired: boolean
  #hasEnded = false

  constructor (clock: Clock, holdMs: number) {
    this.#holdTimer = startTimer(clock, holdMs)
    this.#responseTimer = startTimer(clock, Math.max(MIN_RESPONSE_TIMEOUT_MS, holdMs + RESPONSE_GRACE_MS))
    this.#isHoldExpired = holdMs <= 0
    this.holdExpired = this.#holdTimer.ended.then(() => { this.#isHoldExpired = true })
  }

  /** True once the response is decided or the client has disconnected. */
  get hasEnded (): boolean {
    return this.#hasEnded
  }

  get canWait (): boolean {
    return !this.#hasEnded && !this.#isHoldExpired
  }

  /**
   * Waits for the outcome of `work`, and ends the request. An interruption does not cancel the work, which must check
   * {@link hasEnded} before it starts a change.
   * @param clientSignal aborts when the client disconnects
   */
  async race<Outcome> (work: Promise<Outcome>, clientSignal: AbortSignal): Promise<Outcome | Interruption> {
    const timeout = this.#responseTimer.ended.then((): Interruption => ({ kind: 'timeout' }))
    try {
      return await Promise.race([work, waitForDisconnect(clientSignal), timeout])
    } finally {
      this.#hasEnded = true
      this.#holdTimer.stop()
      this.#responseTimer.stop()
    }
  }
}

async function waitForDisconnect (signal: AbortSignal): Promise<Interruption> {
  if (!signal.aborted) await new Promise(resolve => { signal.addEventListener('abort', resolve, { once: true }) })
  return { kind: 'disconnected' }
}
