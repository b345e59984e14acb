/**
 * Stores the records of client certificates in etcd. They share one key, so that a read is bounded by etcd's limit on
 * the size of a request, whatever a client has written.
 */
import { putEvent } from '../../../admission/state/history.ts'
import type { NewEvent } from '../../../admission/state/history.ts'
import type { KeyValue, Store } from '../../../lib/etcd.ts'
import { BOOLEAN, FLAT_OBJECT, jsonParser, TEXT, TEXTS } from '../../../lib/json.ts'
import { describeInvoker } from '../../../lib/privileges.ts'
import type { Result } from '../../../lib/result.ts'
import { COMMAND_TIMEOUT_MS } from '../../../lib/timeouts.ts'
import { addRecord, isSelected, MAX_CLIENT_RECORDS } from './rules.ts'
import type { ClientRecord, ClientSelector } from './rules.ts'

export const CLIENT_RECORDS_KEY = 'client-certificates'
/** RFC 5280 limits a common name to 64 characters. A leading hyphen would make it an option in a suggested command. */
export const CLIENT_NAME = /^[\w.:@][\w.:@-]{0,63}$/

/** A conflict means that another command has succeeded, so this many can run at once. */
const MAX_ATTEMPTS = 32
/** A full list then takes a third of etcd's default limit on the size of a request. */
const MAX_RECORD_BYTES = 2_048
const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }
const READS = [{ op: 'get', key: CLIENT_RECORDS_KEY }] as const
const MILLISECONDS = { type: 'integer', minimum: 0, maximum: Date.UTC(9999, 0) } as const

const parseJson = jsonParser({
  type: 'array',
  maxItems: MAX_CLIENT_RECORDS,
  items: {
    ...FLAT_OBJECT,
    properties: {
      name: { type: 'string', pattern: CLIENT_NAME.source },
      host: TEXT,
      directory: { allOf: [TEXT, { type: 'string', pattern: '^/' }] },
      issuedAtMs: MILLISECONDS,
      expiresAtMs: MILLISECONDS,
      ttlMs: MILLISECONDS,
      hasCommonName: BOOLEAN,
      endpoints: TEXTS,
      ca: TEXT
    },
    required: ['name', 'host', 'directory', 'issuedAtMs', 'expiresAtMs', 'ttlMs', 'hasCommonName']
  }
})

export type ClientRecordsResult = Result<{ records: readonly ClientRecord[] }>

/** Reads the records from one member's own data, which needs no quorum but may be stale. */
export async function readClientRecords (store: Store, timeoutMs = COMMAND_TIMEOUT_MS): Promise<ClientRecordsResult> {
  const read = await store.readLocal(READS, { timeoutMs })
  return read.ok ? decode(read.value.reads[0]?.[0]) : { ok: false, message: read.failure.message }
}

/** Like {@link readClientRecords}, but the read is linearizable, and so needs quorum. */
export async function readLatestClientRecords (store: Store): Promise<ClientRecordsResult> {
  const read = await store.txn({ compare: [], success: READS }, CALL_OPTIONS)
  return read.ok ? decode(read.value.reads[0]?.[0]) : { ok: false, message: read.failure.message }
}

/**
 * Records a certificate. Idempotent. After a failure, etcd may have stored the record all the same.
 * @returns `wasMalformed` if the earlier records were unreadable, and have been replaced
 */
export async function recordClient (store: Store, record: ClientRecord): Promise<Result<{ wasMalformed: boolean }>> {
  if (parseRecords(JSON.stringify([record])) === undefined) {
    return { ok: false, message: 'its directory or its endpoints are too long, or contain control characters' }
  }
  return update(store, { action: 'cert-issue', subject: record.name }, stored => {
    const records = addRecord(stored.ok ? stored.records : [], record)
    if (records !== undefined) return { ok: true, records, wasMalformed: !stored.ok }
    const message = `the limit of ${MAX_CLIENT_RECORDS} records is reached. Make room with \`lockkeeper cert forget\``
    return { ok: false, message }
  })
}

/** Deletes the selected records, and returns them. After a failure, etcd may have deleted them all the same. */
export async function forgetClient (
  store: Store, selector: ClientSelector
): Promise<Result<{ forgotten: readonly ClientRecord[] }>> {
  return update(store, { action: 'cert-forget', subject: selector.name }, stored => {
    if (!stored.ok) return stored
    const forgotten = stored.records.filter(record => isSelected(record, selector))
    return { ok: true, records: stored.records.filter(record => !forgotten.includes(record)), forgotten }
  })
}

/** Changes the records with a compare-and-swap, so that neither a concurrent nor a late write undoes another. */
async function update<Change extends { records: readonly ClientRecord[] }> (
  store: Store, event: Omit<NewEvent, 'actor'>, change: (stored: ClientRecordsResult) => Result<Change>
): Promise<Result<Change>> {
  const key = CLIENT_RECORDS_KEY
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const read = await store.txn({ compare: [], success: READS }, CALL_OPTIONS)
    if (!read.ok) return { ok: false, message: read.failure.message }
    const pair = read.value.reads[0]?.[0]
    const changed = change(decode(pair))
    if (!changed.ok) return changed
    const value = JSON.stringify(changed.records)
    const events = value === (pair?.value ?? '[]') ? [] : [putEvent({ ...event, actor: describeInvoker() })]
    const written = await store.txn({
      compare: [{ key, modRevision: pair?.modRevision ?? 0n }],
      success: [{ op: 'put', key, value }, ...events]
    }, CALL_OPTIONS)
    if (!written.ok) return { ok: false, message: written.failure.message }
    if (written.value.succeeded) return changed
  }
  return { ok: false, message: 'other commands keep changing the records' }
}

function decode (pair: KeyValue | undefined): ClientRecordsResult {
  const records = pair === undefined ? [] : parseRecords(pair.value)
  if (records !== undefined) return { ok: true, records }
  return { ok: false, message: `the key /lockkeeper/${CLIENT_RECORDS_KEY} is malformed` }
}

function parseRecords (text: string): readonly ClientRecord[] | undefined {
  const records = parseJson(text)
  const isBounded = records?.every(record => Buffer.byteLength(JSON.stringify(record)) <= MAX_RECORD_BYTES)
  return isBounded === true ? records : undefined
}
