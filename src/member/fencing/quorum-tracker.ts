import type { Clock } from '../../lib/clock.ts'
import type { QuorumHistory } from './rules.ts'

/** A check and the pause after it. A longer gap is a pause of this process, and not an outage. */
const MAX_GAP_MS = 4_000

/** Turns a series of checks for quorum into a {@link QuorumHistory}. */
export class QuorumTracker {
  readonly #clock: Clock
  readonly #lossTimeoutMs: number
  readonly #startedAtMs: number
  #checkedAtMs: number
  #hasQuorum = false
  #failingForMs = 0
  #lostAtMs = -Infinity

  /** @param lossTimeoutMs for how long the checks must fail until quorum counts as lost */
  constructor (clock: Clock, lossTimeoutMs: number) {
    this.#clock = clock
    this.#lossTimeoutMs = lossTimeoutMs
    this.#startedAtMs = this.#checkedAtMs = clock.now()
  }

  /** The result of the latest check. */
  get hasQuorum (): boolean {
    return this.#hasQuorum
  }

  /** Records the result of a check that has just ended. */
  record (hasQuorum: boolean): void {
    const nowMs = this.#clock.now()
    const elapsedMs = Math.min(MAX_GAP_MS, nowMs - this.#checkedAtMs)
    this.#checkedAtMs = nowMs
    this.#hasQuorum = hasQuorum
    this.#failingForMs = hasQuorum ? 0 : this.#failingForMs + elapsedMs
    if (this.#isLost()) this.#lostAtMs = nowMs
  }

  history (etcdUptimeMs: number): QuorumHistory {
    const nowMs = this.#clock.now()
    const times = { observedForMs: nowMs - this.#startedAtMs, sinceLostMs: nowMs - this.#lostAtMs, etcdUptimeMs }
    if (this.#hasQuorum) return { ...times, quorum: 'present' }
    return { ...times, quorum: this.#isLost() ? 'lost' : 'unknown' }
  }

  #isLost (): boolean {
    return this.#failingForMs > this.#lossTimeoutMs
  }
}
