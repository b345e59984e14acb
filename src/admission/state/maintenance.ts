/** The key that says whose turn it is to be down. */
import { ok } from '../../lib/etcd.ts'
import type { Compare, EtcdResult, Op, Store } from '../../lib/etcd.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { ClusterView, Maintenance, StoredMaintenance } from '../rules/types.ts'
import { commitWithEvent } from './history.ts'
import { LOCK_KEY } from './join-lock.ts'

/** Only a restart's turn has a lease. An operator's has none, because that member's host may be down for hours. */
export const MAINTENANCE_KEY = 'maintenance'

const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }

/**
 * Stores a turn, provided that the join lock and the turn are still as `view` shows them.
 * @param ttlMs the lease of a restart's turn
 * @returns the ID of any lease, or false if one of the keys has changed
 */
export async function writeMaintenance (
  store: Store, view: ClusterView, maintenance: Maintenance, ttlMs: number, events: readonly Op[]
): Promise<EtcdResult<{ readonly leaseId: string | undefined } | false>> {
  const granted = maintenance.isRestart === true ? await store.leaseGrant(ttlMs, CALL_OPTIONS) : ok(undefined)
  if (!granted.ok) return granted
  const leaseId = granted.value
  // The key of a former member, or a malformed one, is replaced. No server may be running to delete it.
  const previous = view.maintenance ?? view.obsoleteKeys.find(({ key }) => key === MAINTENANCE_KEY)
  const compare: Compare[] = [
    { key: MAINTENANCE_KEY, modRevision: previous?.modRevision ?? 0n },
    { key: LOCK_KEY, createRevision: view.lock?.createRevision ?? 0n }
  ]
  const put = { op: 'put', key: MAINTENANCE_KEY, value: JSON.stringify(maintenance), leaseId } as const
  const written = await store.txn({ compare, success: [put, ...events] }, CALL_OPTIONS)
  return written.ok ? ok(written.value.succeeded && { leaseId }) : written
}

/**
 * Starts the lease of a restart's turn again, and gives the key a new revision, so that no earlier `end` deletes it.
 * @returns false if the turn has changed since it was read
 */
export async function renewMaintenance (
  store: Store, { modRevision, leaseId, ...maintenance }: StoredMaintenance
): Promise<EtcdResult<boolean>> {
  const renewed = await store.leaseKeepAlive(leaseId, CALL_OPTIONS)
  if (!renewed.ok) return renewed
  const key = MAINTENANCE_KEY
  const put = { op: 'put', key, value: JSON.stringify(maintenance), leaseId } as const
  const written = await store.txn({ compare: [{ key, modRevision }], success: [put] }, CALL_OPTIONS)
  return written.ok ? ok(written.value.succeeded) : written
}

/**
 * Deletes a turn. A call that etcd applies late cannot delete a later one.
 * @returns false if the turn has changed since it was read
 */
export async function deleteMaintenance (
  store: Store, { modRevision }: StoredMaintenance, events: readonly Op[]
): Promise<EtcdResult<boolean>> {
  const key = MAINTENANCE_KEY
  const success: Op[] = [{ op: 'delete', key }, ...events]
  const deleted = await commitWithEvent(store, { compare: [{ key, modRevision }], success }, CALL_OPTIONS)
  return deleted.ok ? ok(deleted.value.succeeded) : deleted
}
