/** The pause key. No server replica admits new joiners while it exists. */
import { ok } from '../../lib/etcd.ts'
import type { EtcdResult, Op, Store } from '../../lib/etcd.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { Pause } from '../rules/types.ts'

export const PAUSE_KEY = 'pause'

/** Pauses admission, or resumes it if `pause` is undefined. Idempotent. */
export async function setPause (store: Store, pause: Pause | undefined): Promise<EtcdResult<void>> {
  const op: Op = pause === undefined
    ? { op: 'delete', key: PAUSE_KEY }
    : { op: 'put', key: PAUSE_KEY, value: JSON.stringify(pause) }
  const written = await store.txn({ compare: [], success: [op] }, { timeoutMs: COMMAND_TIMEOUT_MS })
  return written.ok ? ok(undefined) : written
}
