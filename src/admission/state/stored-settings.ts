/** The keys for the cluster settings, and for each member's report of the etcd flags that it is running with. */
import { isDeepStrictEqual } from 'node:util'
import { fail, isOutcomeUnknown, ok } from '../ports.ts'
import type { EtcdResult, Op, Store } from '../ports.ts'
import type { ClusterView, StoredSettings } from '../rules/types.ts'
import { parseReplica, parseStoredSettings } from './codec.ts'
import { REPLICAS_PREFIX } from './replicas.ts'

export const SETTINGS_KEY = 'settings'
/** Followed by the hexadecimal member ID. */
const REPORTS_PREFIX = 'member-flags/'

const CALL_OPTIONS = { timeoutMs: 3_000 }
const MAX_UPDATE_ATTEMPTS = 5

/** What a node needs to know about its cluster in order to start etcd and to find a server. */
export type ClusterConfig = Pick<ClusterView, 'settings' | 'replicas'>

/** Reads the settings and the running servers from one member's local state, which needs no quorum. */
export async function readClusterConfig (store: Store, timeoutMs: number): Promise<EtcdResult<ClusterConfig>> {
  const reads = [{ op: 'get', key: SETTINGS_KEY }, { op: 'range', prefix: REPLICAS_PREFIX }] as const
  const read = await store.readLocal(reads, { timeoutMs })
  if (!read.ok) return read
  const [[settings] = [], replicas = []] = read.value.reads
  return ok({
    settings: (settings && parseStoredSettings(settings.value)) ?? {},
    replicas: replicas.flatMap(({ value }) => parseReplica(value) ?? [])
  })
}

/**
 * Updates the settings with compare-and-swap. Retries after a conflict or a lost response.
 * @param update must be idempotent, because it may be applied to its own result
 * @returns the settings before and after the update
 */
export async function updateSettings (
  store: Store, update: (current: StoredSettings) => StoredSettings
): Promise<EtcdResult<{ readonly before: StoredSettings, readonly after: StoredSettings }>> {
  const key = SETTINGS_KEY
  let before: StoredSettings | undefined
  let result = fail('overloaded', `${MAX_UPDATE_ATTEMPTS} conflicting updates in a row`)
  for (let attempt = 0; attempt < MAX_UPDATE_ATTEMPTS; attempt++) {
    const read = await store.txn({ compare: [], success: [{ op: 'get', key }] }, CALL_OPTIONS)
    // If an earlier write is unconfirmed, its failure tells the caller that the outcome is unknown.
    if (!read.ok) return isOutcomeUnknown(result.failure) ? result : read
    const [pair] = read.value.reads[0] ?? []
    // A malformed record counts as empty, and is always overwritten.
    const current = parseStoredSettings(pair?.value ?? '{}')
    const after = update(current ?? {})
    before ??= current ?? {}
    if (isDeepStrictEqual(after, current)) return ok({ before, after })
    const written = await store.txn({
      compare: [{ key, modRevision: pair?.modRevision ?? 0n }],
      success: [{ op: 'put', key, value: JSON.stringify(after) }]
    }, CALL_OPTIONS)
    if (written.ok && written.value.succeeded) return ok({ before, after })
    if (!written.ok && !isOutcomeUnknown(written.failure)) return written
    if (!written.ok) result = written
  }
  return result
}

/** Returns the reported etcd flags by hexadecimal member ID. Needs no quorum. */
export async function readFlagReports (store: Store): Promise<EtcdResult<ReadonlyMap<string, StoredSettings>>> {
  const read = await store.readLocal([{ op: 'range', prefix: REPORTS_PREFIX }], CALL_OPTIONS)
  if (!read.ok) return read
  return ok(new Map(read.value.reads[0]?.map(({ key, value }) => {
    return [key.slice(REPORTS_PREFIX.length), parseStoredSettings(value) ?? {}]
  })))
}

/**
 * Stores a member's etcd flags, which etcd does not expose if they come from the environment. Idempotent.
 * @param memberIds the hexadecimal IDs of all members. One report of a former member is deleted with each call.
 */
export async function reportFlags (
  store: Store, memberId: string, flags: StoredSettings, memberIds: readonly string[]
): Promise<EtcdResult<unknown>> {
  const reports = await readFlagReports(store)
  if (!reports.ok) return reports
  const formerId = [...reports.value.keys()].find(id => id !== memberId && !memberIds.includes(id))
  const ops: Op[] = []
  if (formerId !== undefined) ops.push({ op: 'delete', key: REPORTS_PREFIX + formerId })
  if (!isDeepStrictEqual(reports.value.get(memberId), flags)) {
    ops.push({ op: 'put', key: REPORTS_PREFIX + memberId, value: JSON.stringify(flags) })
  }
  return ops.length === 0 ? reports : store.txn({ compare: [], success: ops }, CALL_OPTIONS)
}
