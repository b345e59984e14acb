/** The slot: the one place for a pending member. It is a single key, bound to a lease. */
import { ok } from '../ports.ts'
import type { CallOptions, Compare, Op, Result, World } from '../ports.ts'
import type { MemberId, Newcomer, SlotValue } from '../rules/types.ts'
import { putLeased } from './lease.ts'
import type { HeldLease } from './lease.ts'

export const SLOT_KEY = 'slot'
/** For whom the slot was last taken. It outlives the slot: a server may die before it writes the member's record. */
export const NEWCOMER_KEY = 'newcomer'
/** For the transaction that writes the record. */
export const FORGET_NEWCOMER: Op = { op: 'delete', key: NEWCOMER_KEY }

/** For a membership change. etcd itself may take 7 s, its own time-out, while another change is not applied yet. */
const CALL_TIMEOUT_MS = 3_000

export interface SlotSession extends HeldLease {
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
export async function takeSlot (
  world: World,
  value: SlotValue,
  ttlMs: number,
  newcomer?: Newcomer
): Promise<Result<SlotSession | undefined>> {
  const also: Op[] = newcomer === undefined
    ? []
    : [{ op: 'put', key: NEWCOMER_KEY, value: JSON.stringify(newcomer) }]
  const held = await putLeased(world, SLOT_KEY, JSON.stringify(value), ttlMs, also)
  if (!held.ok || held.value === undefined) return held as Result<undefined>
  const { leaseId, revision, remainingMs, abandon, release } = held.value
  const session: SlotSession = {
    ...held.value,
    isUnsettled: false,
    async release () {
      if (session.isUnsettled) abandon()
      else await release()
    },
    guard: { key: SLOT_KEY, createRevision: revision },
    note: (memberId, why) => {
      const noted = JSON.stringify({ ...value, memberId, why })
      return { op: 'put', key: SLOT_KEY, value: noted, leaseId }
    },
    callOptions: (longestMs = CALL_TIMEOUT_MS) => ({ timeoutMs: Math.max(1, Math.min(longestMs, remainingMs())) })
  }
  return ok(session)
}
