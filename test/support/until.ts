/** Polling helpers for tests. */
import { setTimeout as sleep } from 'node:timers/promises'
import { errorMessage } from '../../src/lib/errors.ts'

const POLL_INTERVAL_MS = 50
/** Most conditions are met within seconds, but take several times longer on a busy machine. */
const DEFAULT_TIMEOUT_MS = 90_000

/** A failure that no helper retries, because a later success would hide a bug. */
export class FatalError extends Error {}

/**
 * Polls `check` until it returns a value other than undefined or false, and returns that value.
 * Errors are retried, except a FatalError.
 *
 * @param description completes the sentence "timed out waiting until ..."
 * @throws Error on timeout, with the last error from `check` as its cause
 */
export async function until <T> (
  description: string,
  check: () => T | undefined | false | Promise<T | undefined | false>,
  timeoutMs = DEFAULT_TIMEOUT_MS
): Promise<T> {
  const deadlineMs = performance.now() + timeoutMs
  let lastError: unknown
  while (performance.now() < deadlineMs) {
    try {
      const value = await check()
      if (value !== undefined && value !== false) return value
    } catch (error) {
      if (error instanceof FatalError) throw error
      lastError = error
    }
    await sleep(POLL_INTERVAL_MS)
  }
  const suffix = lastError === undefined ? '' : `. Last error: ${errorMessage(lastError)}`
  throw new Error(`timed out waiting until ${description}${suffix}`, { cause: lastError })
}

/** Runs `task` repeatedly, 50 ms apart. `stop` resolves once the current iteration has finished. */
export function repeatInBackground (task: () => Promise<void>): { stop: () => Promise<void> } {
  const controller = new AbortController()
  const loop = (async () => {
    while (!controller.signal.aborted) {
      await task()
      await sleep(POLL_INTERVAL_MS)
    }
  })()
  return {
    async stop () {
      controller.abort()
      await loop
    }
  }
}
