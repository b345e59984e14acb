import { errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { retryUntilOk } from '../../lib/poll.ts'
import type { Result } from '../../lib/result.ts'
import type { PlanContext } from './context.ts'

const POLL_INTERVAL_MS = 500
/** Most waits are for a service that starts within seconds, and each adds up to one interval to the command. */
const EARLY_POLLING = { intervalMs: 100, timeoutMs: 10_000 }
/** Shorter waits are normal, and are not reported. Also the minimum time between reports. */
const QUIET_PERIOD_MS = 2_000

/**
 * Polls until `check` succeeds, and returns its result.
 * @throws LockkeeperError with the last failure if the context aborts, or any error that `check` throws
 */
export async function waitUntil<Value extends object> (
  check: () => Promise<Result<Value>>, { signal, onEvent }: PlanContext
): Promise<Value> {
  let quietSinceMs = performance.now()
  let reported = ''
  async function attempt (): Promise<Result<Value>> {
    const result = await check()
    if (!result.ok && result.message !== reported && performance.now() - quietSinceMs >= QUIET_PERIOD_MS) {
      quietSinceMs = performance.now()
      reported = result.message
      onEvent({ kind: 'progress', message: reported })
    }
    return result
  }
  let last = await retryUntilOk(attempt, { ...EARLY_POLLING, signal })
  if (!last.ok && !signal.aborted) last = await retryUntilOk(attempt, { intervalMs: POLL_INTERVAL_MS, signal })
  if (last.ok) return last
  throw toAbortError(signal, last.message)
}

/** Returns the error for a wait that the context's signal has ended. */
export function toAbortError (signal: AbortSignal, lastStatus: string): LockkeeperError {
  const cause: unknown = signal.reason
  const code = cause instanceof LockkeeperError ? cause.code : 'Timeout'
  return new LockkeeperError(errorMessage(cause), { code, cause, evidence: [`Last status: ${lastStatus}`] })
}
