/**
 * The registry of running server replicas. Replicas use it to detect a CA mismatch, which would give joiners
 * certificates that the other members reject, and to share what they observe, such as slow disks.
 */
import { once } from 'node:events'
import { isDeepStrictEqual } from 'node:util'
import { WRITE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { AdmissionDeps } from '../ports.ts'
import type { ClusterView, ReplicaInfo, ReplicaReport } from '../rules/types.ts'
import { createLeasedKey } from './lease.ts'

export const REPLICAS_PREFIX = 'replicas/'

/** How long a crashed replica stays registered. */
const TTL_MS = 30_000
const RETRY_INTERVAL_MS = 2_000

interface Registration {
  /** Registers the replica again if `view` lacks it. An etcd client can delete the key without ending its lease. */
  restoreIfDeleted: (view: ClusterView | undefined) => Promise<void>
  /** Adds the report to the earlier ones and stores them in the registration, unless `view` has them. */
  publishReport: (report: ReplicaReport, view: ClusterView | undefined) => Promise<void>
  /** Deregisters the replica. */
  close: () => Promise<void>
}

/** Registers this replica under a lease in the background, and registers it again whenever the lease is lost. */
export function registerReplica (deps: AdmissionDeps, local: ReplicaInfo): Registration {
  const closed = new AbortController()
  const key = REPLICAS_PREFIX + local.id
  let leaseId: string | undefined
  let reported: ReplicaReport = {}

  async function run (): Promise<void> {
    while (!closed.signal.aborted) {
      const created = await createLeasedKey(deps, key, JSON.stringify(local), TTL_MS)
      if (!created.ok || created.value === undefined) {
        // Only this replica uses the key. Its previous lease never expires while elections keep extending it.
        const remove = { compare: [], success: [{ op: 'delete', key }] } as const
        if (created.ok) await deps.store.txn(remove, { timeoutMs: WRITE_TIMEOUT_MS })
        await deps.clock.sleep(RETRY_INTERVAL_MS, closed.signal)
        continue
      }
      const lease = created.value
      leaseId = lease.leaseId
      const leaseLost = lease.signal.aborted ? undefined : once(lease.signal, 'abort', { signal: closed.signal })
      // `once` rejects only when `closed` aborts, which is a normal shutdown.
      await leaseLost?.catch(() => undefined)
      leaseId = undefined
      await lease.release()
    }
  }
  const running = run()

  return {
    async restoreIfDeleted (view) {
      if (leaseId === undefined || view?.stale !== false || view.replicas.some(({ id }) => id === local.id)) return
      const put = { op: 'put', key, value: JSON.stringify(local), leaseId } as const
      // The view may predate the registration. If this write fails, the next view prompts another.
      await deps.store.txn({ compare: [{ key, createRevision: 0n }], success: [put] }, { timeoutMs: WRITE_TIMEOUT_MS })
    },
    async publishReport (report, view) {
      reported = { ...reported, ...report }
      if (leaseId === undefined || view?.stale !== false) return
      const value = JSON.stringify({ ...local, ...reported })
      const stored = view.replicas.find(({ id }) => id === local.id) ?? local
      if (isDeepStrictEqual(stored, JSON.parse(value))) return
      const put = { op: 'put', key, value, leaseId } as const
      // If this write is lost or applied late, the next call sees the difference and repeats it.
      await deps.store.txn({ compare: [], success: [put] }, { timeoutMs: WRITE_TIMEOUT_MS })
    },
    async close () {
      closed.abort()
      await running
    }
  }
}
