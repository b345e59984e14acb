/**
 * The join lock: a leased key that serializes membership changes across server replicas.
 *
 * Key-value writes are fenced by comparing the lock's create revision. etcd's membership calls accept no such
 * condition, so they rely on timing instead: see `isActive`, `callOptions` and `changeMembership`.
 */
import { isOutcomeUnknown, ok } from '../../lib/etcd.ts'
import type { CallOptions, EtcdResult, MemberId, Op } from '../../lib/etcd.ts'
import type { AdmissionDeps } from '../ports.ts'
import type { JoinerIdentity, LockValue } from '../rules/types.ts'
import { createLeasedKey } from './lease.ts'
import type { LeasedKey } from './lease.ts'

export const LOCK_KEY = 'lock'
/**
 * Identifies the joiner that is being admitted. MemberAdd and the write of the join record are not atomic, so a crash
 * between them would leave an unowned member that any joiner could take. This key is written together with the lock,
 * but has no lease and therefore survives the crash.
 */
export const PENDING_OWNER_KEY = 'pending-owner'
/** Include this in the transaction that writes the join record, so that the member has an owner at every revision. */
export const DELETE_PENDING_OWNER: Op = { op: 'delete', key: PENDING_OWNER_KEY }

/** While another membership change is pending, etcd may block a call for its full request timeout of 7 s. */
const LOCKED_CALL_TIMEOUT_MS = 3_000

export interface JoinLock extends LeasedKey {
  /** Returns a put that stores the member ID and its promotion blocker in the lock. Use it together with `guard`. */
  progressOp: (memberId: MemberId, message?: string) => Op
  /**
   * Returns options that make a call time out before another replica can acquire the lock.
   * @param maxTimeoutMs a tighter limit, for a call that is safe only while recent probes remain valid
   */
  callOptions: (maxTimeoutMs?: number) => CallOptions
  /**
   * Makes a membership call with `callOptions(maxTimeoutMs)`, and tracks whether its outcome is known.
   *
   * If the lock were released while the outcome is unknown, the next holder could read the member list before etcd
   * applies the call, and make a conflicting change. Until the change is confirmed, `release` therefore lets the lease
   * expire instead of revoking it, which gives the call time to be applied or dropped.
   */
  changeMembership: <T>(
    call: (options: CallOptions) => Promise<EtcdResult<T>>, maxTimeoutMs?: number
  ) => Promise<EtcdResult<T>>
  /** Reports whether etcd may yet apply a membership call. */
  hasUnconfirmedChange: () => boolean
  /** Confirms a change whose response was lost. Call it once a fresh member list shows the change. */
  confirmChange: () => void
  /** Makes `release` let the lease expire, because an operation such as a defragmentation may still be running. */
  markUnconfirmed: () => void
}

/**
 * Acquires the join lock without waiting, and renews it in the background until it is released.
 * @param pendingOwner the joiner that is about to be added, if any
 * @returns the lock, or an undefined value if it is already held
 */
export async function tryAcquireLock (
  deps: AdmissionDeps, value: LockValue, ttlMs: number, pendingOwner?: JoinerIdentity
): Promise<EtcdResult<JoinLock | undefined>> {
  const extraOps: Op[] = []
  if (pendingOwner !== undefined) {
    extraOps.push({ op: 'put', key: PENDING_OWNER_KEY, value: JSON.stringify(pendingOwner) })
  }
  const created = await createLeasedKey(deps, LOCK_KEY, JSON.stringify(value), ttlMs, extraOps)
  if (!created.ok) return created
  const lease = created.value
  if (lease === undefined) return ok(undefined)

  let hasUnconfirmedChange = false
  const lock: JoinLock = {
    ...lease,
    progressOp (memberId, message) {
      const updated: LockValue = { ...value, memberId, message }
      return { op: 'put', key: LOCK_KEY, value: JSON.stringify(updated), leaseId: lease.leaseId }
    },
    callOptions (maxTimeoutMs = LOCKED_CALL_TIMEOUT_MS) {
      return { timeoutMs: Math.max(1, Math.min(maxTimeoutMs, lease.remainingMs())) }
    },
    async changeMembership (call, maxTimeoutMs) {
      const result = await call(lock.callOptions(maxTimeoutMs))
      // A rejected retry confirms nothing, because an earlier call that timed out can still be applied.
      if (result.ok) hasUnconfirmedChange = false
      else if (isOutcomeUnknown(result.failure)) hasUnconfirmedChange = true
      return result
    },
    hasUnconfirmedChange: () => hasUnconfirmedChange,
    confirmChange () { hasUnconfirmedChange = false },
    markUnconfirmed () { hasUnconfirmedChange = true },
    async release () {
      if (hasUnconfirmedChange) lease.abandon()
      else await lease.release()
    }
  }
  return ok(lock)
}
