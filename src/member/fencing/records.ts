/**
 * The fences that a restored cluster publishes, stored under `fences/<superseded cluster ID>`. Only a restore writes
 * them. Because they are in etcd, every node publishes them, and later backups include them.
 */
import { ok } from '../../admission/ports.ts'
import type { EtcdResult, Op, Store } from '../../admission/ports.ts'
import { FENCE_NOTICE } from '../../api/fences.ts'
import type { FenceNotice } from '../../api/schemas.ts'
import { jsonParser, TEXTS } from '../../lib/json.ts'

export const FENCES_PREFIX = 'fences/'
const CALL_OPTIONS = { timeoutMs: 2_000 }

export interface FenceRecord {
  readonly notice: FenceNotice
  /** The peer URLs of the superseded members. */
  readonly peerUrls: readonly string[]
  /** The URLs at which those members may serve the join API. */
  readonly servers: readonly string[]
}

/** The JSON Schema of {@link FenceRecord}. */
export const FENCE_RECORD = {
  type: 'object',
  properties: { notice: FENCE_NOTICE, peerUrls: TEXTS, servers: TEXTS },
  required: ['notice', 'peerUrls', 'servers']
} as const

const parseRecord = jsonParser(FENCE_RECORD)

/** Returns the operation that stores a record. */
export function putFenceRecord (record: FenceRecord): Op {
  return { op: 'put', key: FENCES_PREFIX + record.notice.clusterId, value: JSON.stringify(record) }
}

/** Reads the records from one member's local state, which needs no quorum. Skips malformed ones. */
export async function readFenceRecords (store: Store): Promise<EtcdResult<readonly FenceRecord[]>> {
  const read = await store.readLocal([{ op: 'range', prefix: FENCES_PREFIX }], CALL_OPTIONS)
  return read.ok ? ok(read.value.reads.flat().flatMap(({ value }) => parseRecord(value) ?? [])) : read
}
