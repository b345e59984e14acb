/**
 * Takes up certificates that are renewed while the server runs: by k0s at each of its starts, by other tools, or by us
 * before ours expire. Files are polled, since that alone works everywhere (mounted Secrets, network file systems).
 */
import { isDeepStrictEqual } from 'node:util'
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'

const LOOK_EVERY_MS = 30_000
/** Half a file may look like a whole one (a CA, a chain): a change is taken when a second look finds the same. */
const LOOK_AGAIN_MS = 2_000

export interface Renewable<T> {
  /** For the log. */
  readonly description: string
  /** May reject while a pair of files is half written. */
  readonly read: () => Promise<T>
  /** Puts it to use; throws when it is invalid. */
  readonly apply: (renewed: T) => void
}

/**
 * Runs until the signal aborts.
 * @param current what is in use
 */
export async function watchRenewals<T> (
  { description: what, read, apply: take }: Renewable<T>,
  current: T,
  clock: Clock,
  journal: Logger,
  signal: AbortSignal
): Promise<void> {
  let inUse = current
  let seen = current
  /** An error is logged when the second look finds the same, and only once. */
  let trouble: string | undefined
  let told: string | undefined
  for (;;) {
    const isSettled = trouble === undefined ? isDeepStrictEqual(seen, inUse) : trouble === told
    await clock.sleep(isSettled ? LOOK_EVERY_MS : LOOK_AGAIN_MS, signal)
    if (signal.aborted) return
    try {
      const found = await read()
      const isWhole = isDeepStrictEqual(found, seen)
      seen = found
      if (isWhole && !isDeepStrictEqual(found, inUse)) {
        take(found)
        inUse = found
        journal.info({}, `${what} has been renewed, and is in use`)
      }
      trouble = told = undefined
    } catch (error) {
      const why = error instanceof Error ? error.message : String(error)
      if (why === trouble && why !== told) {
        told = why
        journal.warn({ message: why }, `${what} cannot be renewed; the old one stays in use`)
      }
      trouble = why
    }
  }
}
