/** The nonces that limit a fence order to one server, one use and a few seconds. */
import { randomUUID } from 'node:crypto'
import type { Clock } from '../../lib/clock.ts'

/** All callers within this time get the same nonce, so a flood of requests cannot displace the one of a command. */
const REUSE_MS = 10_000
const LIFETIME_MS = 2 * REUSE_MS

export class Nonces {
  readonly #clock: Clock
  /** Oldest first. */
  #issued: ReadonlyArray<{ readonly value: string, readonly issuedAtMs: number }> = []

  constructor (clock: Clock) {
    this.#clock = clock
  }

  /** Returns a nonce that is valid for at least ten more seconds, unless it is spent. */
  issue (): string {
    const nowMs = this.#clock.now()
    const latest = this.#issued.at(-1)
    if (latest !== undefined && nowMs - latest.issuedAtMs < REUSE_MS) return latest.value
    const value = randomUUID()
    this.#issued = [...this.#issued.slice(-1), { value, issuedAtMs: nowMs }]
    return value
  }

  /** Reports whether a nonce is valid. If so, it and all others no longer are. */
  spend (nonce: string): boolean {
    const nowMs = this.#clock.now()
    const isValid = this.#issued.some(({ value, issuedAtMs }) => value === nonce && nowMs - issuedAtMs < LIFETIME_MS)
    if (isValid) this.#issued = []
    return isValid
  }
}
