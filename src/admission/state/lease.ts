/**
 * Leases that expire locally before they can expire in etcd.
 *
 * The etcd3 package reports a lost lease only after 2 × TTL, by which time another client may hold the lock (etcd3
 * #155). Here a lease is valid for 0.8 × TTL from when the last acknowledged keep-alive was *sent*. etcd restarts the
 * TTL when it *receives* the keep-alive, so the local deadline comes first regardless of network delay.
 */
import { ok } from '../../lib/etcd.ts'
import type { Compare, EtcdResult, KeyValue, Op } from '../../lib/etcd.ts'
import { shorten } from '../../lib/redact.ts'
import { WRITE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { AdmissionDeps } from '../ports.ts'

/** The remainder of the TTL is a safety margin for clock drift and in-flight calls. */
const VALID_TTL_FRACTION = 0.8
/** Leaves time to retry a lost keep-alive. */
const KEEPALIVES_PER_TTL = 3
const RETRY_INTERVAL_MS = 200
/** A lease that is not revoked in time expires by itself. */
const REVOKE_TIMEOUT_MS = 1_000
const MAX_REVOKE_ATTEMPTS = 3
/** Within etcd's default --max-txn-ops. */
const MAX_DELETES_PER_TXN = 64
const MAX_LOGGED_KEY_LENGTH = 200

export interface ActiveLease {
  /** Aborts when the lease is released or lost, or its local deadline passes. */
  readonly signal: AbortSignal
  /**
   * Reports whether the lease is still valid. Check this rather than `signal` before acting: after the process has been
   * suspended, other callbacks can run before the timer that aborts `signal`.
   */
  isActive: () => boolean
  /** Returns the time until the local deadline, or 0 if the lease is no longer active. */
  remainingMs: () => number
  /** Stops the keep-alives and revokes the lease. If revoking fails, the lease is left to expire. */
  release: () => Promise<void>
  /** Stops the keep-alives without revoking. The lease expires within one TTL. */
  abandon: () => void
}

export interface LeasedKey extends ActiveLease {
  readonly leaseId: string
  /** The key's create revision, which is unique to this acquisition. */
  readonly revision: bigint
  /** A transaction condition that fails once the key is lost. Every write that depends on the key must include it. */
  readonly guard: Compare
}

/**
 * Creates a key under a new lease, and keeps the lease alive in the background. If the key exists without a lease, it
 * is deleted, so that the next attempt can succeed.
 * @param extraOps operations to apply atomically with the creation
 * @returns the lease, or an undefined value if the key already exists
 */
export async function createLeasedKey (
  deps: AdmissionDeps, key: string, value: string, ttlMs: number, extraOps: readonly Op[] = []
): Promise<EtcdResult<LeasedKey | undefined>> {
  const grantSentAtMs = deps.clock.now()
  const granted = await deps.store.leaseGrant(ttlMs, { timeoutMs: WRITE_TIMEOUT_MS })
  if (!granted.ok) return granted
  const leaseId = granted.value
  const written = await deps.store.txn({
    compare: [{ key, createRevision: 0n }],
    success: [{ op: 'put', key, value, leaseId }, ...extraOps],
    failure: [{ op: 'get', key }]
  }, { timeoutMs: WRITE_TIMEOUT_MS })
  if (written.ok && written.value.succeeded) {
    const { revision } = written.value
    const guard = { key, createRevision: revision }
    return ok({ ...keepLeaseAlive(deps, leaseId, grantSentAtMs, ttlMs), leaseId, revision, guard })
  }
  // Revoking also resolves an unknown outcome. If the transaction was applied, the key is deleted with the lease. If it
  // is still in flight, it fails because its lease no longer exists.
  await revokeLease(deps, leaseId)
  if (!written.ok) return written
  await deleteObsoleteKeys(deps, written.value.reads.flat().filter(isUnleased))
  return ok(undefined)
}

/** Reports whether a key has no lease. */
export function isUnleased ({ leaseId }: KeyValue): boolean {
  return leaseId === '0'
}

/**
 * Deletes keys that have no holder and would never expire, unless one of them has changed since it was read.
 * `etcdctl make-mirror`, for one, copies keys without their leases. Best effort: the caller repeats it.
 */
export async function deleteObsoleteKeys (
  { store, logger }: AdmissionDeps, obsolete: ReadonlyArray<Pick<KeyValue, 'key' | 'modRevision'>>
): Promise<void> {
  const batch = obsolete.slice(0, MAX_DELETES_PER_TXN)
  if (batch.length === 0) return
  const deleted = await store.txn({
    compare: batch.map(({ key, modRevision }) => ({ key, modRevision })),
    success: batch.map(({ key }) => ({ op: 'delete', key }))
  }, { timeoutMs: WRITE_TIMEOUT_MS })
  if (!deleted.ok || !deleted.value.succeeded) return
  const keys = batch.map(({ key }) => shorten(key, MAX_LOGGED_KEY_LENGTH))
  logger.warn({ event: 'unleased-keys-deleted', keys }, 'deleted keys under /lockkeeper/ that would never have expired')
}

/** Revokes a lease. Revocation is idempotent, so failed calls are retried. Logs a warning if all attempts fail. */
export async function revokeLease ({ clock, store, logger }: AdmissionDeps, leaseId: string): Promise<void> {
  for (let attempt = 0; attempt < MAX_REVOKE_ATTEMPTS; attempt++) {
    const revoked = await store.leaseRevoke(leaseId, { timeoutMs: REVOKE_TIMEOUT_MS })
    if (revoked.ok) return
    await clock.sleep(RETRY_INTERVAL_MS)
  }
  logger.warn({ leaseId }, 'cannot revoke lease; leaving it to expire')
}

function keepLeaseAlive (deps: AdmissionDeps, leaseId: string, grantSentAtMs: number, ttlMs: number): ActiveLease {
  const { clock, store } = deps
  const stopped = new AbortController()
  const { signal } = stopped
  const intervalMs = ttlMs / KEEPALIVES_PER_TTL
  let deadlineMs = grantSentAtMs + VALID_TTL_FRACTION * ttlMs
  const remainingMs = (): number => signal.aborted ? 0 : Math.max(0, deadlineMs - clock.now())

  // Every call and sleep is capped at `remainingMs`, so that `signal` aborts on time.
  async function keepAlive (): Promise<void> {
    await clock.sleep(Math.min(intervalMs, remainingMs()), signal)
    while (remainingMs() > 0) {
      const sentAtMs = clock.now()
      const renewed = await store.leaseKeepAlive(leaseId, { timeoutMs: Math.min(intervalMs, remainingMs()), signal })
      if (renewed.ok) deadlineMs = sentAtMs + VALID_TTL_FRACTION * ttlMs
      else if (renewed.failure.kind === 'lease-not-found') break
      await clock.sleep(Math.min(renewed.ok ? intervalMs : RETRY_INTERVAL_MS, remainingMs()), signal)
    }
    stopped.abort()
  }
  void keepAlive()

  return {
    signal,
    isActive: () => remainingMs() > 0,
    remainingMs,
    abandon () { stopped.abort() },
    async release () {
      stopped.abort()
      await revokeLease(deps, leaseId)
    }
  }
}
