/**
 * A minimal replacement for Node's AbortController, which would account for a fifth of the simulation's run time.
 * Implements only the parts that the admission code uses. build.ts injects it into the bundle.
 */
export class AbortSignal {
  aborted = false
  reason: unknown
  #listeners: Set<() => void> | undefined

  static any (signals: readonly AbortSignal[]): AbortSignal {
    const signal = new AbortSignal()
    for (const source of signals) {
      if (source.aborted) signal.abort(source.reason)
      else source.addEventListener('abort', () => { signal.abort(source.reason) })
    }
    return signal
  }

  addEventListener (_event: 'abort', listener: () => void): void { (this.#listeners ??= new Set()).add(listener) }
  removeEventListener (_event: 'abort', listener: () => void): void { this.#listeners?.delete(listener) }

  abort (reason: unknown): void {
    if (this.aborted) return
    this.aborted = true
    this.reason = reason
    for (const listener of this.#listeners ?? []) listener()
    this.#listeners = undefined
  }
}

export class AbortController {
  readonly signal = new AbortSignal()
  abort (reason: unknown): void { this.signal.abort(reason) }
}
