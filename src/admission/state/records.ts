/** Stores one join record per membership, keyed by member ID. A record holds the owner and the history of the join. */
import { fail, hexId, ok, primaryPeerUrl } from '../../lib/etcd.ts'
import type { Compare, EtcdResult, KeyValue, Member, MemberId, Op } from '../../lib/etcd.ts'
import { WRITE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { AdmissionDeps } from '../ports.ts'
import type { JoinRecord } from '../rules/types.ts'
import { parseJoinRecord } from './codec.ts'

export const RECORDS_PREFIX = 'joins/'

const MAX_FORMER_MEMBER_RECORDS = 200
/** Prevents the holder of one token from flushing the history with failed joins. */
const MAX_FAILED_RECORDS_PER_TOKEN = 10
/** By default, etcd allows 128 operations per transaction (--max-txn-ops). */
export const MAX_DELETES_PER_TXN = 100
const MAX_UPDATE_ATTEMPTS = 5

export type RemovalCause = Pick<JoinRecord, 'message' | 'removedBy'>

/** Decodes a join record. Returns undefined if it is malformed or stored under another member's key. */
export function decodeJoinRecord ({ key, value }: KeyValue): JoinRecord | undefined {
  const record = parseJoinRecord(value)
  return record !== undefined && key === recordKey(record.memberId) ? record : undefined
}

/** Returns the key-value pairs sorted by modification revision, oldest first. */
export function sortByModRevision (pairs: readonly KeyValue[]): KeyValue[] {
  return pairs.toSorted((a, b) => a.modRevision < b.modRevision ? -1 : 1)
}

/** Returns an initial record for a member that was added outside Lockkeeper or whose record was lost. */
export function createAdoptedRecord (member: Pick<Member, 'id' | 'name' | 'peerUrls'>, addedAt: string): JoinRecord {
  return { memberId: member.id, node: member.name, peerAddress: primaryPeerUrl(member), origin: 'adopted', addedAt }
}

/**
 * Merges changed records with the cached ones, ordered oldest first. Incremental reads do not report deletions, so this
 * applies the same retention limits as `pruneRecords`.
 */
export function mergeRecords (
  cached: ReadonlyMap<MemberId, JoinRecord>, changed: readonly JoinRecord[], members: readonly Member[]
): ReadonlyMap<MemberId, JoinRecord> {
  if (changed.length === 0) return cached
  const records = new Map(cached)
  for (const record of changed) {
    // Reinsert the record to move it to the end of the map's iteration order.
    records.delete(record.memberId)
    records.set(record.memberId, record)
  }
  for (const { memberId } of findPrunable([...records.values()], members)) records.delete(memberId)
  return records
}

/**
 * Updates a record with compare-and-swap, retrying on conflict. The join lock alone would not prevent lost updates,
 * because owners and eviction requests are written without it.
 *
 * @param update maps the current record, if any, to the new one, or returns undefined to skip the write
 * @param guard the join lock's guard, if the update depends on the lock
 * @param extraOps operations to apply atomically with the write
 * @returns the resulting record. Fails with `invalid` if the lock was lost, or `overloaded` after repeated conflicts.
 */
export async function updateRecord (
  { store }: AdmissionDeps,
  id: MemberId,
  update: (record: JoinRecord | undefined) => JoinRecord | undefined,
  guard?: Compare,
  extraOps: readonly Op[] = []
): Promise<EtcdResult<JoinRecord | undefined>> {
  const key = recordKey(id)
  const guards = guard === undefined ? [] : [guard]
  const options = { timeoutMs: WRITE_TIMEOUT_MS }
  for (let attempt = 0; attempt < MAX_UPDATE_ATTEMPTS; attempt++) {
    const read = await store.txn({ compare: guards, success: [{ op: 'get', key }] }, options)
    if (!read.ok) return read
    if (!read.value.succeeded) return fail('invalid', 'the server lost the join lock')
    const [pair] = read.value.reads[0] ?? []
    const current = pair === undefined ? undefined : decodeJoinRecord(pair)
    const updated = update(current)
    if (updated === undefined) return ok(current)
    const written = await store.txn({
      compare: [{ key, modRevision: pair?.modRevision ?? 0n }, ...guards],
      success: [{ op: 'put', key, value: JSON.stringify(updated) }, ...extraOps]
    }, options)
    if (!written.ok) return written
    if (written.value.succeeded) return ok(updated)
  }
  return fail('overloaded', `cannot update the join record of ${hexId(id)}: ${MAX_UPDATE_ATTEMPTS} conflicts in a row`)
}

/** Records the intent to evict a pending member, unless it is already recorded. See {@link updateRecord}. */
export async function recordEviction (
  deps: AdmissionDeps, member: Member, cause: RemovalCause & Pick<JoinRecord, 'removalRequested'>, guard?: Compare
): Promise<EtcdResult<JoinRecord | undefined>> {
  const now = deps.clock.date()
  return updateRecord(deps, member.id, record => {
    if (record?.evictingAt !== undefined) return undefined
    return { ...record ?? createAdoptedRecord(member, now), evictingAt: now, ...cause }
  }, guard)
}

/**
 * Records the removal of a voter. It may precede MemberRemove, after which the caller may have crashed, or have lost
 * its only endpoint. A server withdraws the record if the voter turns out to be still there.
 */
export async function recordRemoval (
  deps: AdmissionDeps, voter: Member, { message, removedBy }: RemovalCause, guard: Compare
): Promise<EtcdResult<JoinRecord | undefined>> {
  const now = deps.clock.date()
  return updateRecord(deps, voter.id, record => {
    // A server may have crashed before it recorded the promotion, which counts as a use of the token.
    const promotion = record?.origin === 'request' ? { promotedAt: now } : {}
    return { ...promotion, ...record ?? createAdoptedRecord(voter, now), removedAt: now, removedBy, message }
  }, guard)
}

/** Deletes records that exceed the retention limits. Failures are ignored, because pruning runs after every join. */
export async function pruneRecords ({ store }: AdmissionDeps, members: readonly Member[]): Promise<void> {
  const options = { timeoutMs: WRITE_TIMEOUT_MS }
  const read = await store.txn({ compare: [], success: [{ op: 'range', prefix: RECORDS_PREFIX }] }, options)
  if (!read.ok) return
  const records = sortByModRevision(read.value.reads[0] ?? []).flatMap(pair => decodeJoinRecord(pair) ?? [])
  const deletes = findPrunable(records, members)
    .slice(0, MAX_DELETES_PER_TXN)
    .map(({ memberId }): Op => ({ op: 'delete', key: recordKey(memberId) }))
  if (deletes.length > 0) await store.txn({ compare: [], success: deletes }, options)
}

/** Returns the records that exceed the retention limits. `records` must be ordered oldest first. */
function findPrunable (records: readonly JoinRecord[], members: readonly Member[]): JoinRecord[] {
  const memberIds = new Set(members.map(({ id }) => id))
  const failuresByToken = new Map<string | undefined, number>()
  let formerMemberCount = 0
  return records.toReversed().filter(({ memberId, promotedAt, removedAt, tokenId }) => {
    // A current member needs its record, which holds the hash of its secret.
    if (memberIds.has(memberId)) return false
    if (promotedAt === undefined && removedAt === undefined) {
      const failures = (failuresByToken.get(tokenId) ?? 0) + 1
      failuresByToken.set(tokenId, failures)
      if (failures > MAX_FAILED_RECORDS_PER_TOKEN) return true
    }
    formerMemberCount++
    return formerMemberCount > MAX_FORMER_MEMBER_RECORDS
  })
}

function recordKey (id: MemberId): string {
  return RECORDS_PREFIX + hexId(id)
}
