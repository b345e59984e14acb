/** The pause key. No server replica admits new joiners while it exists. */
import type { Store, Txn } from '../../lib/etcd.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { mustWait } from '../rules/types.ts'
import type { Pause, Wait } from '../rules/types.ts'
import { commitWithEvent, putEvent } from './history.ts'

export const PAUSE_KEY = 'pause'
/** Stands in for the reason of a pause or a maintenance. */
export const DEFAULT_REASON = 'no reason given'

/** Returns a pause that begins now. */
export function createPause (user: string, reason = DEFAULT_REASON): Pause {
  return { user, reason, since: new Date().toISOString() }
}

/**
 * Pauses admission, or resumes it if `pause` is undefined. Idempotent.
 * @param actor who makes the change, for the history
 * @returns undefined once etcd has confirmed the change
 */
export async function setPause (
  store: Store, pause: Pause | undefined, actor = pause?.user ?? describeInvoker()
): Promise<Wait | undefined> {
  const key = PAUSE_KEY
  const event = putEvent({ actor, action: pause ? 'pause' : 'resume', subject: '', reason: pause?.reason })
  const txn: Txn = pause === undefined
    ? { compare: [{ key, createRevision: 0n }], success: [], failure: [{ op: 'delete', key }, event] }
    : { compare: [], success: [{ op: 'put', key, value: JSON.stringify(pause) }, event] }
  const written = await commitWithEvent(store, txn, { timeoutMs: COMMAND_TIMEOUT_MS })
  if (written.ok) return undefined
  return mustWait('EtcdUnreachable', `etcd did not confirm the change: ${written.failure.message}. ` +
    'It may or may not have been applied, so try again')
}
