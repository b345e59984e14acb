/**
 * Join records: one for each membership, under its member ID. Each write compares the revision that was read, so that
 * replicas do not overwrite each other's changes.
 */
import { fail, ok } from '../ports.ts'
import type { Compare, KeyValue, Op, EtcdResult, AdmissionDeps } from '../ports.ts'
import { hexId } from '../rules/types.ts'
import type { JoinRecord, Member, MemberId } from '../rules/types.ts'
import { parseJoinRecord } from './codec.ts'

export const RECORDS_PREFIX = 'joins/'
/** Of those that are no members any more. */
const FORMER_KEPT = 200
/** Of joins that came to nothing, for each token: whoever has one cannot wash the others out of the history. */
const FAILED_KEPT = 10

const CALL_TIMEOUT_MS = 2_000
/** How many times a change is tried if others keep changing the same record. */
const MAX_TRIES = 5

function recordKey (id: MemberId): string {
  return RECORDS_PREFIX + hexId(id)
}

/** Decodes a join record. Returns undefined if it is malformed, or stored under another member's key. */
export function decodeRecord ({ key, value }: KeyValue): JoinRecord | undefined {
  const record = parseJoinRecord(value)
  return record !== undefined && key === recordKey(record.memberId) ? record : undefined
}

/** Sorts key-value pairs by modification revision, oldest first. */
export function sortByModRevision (pairs: readonly KeyValue[]): KeyValue[] {
  return pairs.toSorted((a, b) => a.modRevision < b.modRevision ? -1 : 1)
}

/** The record of a member that somebody else has added, or whose record was lost. */
export function createAdoptedRecord (
  { id, name, peerUrls }: Pick<Member, 'id' | 'name' | 'peerUrls'>,
  addedAt: string
): JoinRecord {
  return { memberId: id, node: name, peerAddress: peerUrls[0] ?? '', origin: 'adopted', addedAt }
}

/** Adds newly read records to the known ones, the newest last. */
export function mergeRecords (
  known: ReadonlyMap<MemberId, JoinRecord>,
  changed: readonly JoinRecord[],
  members: readonly Member[]
): ReadonlyMap<MemberId, JoinRecord> {
  if (changed.length === 0) return known
  const records = new Map(known)
  for (const record of changed) {
    // Deleted first, so that it moves to the end.
    records.delete(record.memberId)
    records.set(record.memberId, record)
  }
  const outdated = outdatedIn([...records.values()], members)
  return new Map([...records].filter(([, record]) => !outdated.has(record)))
}

/**
 * Those that are not kept. A member's own record always is: it has the hash of the member's secret.
 * @param records the newest last
 */
function outdatedIn (records: readonly JoinRecord[], members: readonly Member[]): ReadonlySet<JoinRecord> {
  const ids = new Set(members.map(({ id }) => id))
  const failed = new Map<string | undefined, number>()
  let former = 0
  return new Set([...records].reverse().filter(({ memberId, promotedAt, tokenId }) => {
    if (ids.has(memberId)) return false
    const others = failed.get(tokenId) ?? 0
    if (promotedAt === undefined) failed.set(tokenId, others + 1)
    return (promotedAt === undefined && others >= FAILED_KEPT) || former++ >= FORMER_KEPT
  }))
}

/**
 * Reads a record, changes it, and writes it back. Starts again if somebody else has changed it in between.
 *
 * @param change gets the current record, undefined if there is none; returns undefined to leave it as it is
 * @param guard the condition that the slot is still ours
 * @param also further operations for the same transaction
 * @returns the record as it is now, or the failure `invalid` if the guard does not hold
 */
export async function updateRecord (
  { store }: AdmissionDeps,
  id: MemberId,
  change: (record: JoinRecord | undefined) => JoinRecord | undefined,
  guard?: Compare,
  also: readonly Op[] = []
): Promise<EtcdResult<JoinRecord | undefined>> {
  const key = recordKey(id)
  const guards = guard === undefined ? [] : [guard]
  const options = { timeoutMs: CALL_TIMEOUT_MS }
  for (let tries = 0; tries < MAX_TRIES; tries++) {
    const read = await store.txn({ compare: guards, success: [{ op: 'get', key }] }, options)
    if (!read.ok) return read
    if (!read.value.succeeded) return fail('invalid', 'the slot is no longer ours')
    const [found] = read.value.reads[0] ?? []
    const before = found === undefined ? undefined : decodeRecord(found)
    const after = change(before)
    if (after === undefined) return ok(before)
    const written = await store.txn({
      compare: [{ key, modRevision: found?.modRevision ?? 0n }, ...guards],
      success: [{ op: 'put', key, value: JSON.stringify(after) }, ...also]
    }, options)
    if (!written.ok) return written
    if (written.value.succeeded) return ok(after)
  }
  return fail('overloaded', `the record of ${hexId(id)} changed ${MAX_TRIES} times while it was being written`)
}

/** Deletes the records that are not kept. */
export async function pruneRecords ({ store }: AdmissionDeps, members: readonly Member[]): Promise<void> {
  const options = { timeoutMs: CALL_TIMEOUT_MS }
  const read = await store.txn({ compare: [], success: [{ op: 'range', prefix: RECORDS_PREFIX }] }, options)
  if (!read.ok) return
  const records = sortByModRevision(read.value.reads[0] ?? []).flatMap(pair => decodeRecord(pair) ?? [])
  // etcd allows 128 operations in a transaction by default (--max-txn-ops).
  const old = [...outdatedIn(records, members)].slice(0, 100)
  if (old.length === 0) return
  const deletions = old.map(({ memberId }) => ({ op: 'delete', key: recordKey(memberId) }) as const)
  await store.txn({ compare: [], success: deletions }, options)
}
