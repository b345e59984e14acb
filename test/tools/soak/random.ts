import { hash } from 'node:crypto'

/** A deterministic source of choices. */
export class Random {
  readonly #seed: string
  #count = 0

  constructor (seed: string) {
    this.#seed = seed
  }

  /** Returns an integer from `min` to `max`, inclusive. */
  between (min: number, max: number): number {
    return min + hash('sha256', `${this.#seed} ${this.#count++}`, 'buffer').readUInt32BE() % (max - min + 1)
  }

  /** Returns true once in `n` calls, on average. */
  oneIn (n: number): boolean {
    return this.between(1, n) === 1
  }

  pick<T> (items: readonly T[]): T {
    return items[this.between(0, items.length - 1)] as T
  }

  shuffle<T> (items: readonly T[]): T[] {
    const remaining = [...items]
    return items.flatMap(() => remaining.splice(this.between(0, remaining.length - 1), 1))
  }

  /** Returns an independent source, so that a step's choices do not depend on the timing of other steps. */
  fork (): Random {
    return new Random(`${this.#seed}/${this.#count++}`)
  }
}
