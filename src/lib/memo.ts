import { isDeepStrictEqual } from 'node:util'
import { systemClock } from './clock.ts'

/**
 * Creates a cache of one result. It calls `compute` again once `ttlMs` has passed since the start of the last call, or
 * if `key` has changed. A promise is shared from the moment that it is returned.
 */
export function createMemo<T> (ttlMs: number, clock = systemClock): (compute: () => T, key?: unknown) => T {
  let last: { readonly expiresAtMs: number, readonly key: unknown, readonly result: T } | undefined
  return (compute, key) => {
    if (last === undefined || clock.now() >= last.expiresAtMs || !isDeepStrictEqual(last.key, key)) {
      last = { expiresAtMs: clock.now() + ttlMs, key, result: compute() }
    }
    return last.result
  }
}
