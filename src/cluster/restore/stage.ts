/**
 * Builds a complete member directory from a backup or from the local data, without touching the existing member.
 * The restored etcd runs once on private ports, so data that cannot start is rejected before anything is replaced.
 */
import assert from 'node:assert'
import { open } from 'node:fs/promises'
import { pipeline } from 'node:stream/promises'
import type { JoinRecord } from '../../admission/rules/types.ts'
import { HISTORY_PREFIX, putEvent } from '../../admission/state/history.ts'
import type { NewEvent } from '../../admission/state/history.ts'
import { decodeSettings, SETTINGS_READS, updateSettings } from '../../admission/state/stored-settings.ts'
import { CLIENT_RECORDS_KEY } from '../../api/status/client-certificates/records.ts'
import { mergeHistory, readJoinRecords } from '../../api/status/history.ts'
import { DELIVERIES_PREFIX } from '../../api/tokens/deliveries.ts'
import { listViewerTokenIds, readTokenRecords } from '../../api/tokens/local-records.ts'
import { TOKENS_PREFIX } from '../../api/tokens/record.ts'
import { filterSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import type { ClusterClient } from '../../etcd/client/cluster-client.ts'
import { KEY_PREFIX, prefixRangeEnd } from '../../etcd/client/txn-codec.ts'
import { formatFlags, parseFlags } from '../../etcd/flags.ts'
import * as durable from '../../lib/durable.ts'
import { ok } from '../../lib/etcd.ts'
import type { EtcdResult } from '../../lib/etcd.ts'
import { reportPercent } from '../../lib/progress.ts'
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import { restoreSnapshot } from '../../member/etcd/etcdutl.ts'
import { stopOrphan } from '../../member/etcd/spawn.ts'
import { supersede } from '../../member/fencing/orders.ts'
import { carryOverRecord, putFenceRecord, readFenceState, signRecord } from '../../member/fencing/records.ts'
import type { FenceRecord, FenceTarget } from '../../member/fencing/records.ts'
import { writeRestoreRecord } from '../../member/fencing/restore-record.ts'
import { selectSharedFlags, writeClusterCache } from '../../member/state/cluster-cache.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { updateMember } from '../../member/state/member-file.ts'
import { createCa } from '../../pki/certificates.ts'
import type { ClusterPki } from '../../pki/trust/trust.ts'
import { readArchive } from '../backup/archive.ts'
import { readFromStart } from '../backup/chunks.ts'
import { createGuardedStream } from '../backup/disk-guard.ts'
import { disableAuth, enableAuth, provisionMemberUser } from '../bootstrap/auth.ts'
import { describeFirstMember, issueCertificates, QUICK_ELECTION, withStagingEtcd } from '../bootstrap/staging.ts'
import type { MemberIdentity, StagingEtcd, StagingOptions } from '../bootstrap/staging.ts'
import { TRIAL_IDENTITY } from '../bootstrap/trial.ts'
import type { PlanContext } from '../plan/context.ts'
import { disarmAlarms } from './alarms.ts'
import { listDroppedSettings, SET_AGAIN_HINT } from './choices.ts'
import { requireRoomForCopy } from './disk-space.ts'
import type { BackupFormat } from './formats.ts'
import { requireKeptTokens } from './kept-tokens.ts'
import { copyLocalData } from './replay.ts'
import type { ReplaySpec } from './replay.ts'
import { describeUnfenceable, describeUnrotatedClients, readRotationFacts } from './rotation.ts'
import type { CaChange } from './rotation.ts'
import { divideViewerTokens } from './viewer-tokens.ts'
import type { ViewerOutcome } from './viewer-tokens.ts'

/** etcd indexes all keys before it serves, which takes minutes for a large database on a slow disk. */
const START_TIMEOUT_MS = 15 * 60_000
/** The staged etcd shares its disk with the copy of the database that has just been written. */
const CALL_OPTIONS = { timeoutMs: 10_000 }
/** Half of what etcd allows in a transaction by default. */
const MAX_OPS_PER_TXN = 64
/** The trial start has its own ports and certificates. Preflight checks the real ones. */
const ADDRESS_OR_TLS_FLAG = /^listen-|-file$|-allowed-(cn|hostname)$/

export interface RestoreSpec extends ReplaySpec {
  /** This and `predecessorId` are copied to the `RestoreRecord`. */
  readonly request: string
  readonly predecessorId?: string | undefined
  readonly format: BackupFormat | 'local'
  /** Who restores, and from what. */
  readonly event: Pick<NewEvent, 'actor' | 'subject'>
  readonly identity: MemberIdentity
  readonly pki: ClusterPki
  readonly settings: Settings
  /** The member's own etcd flags. */
  readonly etcdFlags: readonly string[]
  readonly keptTokenIds: readonly string[]
  readonly targets: readonly FenceTarget[]
  /** Earlier notices that the restored cluster publishes, but does not deliver. They record its lineage. */
  readonly history: readonly FenceNotice[]
  readonly caChange: CaChange
  readonly retiredCas: readonly string[]
  /** If the restore completes a rotation, the PEM etcd CA that may have signed the fence records in the data. */
  readonly formerCaCert?: string | undefined
  /** True if the plan could not tell what the data shows of a rotation. */
  readonly reportsRotation: boolean
  /** Enables etcd's authentication with this password, whatever the restored data says. */
  readonly rootPassword?: string | undefined
  /** Removes the fences that are in the restored data, through which the restored cluster could reach other hosts. */
  readonly isIndependent: boolean
  readonly etcdBinary: string
  readonly etcdutl: string
}

interface TrialResult {
  readonly ids: StagingEtcd['ids']
  readonly viewerTokens: ViewerOutcome
}

interface TokenSelection {
  /** The keys to spare, relative to Lockkeeper's prefix. */
  readonly keptKeys: readonly string[]
  readonly viewerTokens: ViewerOutcome
}

interface StageOptions extends PlanContext {
  /** The open backup, unless the format is `local`. */
  readonly backupFd: number | undefined
}

/**
 * Prepares the restored member in the staging directory, replacing the leftovers of any earlier attempt.
 * Needs free space for two copies of the database.
 * @throws LockkeeperError if the source is damaged, or etcd cannot start on it
 */
export async function stageRestore (spec: RestoreSpec, options: StageOptions): Promise<void> {
  const { memberDir, request, predecessorId, format, identity, pki, retiredCas, settings, targets } = spec
  const { signal, onEvent } = options
  const stagingDir = memberDir.restoreStagingDir()
  const sourceDir = new MemberDir(stagingDir.join('source'))
  for (const dir of [sourceDir, stagingDir]) await stopOrphan(dir.pidFile, dir.join('etcd'))
  await durable.removeTree(stagingDir.path)
  await durable.mkdir(sourceDir.path, 0o700)

  const snapshotFile = format === 'local'
    ? await copyLocalData(spec, sourceDir, stagingOptions(spec, sourceDir, signal, []), onEvent)
    : await extractSnapshot(format, sourceDir, options)
  await requireRoomForCopy([snapshotFile], stagingDir.path)
  onEvent({ kind: 'progress', message: 'creating the data directory' })
  const hasChecksum = format === 'archive' || format === 'snapshot'
  const { node: name, peerUrl } = identity
  const restore = { snapshotFile, hasChecksum, etcdDir: stagingDir.join('etcd'), name, peerUrl }
  const { from: revision } = await restoreSnapshot(spec.etcdutl, restore, signal)
  await durable.removeTree(sourceDir.path)

  onEvent({ kind: 'progress', message: 'checking that etcd starts' })
  await issueCertificates(stagingDir, identity, pki)
  const issuedAtMs = Date.now()
  const { ids, viewerTokens } = await runTrial(spec, stagingDir, issuedAtMs, options)
  await writeClusterCache(stagingDir, { settings, servers: [], standalone: true })
  const member = describeFirstMember(memberDir, identity, ids, pki.clusterCa.cert)
  await updateMember(stagingDir, () => retiredCas.length === 0 ? member : { ...member, retiredCas })
  // Neither etcdutl nor etcd flushes every directory that it creates.
  await durable.flushTree(stagingDir.path)
  const { clusterId } = ids
  const record = { request, clusterId, revision, targets, issuedAtMs, predecessorId, viewerTokens }
  await writeRestoreRecord(stagingDir, record)
}

/**
 * Restores a snapshot in an empty directory, with a CA of its own, and writes to the result.
 * @throws LockkeeperError with the message of etcdutl or etcd
 */
export async function rehearseRestore (
  snapshotFile: string, { etcdBinary, etcdutl }: Pick<RestoreSpec, 'etcdBinary' | 'etcdutl'>, directory: MemberDir,
  signal: AbortSignal
): Promise<void> {
  const identity = TRIAL_IDENTITY
  const { node: name, peerUrl } = identity
  await requireRoomForCopy([snapshotFile], directory.path)
  const restore = { snapshotFile, hasChecksum: true, etcdDir: directory.join('etcd'), name, peerUrl }
  await restoreSnapshot(etcdutl, restore, signal)
  const etcdCa = await createCa('etcd-ca')
  await issueCertificates(directory, identity, { etcdCa })
  const flags = listTrialFlags({ etcdFlags: ['--quota-backend-bytes=-1'], settings: {} })
  const options = stagingOptions({ etcdBinary, identity }, directory, signal, flags)
  await withStagingEtcd(options, async etcd => provisionMemberUser(etcd.endpoint, etcdCa))
}

/** Starts etcd with the flags of the real start, and replaces Lockkeeper's keys. */
async function runTrial (
  spec: RestoreSpec, stagingDir: MemberDir, issuedAtMs: number, { signal, onEvent }: PlanContext
): Promise<TrialResult> {
  const { identity: { peerUrl }, pki: { etcdCa }, targets, isIndependent, rootPassword } = spec
  // A repeated attempt must not read these again, because the first one may have deleted them.
  let inherited: readonly FenceRecord[] | undefined = isIndependent ? [] : undefined
  let tokens: TokenSelection | undefined
  let records: EtcdResult<JoinRecord[]> | undefined
  return withStagingEtcd(stagingOptions(spec, stagingDir, signal, listTrialFlags(spec)), async etcd => {
    const writable = await makeWritable(etcd, spec)
    if (!writable.ok) return writable
    if (tokens === undefined) {
      const selected = await selectTokens(etcd, spec)
      if (!selected.ok) return selected
      tokens = selected.value
    }
    await warnOfDroppedSettings(etcd, spec, onEvent)
    if (spec.reportsRotation) await warnOfRotation(etcd, spec, onEvent)
    inherited ??= await readEarlierFences(etcd, spec)
    records ??= await readJoinRecords(etcd.store)
    const successor = { clusterId: etcd.ids.clusterId, peerUrl, caKey: etcdCa.key }
    const fences = supersede(targets, successor, () => issuedAtMs)
    const history = spec.history.map(notice => signRecord(notice, { peerUrls: [], servers: [] }, etcdCa.key))
    // A later record replaces an earlier one against the same cluster.
    const replaced = await replaceOwnKeys(etcd, [...history, ...inherited, ...fences], tokens, spec)
    if (!replaced.ok) return replaced
    await recordRestore(etcd, records.ok ? records.value : [], spec, issuedAtMs)
    // Restored users that prevent this must not prevent the restore. The pod tries again, and reports a failure.
    if (rootPassword !== undefined) await enableAuth(etcd.endpoint, etcdCa, rootPassword)
    return ok({ ids: etcd.ids, viewerTokens: tokens.viewerTokens })
  })
}

/**
 * Selects the tokens to keep. A client could make the reads fail by planting huge values, so a failure only leaves
 * the viewer tokens unnamed, unless the operator has named a token.
 * @throws UsageError if a named token cannot be kept
 */
export async function selectTokens (
  { store }: Pick<StagingEtcd, 'store'>, { keptTokenIds }: Pick<RestoreSpec, 'keptTokenIds'>
): Promise<EtcdResult<TokenSelection>> {
  const read = await readTokenRecords(store, CALL_OPTIONS.timeoutMs)
  if (!read.ok && keptTokenIds.length > 0) return read
  const records = read.ok ? read.value : []
  requireKeptTokens(keptTokenIds, records, Date.now())
  const viewerIds = listViewerTokenIds(records, Date.now())
  // A token stays in place, because its seal covers the create revision and the version of its key.
  const keptKeys = keptTokenIds.flatMap(id => [TOKENS_PREFIX + id, DELIVERIES_PREFIX + id])
  return ok({ keptKeys, viewerTokens: divideViewerTokens(viewerIds, keptTokenIds) })
}

/** Returns etcd's flags for the trial start. Timing that was configured is kept, because etcd may reject it. */
export function listTrialFlags ({ etcdFlags, settings }: Pick<RestoreSpec, 'etcdFlags' | 'settings'>): string[] {
  const ownFlags = [...parseFlags(etcdFlags)].filter(([name]) => !ADDRESS_OR_TLS_FLAG.test(name))
  const sharedFlags = selectSharedFlags({ standalone: true }, settings, Object.fromEntries(ownFlags))
  const flags = new Map([...Object.entries(sharedFlags), ...ownFlags])
  const hasTiming = [...QUICK_ELECTION.keys()].some(name => flags.has(name))
  return formatFlags(hasTiming ? flags : new Map([...flags, ...QUICK_ELECTION]))
}

/** Removes whatever in the restored data would reject the member's writes. */
async function makeWritable (etcd: StagingEtcd, { pki, caChange }: RestoreSpec): Promise<EtcdResult<unknown>> {
  if (caChange === 'replaced') {
    // The host that is being locked out may have set root's password.
    const unlocked = await disableAuth(etcd.endpoint, pki.etcdCa)
    if (!unlocked.ok) return unlocked
  }
  const provisioned = await provisionMemberUser(etcd.endpoint, pki.etcdCa)
  if (!provisioned.ok) return provisioned
  return disarmAlarms(etcd.client, CALL_OPTIONS)
}

/** Only an archive tells the plan which settings are in the data. A member's own copy can be one sync behind. */
export async function warnOfDroppedSettings (
  { store }: Pick<StagingEtcd, 'store'>, { format, settings }: Pick<RestoreSpec, 'format' | 'settings'>,
  onEvent: PlanContext['onEvent']
): Promise<void> {
  if (format === 'archive') return
  const read = await store.readLocal(SETTINGS_READS, CALL_OPTIONS)
  if (!read.ok) {
    const message = `cannot read the settings of the restored data (${read.failure.message}), so they are ` +
      `discarded without being listed. ${SET_AGAIN_HINT}`
    onEvent({ kind: 'warning', code: 'SettingsDiscarded', message })
    return
  }
  const stored = decodeSettings(read.value.reads)?.settings
  const dropped = listDroppedSettings(filterSettings(stored ?? {}), settings)
  if (dropped.length === 0) return
  const message = `discarding these settings of the restored data: ${dropped.join(' ')}. ${SET_AGAIN_HINT}`
  onEvent({ kind: 'warning', code: 'SettingsDiscarded', message })
}

async function warnOfRotation (
  { store }: StagingEtcd, spec: RestoreSpec, onEvent: PlanContext['onEvent']
): Promise<void> {
  const facts = await readRotationFacts(store, spec)
  const clients = facts && !spec.isIndependent ? describeUnrotatedClients(facts) : undefined
  if (clients !== undefined) onEvent({ kind: 'warning', code: 'ClientNotReissued', message: clients })
  const members = facts && describeUnfenceable(facts)
  if (members !== undefined) onEvent({ kind: 'warning', code: 'MembersNotFenced', message: members })
}

/** A client could make these reads fail by planting huge values, which must not prevent the restore. */
async function readEarlierFences (
  { store, ids }: StagingEtcd, { pki: { etcdCa }, formerCaCert, history, identity }: RestoreSpec
): Promise<readonly FenceRecord[]> {
  async function read (caCert: string): Promise<readonly FenceRecord[]> {
    const state = await readFenceState(store, ids.clusterId, caCert)
    return state.ok ? state.value.records : []
  }
  const former = formerCaCert === undefined ? [] : await read(formerCaCert)
  // A removed host has the old key, so it counts only for the clusters that the source names itself.
  const known = former.filter(({ notice }) => history.some(({ clusterId }) => clusterId === notice.clusterId))
  return [...known.map(record => carryOverRecord(record, { ...ids, ...identity }, etcdCa)), ...await read(etcdCa.cert)]
}

async function replaceOwnKeys (
  { client, store }: StagingEtcd, fences: readonly FenceRecord[], tokens: TokenSelection, spec: RestoreSpec
): Promise<EtcdResult<unknown>> {
  const { settings, caChange, isIndependent } = spec
  const keptKeys = [...tokens.keptKeys, HISTORY_PREFIX]
  const keepsClients = caChange !== 'replaced' && !isIndependent
  if (keepsClients) keptKeys.push(CLIENT_RECORDS_KEY)
  const cleared = await deleteOwnKeys(client, keptKeys)
  if (!cleared.ok) return cleared
  for (const record of fences) {
    const stored = await putFenceRecord(store, record)
    if (!stored.ok) return stored
  }
  return updateSettings(store, () => settings)
}

/**
 * Adds the restore to the history, with the joins and removals of the deleted join records. Unlike a record, an event
 * proves no ownership, and admission never reads it. Idempotent. A failure must not prevent the restore.
 */
async function recordRestore (
  { store }: StagingEtcd, records: readonly JoinRecord[], { event }: RestoreSpec, atMs: number
): Promise<void> {
  const restore: NewEvent = { ...event, action: 'restore', at: new Date(atMs).toISOString() }
  const ops = [restore, ...mergeHistory([], records).reverse()].map(putEvent)
  while (ops.length > 0) await store.txn({ compare: [], success: ops.splice(0, MAX_OPS_PER_TXN) }, CALL_OPTIONS)
}

async function extractSnapshot (format: BackupFormat, directory: MemberDir, options: StageOptions): Promise<string> {
  const { backupFd, signal, onEvent } = options
  assert(backupFd !== undefined)
  const path = directory.join('snapshot.db')
  // eslint-disable-next-line no-restricted-syntax -- writes the source, which is deleted before the commit
  const file = await open(path, 'wx', 0o600)
  const refusal = 'cannot restore: the snapshot would fill etcd\'s disk. Free up disk space'
  const snapshot = createGuardedStream(file, directory, refusal)
  const progress = reportPercent(message => { onEvent({ kind: 'progress', message }) })
  const onProgress = (bytes: number, totalBytes: number): void => { progress('extracting', bytes, totalBytes) }
  try {
    if (format === 'archive') await readArchive(readFromStart(backupFd), { snapshot, signal, onProgress })
    else await pipeline(readFromStart(backupFd), snapshot, { signal })
    return path
  } finally {
    await file.close()
  }
}

function stagingOptions (
  { etcdBinary: binary, identity }: Pick<RestoreSpec, 'etcdBinary' | 'identity'>, directory: MemberDir,
  signal: AbortSignal, args: readonly string[]
): StagingOptions {
  return {
    binary,
    etcdDir: directory.join('etcd'),
    pidFile: directory.pidFile,
    certsFrom: directory,
    identity,
    args: ['--initial-cluster-state=existing', ...args],
    timeoutMs: START_TIMEOUT_MS,
    signal
  }
}

/** Deletes Lockkeeper's keys, except for `keptKeys`, which are relative to its prefix. A final `/` keeps all below. */
async function deleteOwnKeys (client: ClusterClient, keptKeys: readonly string[]): Promise<EtcdResult<unknown>> {
  const ranges = []
  let start: Buffer = Buffer.from(KEY_PREFIX)
  for (const key of keptKeys.toSorted()) {
    ranges.push({ key: start, range_end: Buffer.from(KEY_PREFIX + key) })
    start = key.endsWith('/') ? prefixRangeEnd(KEY_PREFIX + key) : Buffer.from(`${KEY_PREFIX}${key}\0`)
  }
  ranges.push({ key: start, range_end: prefixRangeEnd(KEY_PREFIX) })
  while (ranges.length > 0) {
    const success = ranges.splice(0, MAX_OPS_PER_TXN).map(range => ({ request_delete_range: range }))
    const deleted = await client.unary('KV.Txn', { success }, CALL_OPTIONS)
    if (!deleted.ok) return deleted
  }
  return ok(undefined)
}
