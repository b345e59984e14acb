/** Creates a backup of a running member. check.ts checks the database in it. */
import type { FileHandle } from 'node:fs/promises'
import { hostname } from 'node:os'
import type { Writable } from 'node:stream'
import type { IResponseHeader } from 'etcd3'
import { selectCopy } from '../../admission/rules/settings.ts'
import type { SavedSettings } from '../../admission/rules/settings.ts'
import { decodeSettings, resolveRecord, SETTINGS_READS } from '../../admission/state/stored-settings.ts'
import { listViewerTokenIds, readTokenRecords } from '../../api/tokens/local-records.ts'
import { filterSettings } from '../../config/settings.ts'
import type { Endpoint } from '../../etcd/client/endpoint.ts'
import { withEtcd } from '../../etcd/connect.ts'
import type { EtcdConnection, EtcdOptions } from '../../etcd/connect.ts'
import { errorMessage, hasErrorCode, LockkeeperError } from '../../lib/errors.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import type { EtcdResult, Member } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { compareData, MAX_HASHED_BYTES } from '../../member/etcd/consistency.ts'
import { readPublishedNotices } from '../../member/fencing/files.ts'
import { readTrust } from '../../member/state/certificates.ts'
import { readClusterCache } from '../../member/state/cluster-cache.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { readMemberFile } from '../../member/state/member-file.ts'
import { NO_TRUST, requireIntact } from '../../pki/trust/trust.ts'
import type { Trust } from '../../pki/trust/trust.ts'
import { readUnrotatedClients } from '../rotation/clients.ts'
import { readArchive, writeArchive } from './archive.ts'
import type { BackupManifest } from './archive.ts'
import { readFromStart } from './chunks.ts'
import { createGuardedStream } from './disk-guard.ts'
import type { ChunkWriter } from './disk-guard.ts'
import { withSnapshot } from './snapshot.ts'

/** A backup is needed most when the cluster is slow. */
const BACKUP_CALL_TIMEOUT_MS = 5_000
/** Keeps the manifest far below the size that a restore reads. */
const MAX_VIEWER_TOKEN_IDS = 1_000

/** The first endpoint that responds is used. */
export interface BackupSource extends EtcdOptions {
  /** Provides the CAs and the server list, if its member belongs to the same cluster as the endpoint. */
  readonly memberDir: MemberDir | undefined
  /** This host's copies of the settings, in case etcd has lost them. */
  readonly savedSettings?: readonly SavedSettings[] | undefined
}

/** A member and its cluster, as observed just before the snapshot. */
export interface SourceState {
  readonly manifest: Omit<BackupManifest, 'snapshotBytes'>
  readonly cas: Trust
  readonly dbSizeBytes: number
  /** If false, the member may lack writes that the cluster has acknowledged. */
  readonly hasQuorum: boolean
  readonly hasCorruptAlarm: boolean
  /** How the member's data compares with that of the other voters. A sole voter counts as `same`. */
  readonly consistency: 'same' | 'differs-from-majority' | 'diverged' | 'not-compared'
}

export interface BackupOptions {
  readonly signal: AbortSignal
  /** Whether to compare the voters' data first, which stalls each of them in turn. */
  readonly compare: boolean
  /** Called before anything is written. May throw to cancel the backup. */
  readonly beforeSnapshot?: (state: SourceState) => Promise<void>
  /** Receives the snapshot, for `withDatabaseCheck`. */
  readonly copy?: ChunkWriter | undefined
  /** Counts bytes of the uncompressed snapshot. */
  readonly onProgress?: (phase: 'saving' | 'verifying', bytes: number, totalBytes: number) => void
}

/**
 * Streams a backup to `destination`, and ends it. Needs no quorum. After a failure, the archive lacks gzip's trailer,
 * so a restore rejects it.
 * @throws LockkeeperError if etcd is unavailable, the endpoints disagree, the CA files are unusable, or the data
 *   differs from the majority's
 * @throws the error of `destination`, or an AbortError
 */
