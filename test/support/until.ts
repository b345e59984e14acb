/** Waiting for a condition, and repeating something meanwhile. */
import { setTimeout as pause } from 'node:timers/promises'

const LOOK_EVERY_MS = 50
/** Generous: what tests wait for takes seconds, and several times that on a busy machine. */
const LIMIT_MS = 90_000

/** Waits until `look` returns neither undefined nor false. An error counts as "not yet"; the last one is reported. */
export async function until <T> (
  what: string,
  look: () => T | undefined | false | Promise<T | undefined | false>,
  limitMs = LIMIT_MS
): Promise<T> {
  const limit = performance.now() + limitMs
  let last: unknown
  while (performance.now() < limit) {
    try {
      const found = await look()
      if (found !== undefined && found !== false) return found
    } catch (error) { last = error }
    await pause(LOOK_EVERY_MS)
  }
  const reason = last instanceof Error ? last.message : JSON.stringify(last)
  throw new Error(`waited in vain until ${what}${last === undefined ? '' : `; at last: ${reason}`}`, { cause: last })
}

/** Repeats `work` every 50 ms until stopped; `stop` resolves when the last round is over. */
export function repeatInBackground (work: () => Promise<void>): { stop: () => Promise<void> } {
  const stopped = new AbortController()
  const running = (async () => {
    while (!stopped.signal.aborted) {
      await work()
      await pause(LOOK_EVERY_MS)
    }
  })()
  return {
    async stop () {
      stopped.abort()
      await running
    }
  }
}
