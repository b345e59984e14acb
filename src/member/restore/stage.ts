/**
 * Builds a complete member directory from a backup or from the local data, without touching the existing member.
 * The restored etcd runs once on private ports, so data that cannot start is rejected before anything is replaced.
 */
import { createWriteStream } from 'node:fs'
import { cp, mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import { ok } from '../../admission/ports.ts'
import type { EtcdResult, Op, Store } from '../../admission/ports.ts'
import { SETTINGS_KEY, updateSettings } from '../../admission/state/settings.ts'
import { readCredentials } from '../../etcd/client/credentials.ts'
import { createEndpoint } from '../../etcd/client/endpoint.ts'
import { restoreSnapshot } from '../../etcd/process/etcdutl.ts'
import { stopOrphan } from '../../etcd/process/spawn.ts'
import { errorMessage, hasErrorCode } from '../../lib/errors.ts'
import { urlHost } from '../../lib/net.ts'
import { createCa, MEMBER_PROFILE } from '../../pki/certificates.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import type { ClusterPki } from '../../pki/cluster-pki.ts'
import { ensureLeaf, localNames } from '../../pki/leaf.ts'
import { readArchive } from '../backup/archive.ts'
import { memberLeafFiles, storeCas } from '../certificates.ts'
import { refreshClusterCache } from '../cluster-cache.ts'
import { etcdPidPath, findEtcdDataDir } from '../directory.ts'
import { signNotice } from '../fencing/notice.ts'
import { FENCES_PREFIX, putFenceRecord } from '../fencing/records.ts'
import type { FenceRecord } from '../fencing/records.ts'
import { describeFirstMember, withStagingEtcd } from '../staging.ts'
import type { MemberIdentity, StagingEtcd, StagingOptions } from '../staging.ts'
import { writeMemberFile } from '../state-file.ts'
import { stagingPath, writeRestoreRecord } from './commit.ts'

/** etcd indexes all keys before it serves, which takes minutes for a large database on a slow disk. */
const START_TIMEOUT_MS = 15 * 60_000
const CALL_OPTIONS = { timeoutMs: 10_000 }
/** etcd allows 128 operations in a transaction. */
const MAX_TXN_OPS = 100

/** A cluster to fence, and the PEM key of its etcd CA. */
export interface FenceTarget extends Pick<FenceRecord, 'peerUrls' | 'servers'> {
  readonly clusterId: string
  readonly caKey: string
}

export interface RestoreSpec {
  readonly dataDir: string
  /** See `RestoreRecord.request`. */
  readonly request: string
  readonly identity: MemberIdentity
  readonly pki: ClusterPki
  readonly targets: readonly FenceTarget[]
  /** Removes everything through which the restored cluster could reach the original. */
  readonly isDrill: boolean
  readonly etcdBinary: string
  readonly etcdutl: string
}

export interface StageOptions {
  /** The backup. If undefined, the source is the data of the member in `dataDir`, which must be stopped. */
  readonly archive: Readable | undefined
  readonly signal: AbortSignal
  /** A message with a `code` is a warning. */
  readonly onProgress: (message: string, code?: string) => void
}

/**
 * Prepares the restored member in the staging directory, replacing the leftovers of any earlier attempt.
 * Needs free space for two copies of the database.
 * @throws LockkeeperError if the source is damaged, or etcd cannot start on it
 */
export async function stageRestore (spec: RestoreSpec, options: StageOptions): Promise<void> {
  const { dataDir, request, identity, pki } = spec
  const { archive, signal, onProgress } = options
  const stagingDir = stagingPath(dataDir)
  const sourceDir = join(stagingDir, 'source')
  for (const dir of [sourceDir, stagingDir]) await stopOrphan(etcdPidPath(dir), join(dir, 'etcd'))
  await rm(stagingDir, { recursive: true, force: true })
  await mkdir(sourceDir, { recursive: true, mode: 0o700 })

  const snapshotFile = archive === undefined
    ? await copyLocalData(spec, sourceDir, options)
    : await extractSnapshot(archive, sourceDir, options)
  onProgress('creating the data directory')
  const { node: name, peerUrl } = identity
  const restore = { snapshotFile, hasChecksum: archive !== undefined, etcdDir: join(stagingDir, 'etcd'), name, peerUrl }
  const { from: revision } = await restoreSnapshot(spec.etcdutl, restore, signal)
  await rm(sourceDir, { recursive: true })

  onProgress('checking that etcd starts')
  await issueCertificates(stagingDir, identity, { etcdCa: pki.etcdCa, clusterCa: pki.clusterCa })
  const staged = describeFirstMember(stagingDir, identity, pki.clusterCa.cert)
  const restoredAt = new Date().toISOString()
  const { ids, fences } = await withStagingEtcd(stagingOptions(spec, stagingDir, signal), async etcd => {
    const statement = { supersededBy: etcd.ids.clusterId, restoredOn: name, restoredAt }
    const fences = spec.targets.map(({ clusterId, caKey, ...addresses }) =>
      ({ notice: signNotice({ ...statement, clusterId }, caKey), ...addresses }))
    const reset = await resetClusterState(etcd, fences, spec.isDrill)
    const cached = reset.ok ? await refreshClusterCache(stagingDir, staged, etcd, CALL_OPTIONS.timeoutMs) : reset
    return cached.ok ? ok({ ids: etcd.ids, fences }) : cached
  })
  await writeMemberFile(stagingDir, { ...describeFirstMember(dataDir, identity, pki.clusterCa.cert), ...ids })
  await writeRestoreRecord(stagingDir, { request, clusterId: ids.clusterId, revision, fences })
}

async function extractSnapshot (archive: Readable, directory: string, options: StageOptions): Promise<string> {
  const path = join(directory, 'snapshot.db')
  await readArchive(archive, {
    snapshot: createWriteStream(path, { mode: 0o600 }),
    signal: options.signal,
    onProgress: reportPercent('extracting the snapshot', options.onProgress)
  })
  return path
}

/** Returns a progress listener that reports each further tenth, at most once a second. */
export function reportPercent (
  activity: string, report: (message: string) => void
): (bytes: number, totalBytes: number) => void {
  let last = { percent: 0, atMs: performance.now() }
  return (bytes, totalBytes) => {
    const current = { percent: Math.floor(10 * bytes / totalBytes) * 10, atMs: performance.now() }
    if (current.percent === last.percent || current.atMs - last.atMs < 1_000) return
    last = current
    report(`${activity}: ${current.percent} %`)
  }
}

/**
 * Copies the local data, and lets etcd apply its log to the copy. After a crash, the database alone can lack writes
 * that this member acknowledged.
 * @returns the path of the database
 */
async function copyLocalData (spec: RestoreSpec, directory: string, options: StageOptions): Promise<string> {
  const { signal, onProgress } = options
  const [original, copy] = [join(findEtcdDataDir(spec.dataDir), 'member'), join(directory, 'etcd', 'member')]
  const database = join('snap', 'db')
  onProgress('copying the local data')
  await cp(original, copy, { recursive: true, dereference: true })
  // The copy still lists the old members. With a throwaway CA, it cannot talk to any that are running.
  await issueCertificates(directory, spec.identity, { etcdCa: await createCa('lockkeeper-restore') })
  try {
    const staging = stagingOptions(spec, directory, signal, '--force-new-cluster')
    // A linearizable read completes only after etcd has applied its whole log.
    await withStagingEtcd(staging, async ({ store }) => commit(store, [{ op: 'get', key: SETTINGS_KEY }]))
  } catch (error) {
    if (!hasErrorCode(error, 'EtcdExited')) throw error
    onProgress(`cannot replay the WAL, so the latest writes may be missing: ${errorMessage(error)}`, 'WalNotReplayed')
    await cp(join(original, database), join(copy, database), { dereference: true })
  }
  return join(copy, database)
}

async function issueCertificates (
  directory: string, { peerUrl }: MemberIdentity, { etcdCa, clusterCa }: Partial<ClusterPki> & { etcdCa: CertifiedKey }
): Promise<void> {
  await storeCas(directory, { ca: etcdCa, clusterCa })
  await ensureLeaf(memberLeafFiles(directory), etcdCa, { ...MEMBER_PROFILE, names: localNames([urlHost(peerUrl)]) })
}

function stagingOptions (
  { etcdBinary: binary, identity }: RestoreSpec, directory: string, signal: AbortSignal, ...args: string[]
): StagingOptions {
  return {
    binary,
    etcdDir: join(directory, 'etcd'),
    pidFile: etcdPidPath(directory),
    certsFrom: directory,
    identity,
    // Without a quota, even a full database accepts the writes that the restore needs.
    args: ['--initial-cluster-state=existing', '--quota-backend-bytes=-1', ...args],
    timeoutMs: START_TIMEOUT_MS,
    signal
  }
}

/**
 * Deletes Lockkeeper's keys except for the settings and earlier fences, and stores the new fences. It also deletes the
 * tokens: one that was revoked or spent after the backup would otherwise be valid again.
 */
async function resetClusterState (
  etcd: StagingEtcd, fences: readonly FenceRecord[], isDrill: boolean
): Promise<EtcdResult<unknown>> {
  const { store } = etcd
  const disarmed = await disarmAlarms(etcd)
  const read = disarmed.ok ? await store.readLocal([{ op: 'range', prefix: '' }], CALL_OPTIONS) : disarmed
  if (!read.ok) return read
  const isKept = (key: string): boolean => key === SETTINGS_KEY || (key.startsWith(FENCES_PREFIX) && !isDrill)
  const deletes = read.value.reads.flat().flatMap(({ key }): Op[] => isKept(key) ? [] : [{ op: 'delete', key }])
  while (deletes.length > 0) {
    const deleted = await commit(store, deletes.splice(0, MAX_TXN_OPS))
    if (!deleted.ok) return deleted
  }
  if (!isDrill) return commit(store, fences.map(putFenceRecord))
  // Otherwise the drill's tokens would point to the original cluster.
  return updateSettings(store, settings =>
    Object.fromEntries(Object.entries(settings).filter(([name]) => name !== 'external-url')))
}

/** A snapshot includes the old members' alarms, which would block writes. etcd raises NOSPACE again if it applies. */
async function disarmAlarms ({ endpoint: url, tls }: StagingEtcd): Promise<EtcdResult<unknown>> {
  const endpoint = createEndpoint(url, (await readCredentials(tls)).credentials)
  try {
    const list = await endpoint.unary('Maintenance.Alarm', { action: 'Get' }, CALL_OPTIONS)
    for (const alarm of list.ok ? list.value.alarms : []) {
      const disarmed = await endpoint.unary('Maintenance.Alarm', { ...alarm, action: 'Deactivate' }, CALL_OPTIONS)
      if (!disarmed.ok) return disarmed
    }
    return list
  } finally {
    endpoint.close()
  }
}

async function commit (store: Store, success: readonly Op[]): Promise<EtcdResult<unknown>> {
  return store.txn({ compare: [], success }, CALL_OPTIONS)
}
