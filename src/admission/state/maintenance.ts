/** The keys that say whose turn it is to be down. */
import { ok } from '../../lib/etcd.ts'
import type { Compare, EtcdResult, Store } from '../../lib/etcd.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { ClusterView, Maintenance, StoredMaintenance } from '../rules/types.ts'
import { LOCK_KEY } from './join-lock.ts'

/** Names the member in maintenance. It has no lease, because that member's host may be down for hours. */
export const MAINTENANCE_KEY = 'maintenance'
/** Held by an installer while it restarts its member. Every released installer takes turns by this key. */
export const RESTART_LOCK_KEY = 'restart-lock'

const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }

/**
 * Stores a turn, provided that the join lock, the restart lock and the turn are still as `view` shows them.
 * @returns false if one of them has changed
 */
export async function writeMaintenance (
  store: Store, view: ClusterView, maintenance: Maintenance
): Promise<EtcdResult<boolean>> {
  // The key of a former member, or a malformed one, is replaced. No server may be running to delete it.
  const previous = view.maintenance ?? view.obsoleteKeys.find(({ key }) => key === MAINTENANCE_KEY)
  const compare: Compare[] = [
    { key: MAINTENANCE_KEY, modRevision: previous?.modRevision ?? 0n },
    { key: LOCK_KEY, createRevision: view.lock?.createRevision ?? 0n },
    { key: RESTART_LOCK_KEY, createRevision: 0n }
  ]
  const put = { op: 'put', key: MAINTENANCE_KEY, value: JSON.stringify(maintenance) } as const
  const written = await store.txn({ compare, success: [put] }, CALL_OPTIONS)
  return written.ok ? ok(written.value.succeeded) : written
}

/**
 * Deletes a turn. A call that etcd applies late cannot delete a later one.
 * @returns false if the turn has changed since it was read
 */
export async function deleteMaintenance (
  store: Store, { modRevision }: StoredMaintenance
): Promise<EtcdResult<boolean>> {
  const key = MAINTENANCE_KEY
  const deleted = await store.txn({ compare: [{ key, modRevision }], success: [{ op: 'delete', key }] }, CALL_OPTIONS)
  return deleted.ok ? ok(deleted.value.succeeded) : deleted
}
