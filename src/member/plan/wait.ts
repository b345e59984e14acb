import { errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { retryUntilOk } from '../../lib/poll.ts'
import type { Result } from '../../lib/result.ts'
import type { PlanContext } from './context.ts'

const POLL_INTERVAL_MS = 500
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
  const last = await retryUntilOk(async () => {
    const result = await check()
    if (!result.ok && result.message !== reported && performance.now() - quietSinceMs >= QUIET_PERIOD_MS) {
      quietSinceMs = performance.now()
      reported = result.message
      onEvent({ kind: 'progress', message: reported })
    }
    return result
  }, { intervalMs: POLL_INTERVAL_MS, signal })
  if (last.ok) return last
  const cause: unknown = signal.reason
  const code = cause instanceof LockkeeperError ? cause.code : 'Timeout'
  throw new LockkeeperError(errorMessage(cause), { code, cause, evidence: [`Last status: ${last.message}`] })
}