export async function streamBackup (
  destination: Writable, source: BackupSource, options: BackupOptions
): Promise<SourceState> {
  await requireOneCluster(source)
  const errors: string[] = []
  for (const url of source.endpoints) {
    try {
      return await withEtcd({ ...source, endpoints: [url] }, async etcd => {
        const state = await readState(etcd, source, options)
        if (state.consistency === 'differs-from-majority') throw divergedError(state)
        await options.beforeSnapshot?.(state)
        await streamArchive(destination, etcd.client.preferred(), state, options)
        return state
      })
    } catch (error) {
      // Only `readState` fails with this code, so nothing has been written.
      if (!hasErrorCode(error, 'EtcdUnreachable')) throw error
      errors.push(errorMessage(error))
    }
  }
  throw new LockkeeperError(errors.join('; '), { code: 'EtcdUnreachable', hint: 'Start etcd, or use another node' })
}

/** The first endpoint may be a new, empty cluster, whose backup would replace a good one. */
async function requireOneCluster (source: BackupSource): Promise<void> {
  if (source.endpoints.length === 1) return
  const read = await withEtcd(source, async ({ membership }) => membership.readLocal({ timeoutMs: READ_TIMEOUT_MS }))
  if (read.ok || read.failure.kind !== 'endpoints-disagree') return
  throw new LockkeeperError(read.failure.message, {
    code: 'EndpointsDisagree',
    hint: 'To save one of them, pass only its URL in --etcd-endpoints, with the options for its certificates and ' +
      'login, and use a new file name'
  })
}

function divergedError ({ manifest }: SourceState): LockkeeperError {
  return new LockkeeperError(`${manifest.node} has other data than the majority`, {
    code: 'DataDiverged',
    hint: 'Either may be right, so save this version under a new name with --no-compare, and run ' +
      '`lockkeeper doctor --compare-data`'
  })
}

/**
 * Checks that a member's data may replace an earlier backup, which could be the last good one.
 * @throws LockkeeperError with the code `DataDiverged`
 */
export function requireReplaceable (state: Pick<SourceState, 'hasCorruptAlarm' | 'consistency'>): void {
  if (!state.hasCorruptAlarm && state.consistency !== 'diverged') return
  const evidence = state.hasCorruptAlarm ? 'etcd has a CORRUPT alarm' : 'the members\' data differs'
  throw new LockkeeperError(`${evidence}, so damaged data could replace the backup in that file`,
    { code: 'DataDiverged', hint: 'Use a new file name' })
}

async function streamArchive (
  destination: Writable, endpoint: Endpoint, { manifest, cas }: SourceState, options: BackupOptions
): Promise<void> {
  const { signal, copy, onProgress } = options
  await withSnapshot(endpoint, signal, async ({ sizeBytes, chunks }) => {
    async function * withProgress (): AsyncGenerator<Buffer> {
      let bytes = 0
      for await (const chunk of chunks) {
        bytes += chunk.length
        onProgress?.('saving', bytes, sizeBytes)
        await copy?.(chunk)
        yield chunk
      }
    }
    const backup = { manifest: { ...manifest, snapshotBytes: sizeBytes }, cas }
    await writeArchive(destination, backup, withProgress(), signal)
  })
}

/**
 * Writes a backup to an empty file, and compares its checksums by reading it back.
 * @throws LockkeeperError if the member's disk is almost full, or the verification fails
 * @throws the errors of {@link streamBackup}
 */
export async function writeBackup (
  file: FileHandle, source: BackupSource, options: BackupOptions
): Promise<SourceState> {
  // The copy is made from what is read back, so that it cannot take the space that the archive needs.
  const { copy, ...saving } = options
  const { signal, onProgress } = options
  const refusal = 'the archive would fill etcd\'s disk. Free up space, or use another disk'
  const state = await streamBackup(createGuardedStream(file, source.memberDir, refusal), source, saving)
  const written = readFromStart(file.fd)
  await readArchive(written, { signal, copy, onProgress: (...counts) => onProgress?.('verifying', ...counts) })
    .catch((cause: unknown) => {
      if (!hasErrorCode(cause, 'BackupInvalid')) throw cause
      throw new LockkeeperError('the archive failed verification after it was written',
        { code: 'VerificationFailed', cause, hint: 'Check the disk' })
    })
  return state
}

