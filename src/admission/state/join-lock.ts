/** The slot: the one place for a pending member. It is a single key, bound to a lease. */
import { ok } from '../ports.ts'
import type { CallOptions, Compare, Op, EtcdResult, AdmissionDeps } from '../ports.ts'
import type { MemberId, JoinerIdentity, LockValue } from '../rules/types.ts'
import { createLeasedKey } from './lease.ts'
import type { HeldLease } from './lease.ts'

export const LOCK_KEY = 'lock'
/** For whom the slot was last taken. It outlives the slot: a server may die before it writes the member's record. */
export const PENDING_OWNER_KEY = 'pending-owner'
/** For the transaction that writes the record. */
export const DELETE_PENDING_OWNER: Op = { op: 'delete', key: PENDING_OWNER_KEY }

/** For a membership change. etcd itself may take 7 s, its own time-out, while another change is not applied yet. */
const CALL_TIMEOUT_MS = 3_000

export interface JoinLock extends HeldLease {
  /** The key's create revision, which tells this slot from another one in a view. */
  readonly revision: bigint
  /** True while the slot is ours. Every write that depends on the slot has this condition. */
  readonly guard: Compare
  /** Notes the member in the slot, and why it is not a voter yet. For use in a transaction with `guard`. */
  note: (member: MemberId, why?: string) => Op
  /**
   * For a call that changes the membership: it times out before anybody else can take the slot.
   * @param longestMs for one that is right only for so long
   */
  callOptions: (longestMs?: number) => CallOptions
  /**
   * A change of the membership was sent, and may still be made. Nobody else is to take the slot before that, so it is
   * not given back then, but expires.
   */
  isUnsettled: boolean
}

/**
 * @param newcomer whoever is let in with it
 * @returns `value` is undefined if somebody else has the slot
 */
export async function tryAcquireLock (
  world: AdmissionDeps,
  value: LockValue,
  ttlMs: number,
  newcomer?: JoinerIdentity
): Promise<EtcdResult<JoinLock | undefined>> {
  const also: Op[] = newcomer === undefined
    ? []
    : [{ op: 'put', key: PENDING_OWNER_KEY, value: JSON.stringify(newcomer) }]
  const held = await createLeasedKey(world, LOCK_KEY, JSON.stringify(value), ttlMs, also)
  if (!held.ok || held.value === undefined) return held as EtcdResult<undefined>
  const { leaseId, revision, remainingMs, abandon, release } = held.value
  const session: JoinLock = {
    ...held.value,
    isUnsettled: false,
    async release () {
      if (session.isUnsettled) abandon()
      else await release()
    },
    guard: { key: LOCK_KEY, createRevision: revision },
    note: (memberId, why) => {
      const noted = JSON.stringify({ ...value, memberId, message: why })
      return { op: 'put', key: LOCK_KEY, value: noted, leaseId }
    },
    callOptions: (longestMs = CALL_TIMEOUT_MS) => ({ timeoutMs: Math.max(1, Math.min(longestMs, remainingMs())) })
  }
  return ok(session)
}
