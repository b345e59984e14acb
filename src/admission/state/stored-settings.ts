/** The keys for the cluster settings, and for each member's report of the etcd flags that it is running with. */
import { isDeepStrictEqual } from 'node:util'
import { fail, isOutcomeUnknown, ok } from '../../lib/etcd.ts'
import type { EtcdResult, KeyValue, Op, ReadOp, Store, TxnReply } from '../../lib/etcd.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { decideSettings } from '../rules/settings.ts'
import type { SettingsRecord } from '../rules/settings.ts'
import type { ClusterView, SettingsVersion, StoredSettings } from '../rules/types.ts'
import { parseReplica, parseStoredSettings } from './codec.ts'
import { putEvent } from './history.ts'
import { REPLICAS_PREFIX } from './replicas.ts'

export const SETTINGS_KEY = 'settings'
/** Holds the original revision of settings that were written back. It applies only to the write that it was part of. */
const ORIGIN_KEY = 'settings-origin'
/** The reads for {@link decodeSettings}. */
export const SETTINGS_READS = [{ op: 'get', key: SETTINGS_KEY }, { op: 'get', key: ORIGIN_KEY }] as const
/** Followed by the hexadecimal member ID. */
const REPORTS_PREFIX = 'member-flags/'

const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }
const MAX_UPDATE_ATTEMPTS = 5

/** What a node needs to know about its cluster in order to start etcd and to find a server. */
export type ClusterConfig = Pick<ClusterView, 'settings' | 'settingsSource' | 'replicas'>

/** Decodes the reply to {@link SETTINGS_READS}. Returns undefined if the settings are missing or malformed. */
export function decodeSettings (reads: TxnReply['reads']): SettingsRecord | undefined {
  const [pair, origin] = reads.map(pairs => pairs[0])
  const settings = pair && parseStoredSettings(pair.value)
  if (pair === undefined || settings === undefined) return undefined
  const originalRevision = origin?.modRevision === pair.modRevision ? parseOrigin(origin) : undefined
  const isRepaired = originalRevision !== undefined
  return { settings, revision: originalRevision ?? Number(pair.modRevision), isRepaired }
}

/** Rejects a revision from the future, which no later copy could outrank. */
function parseOrigin ({ value, modRevision }: KeyValue): number | undefined {
  return /^\d{1,16}$/.test(value) && BigInt(value) < modRevision ? Number(value) : undefined
}

/** Returns the settings that are in force, given etcd's record and this node's copy. */
export function resolveRecord (
  record: SettingsRecord | undefined, copy: SettingsVersion | undefined
): Pick<ClusterView, 'settings' | 'settingsSource'> {
  const settingsSource = decideSettings(record, copy)
  return { settings: settingsSource.version?.settings ?? {}, settingsSource }
}

/**
 * Reads the settings and the running servers from one member's local state, which needs no quorum.
 * @param copy this node's copy of the settings
 */
export async function readClusterConfig (
  store: Store, timeoutMs: number, copy?: SettingsVersion
): Promise<EtcdResult<ClusterConfig>> {
  const reads = [{ op: 'range', prefix: REPLICAS_PREFIX }, ...SETTINGS_READS] as const
  const read = await store.readLocal(reads, { timeoutMs })
  if (!read.ok) return read
  const [replicas = [], ...settings] = read.value.reads
  return ok({
    ...resolveRecord(decodeSettings(settings), copy),
    replicas: replicas.flatMap(({ value }) => parseReplica(value) ?? [])
  })
}

/**
 * Updates the settings with compare-and-swap. Retries after a conflict or a lost response.
 * @param update must be idempotent, because it may be applied to its own result
 * @param copy this node's copy of the settings, to which the update applies if etcd has lost them
 * @param actor who changes them, for the history. Absent for the first settings of a new or restored cluster.
 * @returns the settings before and after the update
 */