async function readState (
  etcd: EtcdConnection, source: BackupSource, { signal, compare }: BackupOptions
): Promise<SourceState> {
  const { memberDir, savedSettings = [] } = source
  const endpoint = etcd.client.preferred()
  const options = { timeoutMs: BACKUP_CALL_TIMEOUT_MS, signal }
  const unwrap = <T> (result: EtcdResult<T>): T => {
    if (result.ok) return result.value
    const message = `etcd at ${endpoint.url} is unavailable: ${result.failure.message}`
    throw new LockkeeperError(message, { code: 'EtcdUnreachable' })
  }
  const { header, version, dbSize, errors } = unwrap(await endpoint.unary('Maintenance.Status', {}, options))
  // After a linearizable read, the member has applied every write that was acknowledged before the backup began.
  const barrier = await etcd.store.txn({ compare: [], success: SETTINGS_READS }, options)
  const { members } = unwrap(await etcd.membership.readLocal(options))
  const record = decodeSettings(unwrap(await etcd.store.readLocal(SETTINGS_READS, options)).reads)
  const clusterId = hexId(memberId(header.cluster_id))
  const { cas, ...local } = await readMemberDir(memberDir, clusterId)
  const tokens = await readTokenRecords(etcd.store, BACKUP_CALL_TIMEOUT_MS)
  const manifest = {
    createdAt: new Date().toISOString(),
    node: members.find(({ id }) => id === header.member_id)?.name ?? hostname(),
    clusterId,
    revision: String(barrier.ok ? barrier.value.revision : header.revision),
    etcdVersion: version,
    members: members.map(({ name, peerUrls }) => ({ name, peerUrls })),
    settings: filterSettings(resolveRecord(record, selectCopy(savedSettings, clusterId)).settings),
    ...local,
    ...tokens.ok && { viewerTokenIds: listViewerTokenIds(tokens.value, Date.now()).slice(0, MAX_VIEWER_TOKEN_IDS) },
    ...cas.ca?.replaces !== undefined && { unrotatedClients: await readUnrotatedClients(etcd.store, cas.ca.cert) }
  }
  const hasCorruptAlarm = errors.some(error => error.includes('CORRUPT'))
  const dbSizeBytes = Number(dbSize)
  // Without quorum, no majority could outvote this member, and the missing ones would delay the backup.
  const shouldCompare = compare && barrier.ok && dbSizeBytes <= MAX_HASHED_BYTES
  const consistency = shouldCompare ? await compareWithPeers(etcd, source, members, header) : 'not-compared'
  return { manifest, cas, dbSizeBytes, hasQuorum: barrier.ok, hasCorruptAlarm, consistency }
}

async function compareWithPeers (
  { prober }: EtcdConnection, { peerCredentials }: BackupSource, members: readonly Member[],
  { cluster_id: clusterId, member_id: ownId }: Pick<IResponseHeader, 'cluster_id' | 'member_id'>
): Promise<SourceState['consistency']> {
  const voters = members.filter(({ isLearner }) => !isLearner)
  if (voters.length === 1) return 'same'
  const probes = await prober.probe({ members: voters, clusterId }, READ_TIMEOUT_MS)
  const probed = voters.map(voter => ({ ...voter, status: probes.get(voter.id)?.status }))
  const comparison = await compareData(peerCredentials, hexId(memberId(clusterId)), probed)
  const hasOwnMember = (group: readonly Member[]): boolean => group.some(({ id }) => id === ownId)
  if (comparison.kind === 'same') return hasOwnMember(comparison.members) ? 'same' : 'not-compared'
  const wasCompared = comparison.groups.some(hasOwnMember)
  const isOutvoted = comparison.groups.some(group => 2 * group.length > voters.length && !hasOwnMember(group))
  return wasCompared && isOutvoted ? 'differs-from-majority' : 'diverged'
}

async function readMemberDir (
  memberDir: MemberDir | undefined, clusterId: string
): Promise<Pick<BackupManifest, 'standalone' | 'servers' | 'notices'> & Pick<SourceState, 'cas'>> {
  const member = memberDir === undefined ? undefined : await readMemberFile(memberDir)
  if (memberDir === undefined || member?.clusterId !== clusterId) {
    return { standalone: false, servers: [], cas: NO_TRUST }
  }
  const { servers } = await readClusterCache(memberDir)
  const notices = await readPublishedNotices(memberDir, member)
  const cas = requireIntact(await readTrust(memberDir))
  return { standalone: member.standalone === true, servers, notices, cas }
}
