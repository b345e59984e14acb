/** Publishes each server's countdowns to the removal of dead voters. */
import { hexId } from '../../lib/etcd.ts'
import type { MemberId } from '../../lib/etcd.ts'
import type { AdmissionDeps } from '../ports.ts'
import type { PendingCleanup } from '../rules/types.ts'
import { createLeasedKey } from './lease.ts'
import type { ActiveLease } from './lease.ts'

export const CLEANUPS_PREFIX = 'cleanups/'

/** How long an entry outlives its server. */
const TTL_MS = 10_000
/** A published countdown is rewritten only if it is wrong by more than this. */
const MAX_DRIFT_MS = 3_000

type Cleanup = Omit<PendingCleanup, 'recordedAt'>

/** Replaces this server's entries. Ignores etcd failures, so call it periodically, but not concurrently. */
export type CleanupPublisher = (cleanups: readonly Cleanup[]) => Promise<void>

/** Creates a publisher. It writes only changes, because a removal can wait for a joiner indefinitely. */
export function createCleanupPublisher (deps: AdmissionDeps, replicaId: string): CleanupPublisher {
  const { clock } = deps
  const published = new Map<MemberId, Cleanup & { readonly atMs: number, readonly lease: ActiveLease }>()
  return async cleanups => {
    for (const [id, { remainingMs, needsSuccessor, atMs, lease }] of published) {
      const current = cleanups.find(({ memberId }) => memberId === id)
      const shownMs = Math.max(0, remainingMs - (clock.now() - atMs))
      const isAccurate = current?.needsSuccessor === needsSuccessor &&
        (current.remainingMs === 0) === (remainingMs === 0) && Math.abs(current.remainingMs - shownMs) <= MAX_DRIFT_MS
      if (isAccurate && lease.isActive()) continue
      published.delete(id)
      await lease.release()
    }
    for (const cleanup of cleanups.filter(({ memberId }) => !published.has(memberId))) {
      const key = `${CLEANUPS_PREFIX}${hexId(cleanup.memberId)}/${replicaId}`
      const atMs = clock.now()
      const value = JSON.stringify({ ...cleanup, recordedAt: clock.date() } satisfies PendingCleanup)
      const created = await createLeasedKey(deps, key, value, TTL_MS)
      const lease = created.ok ? created.value : undefined
      if (lease !== undefined) published.set(cleanup.memberId, { ...cleanup, atMs, lease })
    }
  }
}