export async function updateSettings (
  store: Store, update: (current: StoredSettings) => StoredSettings, copy?: SettingsVersion, actor?: string
): Promise<EtcdResult<{ readonly before: StoredSettings, readonly after: StoredSettings }>> {
  const key = SETTINGS_KEY
  let before: StoredSettings | undefined
  let result = fail('overloaded', `${MAX_UPDATE_ATTEMPTS} conflicting updates in a row`)
  for (let attempt = 0; attempt < MAX_UPDATE_ATTEMPTS; attempt++) {
    const read = await store.txn({ compare: [], success: SETTINGS_READS }, CALL_OPTIONS)
    // If an earlier write is unconfirmed, its failure tells the caller that the outcome is unknown.
    if (!read.ok) return isOutcomeUnknown(result.failure) ? result : read
    const [pair] = read.value.reads[0] ?? []
    const { settings: current, settingsSource } = resolveRecord(decodeSettings(read.value.reads), copy)
    const after = update(current)
    before ??= current
    // Empty settings are stored too, so that their loss can be detected.
    if (settingsSource.kind !== 'unset' && isDeepStrictEqual(after, current)) return ok({ before, after })
    const subject = describeChanges(current, after)
    const events = actor === undefined || subject === '' ? [] : [putEvent({ actor, action: 'settings', subject })]
    const written = await store.txn({
      compare: [{ key, modRevision: pair?.modRevision ?? 0n }],
      success: [{ op: 'put', key, value: JSON.stringify(after) }, ...events]
    }, CALL_OPTIONS)
    if (written.ok && written.value.succeeded) return ok({ before, after })
    if (!written.ok && !isOutcomeUnknown(written.failure)) return written
    if (!written.ok) result = written
  }
  return result
}

function describeChanges (before: StoredSettings, after: StoredSettings): string {
  const changed = Object.keys({ ...before, ...after }).filter(name => before[name] !== after[name])
  return changed.map(name => `${name}=${after[name] ?? 'default'} (was ${before[name] ?? 'default'})`).join(', ')
}

/**
 * Writes a node's copy of the settings back, if etcd has lost them. The record keeps its original revision, so a newer
 * copy on another node replaces it, even if this write is applied late.
 * @returns whether this call wrote the settings
 */
export async function repairSettings (store: Store, copy: SettingsVersion): Promise<EtcdResult<boolean>> {
  const read = await store.txn({ compare: [], success: SETTINGS_READS }, CALL_OPTIONS)
  if (!read.ok) return read
  if (decideSettings(decodeSettings(read.value.reads), copy).kind !== 'lost') return ok(false)
  const [pair] = read.value.reads[0] ?? []
  const written = await store.txn({
    compare: [{ key: SETTINGS_KEY, modRevision: pair?.modRevision ?? 0n }],
    success: [
      { op: 'put', key: SETTINGS_KEY, value: JSON.stringify(copy.settings) },
      { op: 'put', key: ORIGIN_KEY, value: String(copy.revision) }
    ]
  }, CALL_OPTIONS)
  return written.ok ? ok(written.value.succeeded) : written
}

/** Reported etcd flags by hexadecimal member ID. */
type FlagReports = ReadonlyMap<string, StoredSettings>

/** Returns the reports of the members with these hexadecimal IDs. Needs no quorum. */
export async function readFlagReports (store: Store, memberIds: readonly string[]): Promise<EtcdResult<FlagReports>> {
  if (memberIds.length === 0) return ok(new Map())
  return readReports(store, memberIds.map(id => ({ op: 'get', key: REPORTS_PREFIX + id })))
}

async function readReports (store: Store, reads: readonly ReadOp[]): Promise<EtcdResult<FlagReports>> {
  const read = await store.readLocal(reads, CALL_OPTIONS)
  if (!read.ok) return read
  return ok(new Map(read.value.reads.flat().map(({ key, value }) => {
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
  const reports = await readReports(store, [{ op: 'range', prefix: REPORTS_PREFIX }])
  if (!reports.ok) return reports
  const formerId = [...reports.value.keys()].find(id => id !== memberId && !memberIds.includes(id))
  const ops: Op[] = []
  if (formerId !== undefined) ops.push({ op: 'delete', key: REPORTS_PREFIX + formerId })
  if (!isDeepStrictEqual(reports.value.get(memberId), flags)) {
    ops.push({ op: 'put', key: REPORTS_PREFIX + memberId, value: JSON.stringify(flags) })
  }
  return ops.length === 0 ? reports : store.txn({ compare: [], success: ops }, CALL_OPTIONS)
}
