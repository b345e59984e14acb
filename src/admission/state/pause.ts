/** The pause key. No server replica admits new joiners while it exists. */
import type { Op, Store } from '../../lib/etcd.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { mustWait } from '../rules/types.ts'
import type { Pause, Wait } from '../rules/types.ts'

export const PAUSE_KEY = 'pause'
/** Stands in for the reason of a pause or a maintenance. */
export const DEFAULT_REASON = 'no reason given'

/** Returns a pause that begins now. */
export function createPause (user: string, reason = DEFAULT_REASON): Pause {
  return { user, reason, since: new Date().toISOString() }
}

/**
 * Pauses admission, or resumes it if `pause` is undefined. Idempotent.
 * @returns undefined once etcd has confirmed the change
 */
export async function setPause (store: Store, pause: Pause | undefined): Promise<Wait | undefined> {
  const op: Op = pause === undefined
    ? { op: 'delete', key: PAUSE_KEY }
    : { op: 'put', key: PAUSE_KEY, value: JSON.stringify(pause) }
  const written = await store.txn({ compare: [], success: [op] }, { timeoutMs: COMMAND_TIMEOUT_MS })
  if (written.ok) return undefined
  return mustWait('EtcdUnreachable', `etcd did not confirm the change: ${written.failure.message}. ` +
    'It may or may not have been applied, so try again')
}
