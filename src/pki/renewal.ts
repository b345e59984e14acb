/**
 * Reloads certificates that are renewed while the server runs, whether by k0s (at every start), by another tool or by
 * Lockkeeper. Files are polled, because change notifications are unreliable for mounted Secrets and network file
 * systems.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Clock } from '../lib/clock.ts'
import { errorMessage } from '../lib/errors.ts'
import type { Logger } from '../lib/logger.ts'
import { readValidity, renewalTimeMs } from './validity.ts'

const POLL_INTERVAL_MS = 30_000
/** A partially written bundle can look valid, so a change is applied only after two identical reads. */
const CONFIRM_DELAY_MS = 2_000

interface Renewable<T> {
  /** Names the certificate in log messages. */
  readonly description: string
  /** May reject while a pair of files is being replaced. */
  readonly read: () => Promise<T>
  /** Activates the renewed value. Throws if it is invalid. */
  readonly apply: (renewed: T) => void
  /** Returns the certificate within a value, so that a short-lived one is polled in time. */
  readonly certificateOf?: (value: T) => string | Buffer | undefined
}

/**
 * Polls for renewals and applies them until `signal` aborts. Errors are logged, and the old value stays active.
 * @param initial the value that is currently active
 */
export async function watchRenewals<T> (
  { description, read, apply, certificateOf }: Renewable<T>,
  initial: T,
  clock: Clock,
  logger: Logger,
  signal: AbortSignal
): Promise<void> {
  let active = initial
  let previous = initial
  // An error is logged once, after it has occurred on two consecutive reads.
  let lastError: string | undefined
  let loggedError: string | undefined
  for (;;) {
    const isSettled = lastError === undefined ? isDeepStrictEqual(previous, active) : lastError === loggedError
    await clock.sleep(isSettled ? pollDelayMs(certificateOf?.(active)) : CONFIRM_DELAY_MS, signal)
    if (signal.aborted) return
    try {
      const latest = await read()
      const isStable = isDeepStrictEqual(latest, previous)
      previous = latest
      if (isStable && !isDeepStrictEqual(latest, active)) {
        apply(latest)
        active = latest
        logger.info({ event: 'certificate-reloaded' }, `reloaded ${description}`)
      }
      lastError = loggedError = undefined
    } catch (error) {
      const message = errorMessage(error)
      if (message === lastError && message !== loggedError) {
        loggedError = message
        const fields = { event: 'certificate-reload-failed', detail: message }
        logger.warn(fields, `cannot reload ${description}; keeping the previous one`)
      }
      lastError = message
    }
  }
}

/** Polls when the certificate becomes due, and then several more times before it expires. */
function pollDelayMs (cert: string | Buffer | undefined): number {
  if (cert === undefined) return POLL_INTERVAL_MS
  const validity = readValidity(cert)
  const delayMs = Math.max(renewalTimeMs(validity) - Date.now(), (validity.notAfterMs - Date.now()) / 10)
  return Math.min(POLL_INTERVAL_MS, Math.max(CONFIRM_DELAY_MS, delayMs))
}
