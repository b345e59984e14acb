/** Mirrors the fencing state between etcd and this host, so that it survives both an outage and a hostile client. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { Store } from '../../admission/ports.ts'
import { HEX_ID, jsonParser } from '../../lib/json.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import { readFileIfExists } from '../../pki/files.ts'
import type { MemberIds } from '../etcd/wal.ts'
import { memberCaFiles } from '../state/certificates.ts'
import { readMemberFile } from '../state/member-file.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { addDismissals, readDismissed } from './fence.ts'
import { FENCE_RECORD, putDismissal, putFenceRecord, readFenceState } from './records.ts'
import type { FenceRecord, FenceState } from './records.ts'

const RECORDS_FILE = 'fence-records.json'
const QUORUM_CHECK_TIMEOUT_MS = 2_000

const parseRecords = jsonParser({
  type: 'object',
  properties: { clusterId: HEX_ID, records: { type: 'array', items: FENCE_RECORD } },
  required: ['clusterId', 'records']
})

/** Returns this host's copy of the records that its cluster publishes. */
export async function readSavedRecords (dataDir: string, { clusterId }: MemberIds): Promise<readonly FenceRecord[]> {
  const saved = await readJsonFile(join(dataDir, RECORDS_FILE), parseRecords)
  return saved?.clusterId === clusterId ? saved.records : []
}

/**
 * Reads the fencing state of a standalone member's cluster, and copies whatever either side lacks. The copying is best
 * effort, because the disk may be full or quorum may be lost, and every sync tries again.
 * @returns undefined if etcd's state is unavailable
 */
export async function syncFenceState (
  dataDir: string, member: AdmittedMember, store: Store
): Promise<FenceState | undefined> {
  const { standalone, clusterId } = member
  const caCert = await readFileIfExists(memberCaFiles(dataDir).cert)
  if (standalone !== true || caCert === undefined) return undefined
  const read = await readFenceState(store, clusterId, caCert)
  // A server briefly outlives a rejoin, and its store then reaches the new cluster, which may have the same CA.
  const current = await readMemberFile(dataDir)
  if (!read.ok || (current !== undefined && current.clusterId !== clusterId)) return undefined
  await syncDismissals(dataDir, clusterId, read.value, store).catch(() => undefined)

  const saved = await readSavedRecords(dataDir, member)
  const records = selectLatest([...read.value.records, ...saved])
  for (const record of records) if (!read.value.records.includes(record)) await putFenceRecord(store, record)
  if (!isDeepStrictEqual(records, saved)) {
    await writeStateFile(join(dataDir, RECORDS_FILE), { clusterId, records }).catch(() => undefined)
  }
  return { ...read.value, records }
}

/** Keeps one record per cluster. A forced one replaces an unforced one, and otherwise the first of the latest wins. */
function selectLatest (records: readonly FenceRecord[]): FenceRecord[] {
  const latest = new Map<string, FenceRecord>()
  for (const record of records) {
    const other = latest.get(record.notice.clusterId)
    if (other === undefined || outranks(record, other)) latest.set(record.notice.clusterId, record)
  }
  return [...latest.values()]
}

function outranks ({ notice }: FenceRecord, { notice: other }: FenceRecord): boolean {
  if (notice.isForced !== other.isForced) return notice.isForced
  return notice.issuedAt > other.issuedAt
}

async function syncDismissals (dataDir: string, clusterId: string, state: FenceState, store: Store): Promise<void> {
  // `lockkeeper fence` replaces a conflict with a record. Neither lifts a forced notice, which only an operator may do.
  const rivals = [...state.conflicts, ...state.records.map(({ notice }) => notice)]
  const unforced = rivals.map(rival => ({ clusterId, supersededBy: rival.clusterId }))
  await addDismissals(dataDir, [...state.dismissals, ...unforced])
  const caKey = await readFileIfExists(memberCaFiles(dataDir).key)
  for (const dismissal of await readDismissed(dataDir)) {
    if (caKey === undefined || dismissal.clusterId !== clusterId || dismissal.forcedAt === undefined) continue
    const isShared = state.dismissals.some(other => isDeepStrictEqual(other, dismissal))
    if (!isShared) await putDismissal(store, dismissal, caKey)
  }
}

/** Checks for quorum with a linearizable read that no client can make large. False also means no response. */
export async function confirmQuorum (store: Store): Promise<boolean> {
  const read = { compare: [], success: [{ op: 'get', key: '' }] } as const
  const result = await store.txn(read, { timeoutMs: QUORUM_CHECK_TIMEOUT_MS })
  // etcd checks permissions only after it has confirmed its leader.
  return result.ok || result.failure.kind === 'auth'
}
