/** Reads what a restore starts from: the backup or the local data, and the member that it will replace. */
import { existsSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import type { Settings } from '../../config/settings.ts'
import { formatDuration } from '../../lib/duration.ts'
import { ignoreNotFound, UsageError } from '../../lib/errors.ts'
import { reportPercent } from '../../lib/progress.ts'
import { formatSize } from '../../lib/size.ts'
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import { listOrigins } from '../../member/etcd/clusters.ts'
import { readKnownPeers } from '../../member/fencing/fence.ts'
import { readFence, readPublishedNotices } from '../../member/fencing/files.ts'
import type { ClusterAddresses } from '../../member/fencing/records.ts'
import { isHalfApplied, readRestoreRecord } from '../../member/fencing/restore-record.ts'
import type { RestoreRecord } from '../../member/fencing/restore-record.ts'
import { readTrust } from '../../member/state/certificates.ts'
import { readClusterCache } from '../../member/state/cluster-cache.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { describeRecency } from '../../member/state/foreign-data.ts'
import { asMemberOwner, isAdmitted, readMemberFile } from '../../member/state/member-file.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { EtcdDataError } from '../../member/storage/data-file.ts'
import { readDatabaseSize, readLastRevision } from '../../member/storage/database.ts'
import {
  databasePath, readDataVersion, readOwnPeerUrls, readSnapshotCluster
} from '../../member/storage/local-member.ts'
import { PkiError, readPair } from '../../pki/files.ts'
import { NO_TRUST } from '../../pki/trust/trust.ts'
import type { Trust } from '../../pki/trust/trust.ts'
import { withoutTransition } from '../../pki/trust/validation.ts'
import { QUORUM_RUNBOOK } from '../../server/k0s/runbooks.ts'
import { readArchive, readSnapshot } from '../backup/archive.ts'
import type { ReadOptions } from '../backup/archive.ts'
import { readFromStart } from '../backup/chunks.ts'
import type { PlanContext } from '../plan/context.ts'
import type { CopyReason } from './copy-rules.ts'
import { describePath, detectFormat, invalidBackup, openBackupFile } from './formats.ts'
import type { BackupFormat, BackupInput } from './formats.ts'
import { withRestoreUrls } from './survey.ts'
import type { KnownCluster } from './survey.ts'

export interface RestoreSource extends ClusterAddresses {
  readonly format: BackupFormat | 'local'
  /** The same for every read of the same backup. */
  readonly id: string
  /** A noun phrase for the plan. */
  readonly description: string
  /** A sentence on the data that the restored cluster will lack. */
  readonly dataLoss: string
  /** The revision of a backup, if it is known. */
  readonly revision?: bigint | undefined
  /** Undefined if that cluster is not fenced: a plain snapshot, the data of another etcd, or a copy. */
  readonly clusterId: string | undefined
  /** The notices that its cluster published, which name the clusters that it had replaced. */
  readonly history: readonly FenceNotice[]
  /** The members that the source lists. `peerUrls` may add other places to look. */
  readonly members: readonly string[]
  /** The age of that list, such as `3h`. Only an archive records it. */
  readonly memberListAge?: string
  readonly cas: Trust
  /** The clients that a rotation had not reached. Only an archive from the middle of one records them. */
  readonly unrotatedClients?: readonly string[] | undefined
  /** The viewer tokens that were valid when it was saved. Only an archive records them. */
  readonly viewerTokenIds?: readonly string[] | undefined
  /** Undefined if they are unknown until the data is staged, as for a plain snapshot. */
  readonly settings: Settings | undefined
  /** The minor version of etcd that wrote the data, if known. */
  readonly etcdVersion: string | undefined
  readonly databaseBytes: number
  /** The verified backup. It stays open, so that it cannot be replaced before it is restored. */
  readonly file: FileHandle | undefined
  /** The etcd data directory, if the format is `local`. */
  readonly etcdDir?: string
  /** Set if the original cluster keeps running, and the restored one must have nothing to do with it. */
  readonly copyReason?: CopyReason
}

/** A member of a standalone cluster, whose data may be missing or corrupt. */
export interface LocalCluster extends KnownCluster {
  readonly clusterId: string
  readonly member: AdmittedMember
  /** True if its data is missing or unreadable, so that `peerUrls` may lack the other members. */
  readonly lacksMemberList?: boolean
  /** The notices that its cluster publishes. */
  readonly history: readonly FenceNotice[]
  readonly cas: Trust
}

export const LOCAL_DATA_ID = 'local data'

/**
 * Verifies a whole backup.
 * @throws UsageError if it is unreadable, damaged, in an unknown format, or an archive of an attached cluster
 */
export async function openBackup (input: BackupInput, { signal, onEvent }: PlanContext): Promise<RestoreSource> {
  onEvent({ kind: 'step', phase: 'preflight', message: `verify ${describePath(input.path)}` })
  const file = await openBackupFile(input, signal)
  const format = await detectFormat(file)
  const progress = reportPercent(message => { onEvent({ kind: 'progress', message }) })
  const options: ReadOptions = { signal, onProgress: (...counts) => progress('verifying', ...counts) }
  if (format === 'archive') return openArchive(file, options)
  const snapshot = await openSnapshot(file, format, options)
  return { ...snapshot, peerUrls: await withRestoreUrls(snapshot.members) }
}

async function openArchive (file: FileHandle, options: ReadOptions): Promise<RestoreSource> {
  const { manifest, cas } = await readArchive(readFromStart(file.fd), options)
  const { clusterId, node, createdAt, members, settings } = manifest
  if (!manifest.standalone || cas.ca === undefined) {
    throw notStandalone('this is a backup of', '. To move the data to Lockkeeper, extract snapshot.db and restore that')
  }
  // The load balancer may be the only address that has not changed since the backup.
  const externalUrl = settings['external-url']
  const age = formatDuration(Math.max(1, Math.round((Date.now() - Date.parse(createdAt)) / 60_000)) * 60_000)
  const peerUrls = listOrigins(members.flatMap(member => member.peerUrls))
  return {
    format: 'archive',
    id: `${clusterId}@${createdAt}`,
    description: `the backup of cluster ${clusterId} that was taken on ${node} at ${createdAt} (${age} ago)`,
    dataLoss: `All writes after revision ${manifest.revision} are lost.`,
    revision: BigInt(manifest.revision),
    clusterId,
    history: manifest.notices ?? [],
    members: peerUrls,
    memberListAge: age,
    peerUrls,
    servers: externalUrl === undefined ? manifest.servers : [externalUrl, ...manifest.servers],
    cas,
    unrotatedClients: manifest.unrotatedClients,
    viewerTokenIds: manifest.viewerTokenIds,
    settings,
    etcdVersion: /^\d+\.\d+/.exec(manifest.etcdVersion)?.[0],
    databaseBytes: manifest.snapshotBytes,
    file
  }
}

/**
 * Verifies a plain snapshot, or checks that a database is complete.
 * @throws UsageError with the code `BackupInvalid`
 */
export async function openSnapshot (
  file: FileHandle, format: BackupFormat, options: ReadOptions
): Promise<RestoreSource> {
  const { size } = await file.stat()
  const digest = await readSnapshot(readFromStart(file.fd), size, format === 'snapshot', options)
  // The file may have no name.
  const path = `/proc/self/fd/${file.fd}`
  const databaseBytes = await readDatabaseSize(path).catch(describeDamage)
  if (databaseBytes > size) throw invalidBackup('the snapshot is truncated. Use another backup')
  const { peerUrls, version } = await readSnapshotCluster(path).catch(describeDamage)
  return {
    format,
    id: digest,
    description: `an etcd ${format} of ${formatSize(databaseBytes)}`,
    dataLoss: format === 'snapshot'
      ? 'All writes after the snapshot are lost.'
      : 'A copied database has no checksum, and lacks the writes that were only in the WAL.',
    revision: await readLastRevision(path).catch(ignoreDamage),
    clusterId: undefined,
    history: [],
    members: listOrigins(peerUrls),
    peerUrls: listOrigins(peerUrls),
    servers: [],
    cas: NO_TRUST,
    settings: undefined,
    etcdVersion: version,
    databaseBytes,
    file
  }
}

/**
 * Describes the data of the local member as a source.
 * @throws UsageError if there is none
 */
export async function openLocalData (memberDir: MemberDir, local: LocalCluster): Promise<RestoreSource> {
  const etcdDir = memberDir.findEtcdDir()
  const data = await inspectEtcdDir(etcdDir)
  const walLoss = hasWal(etcdDir)
    ? ' Every write in its WAL is kept, even if its client got no response.'
    : ' Its WAL is missing, so its own latest writes may be lost too.'
  const recency = await describeRecency(etcdDir) ?? 'of unknown age'
  const { member: { node }, clusterId, history, peerUrls, servers, cas } = local
  return {
    ...data,
    description: `the data of ${node}, a member of cluster ${clusterId} (${recency})`,
    dataLoss: `Writes that the other members committed are lost if ${node} did not receive them. ` +
      `If it was down or disconnected before they failed, a recent backup may have more.${walLoss}`,
    clusterId,
    history,
    members: peerUrls,
    peerUrls,
    servers,
    cas,
    settings: (await readClusterCache(memberDir)).settings
  }
}

/** Returns the revision in the local member's database, or undefined if that is missing or damaged. */
export async function readOwnRevision (memberDir: MemberDir): Promise<bigint | undefined> {
  return asMemberOwner(memberDir, async () => readLastRevision(databasePath(memberDir.findEtcdDir())))
    .catch(ignoreDamage)
}

/**
 * Explains why a directory without a member cannot be restored from.
 * @param restart a noun phrase for restarting the member
 * @throws UsageError always
 */
export async function rejectLocalData (memberDir: MemberDir, restart: string): Promise<never> {
  await inspectEtcdDir(memberDir.findEtcdDir()) // Without a database, that is the error to report.
  throw new UsageError(`cannot restore from local data: member.json or pki/ca.crt is missing from ` +
    `${memberDir.path}. The former is recreated by ${restart}; copy the latter from another node or a backup`,
  { code: 'DataUnidentified' })
}

/**
 * Describes the data directory of another etcd as a source. Like a plain snapshot, it has no CAs.
 * @param isOutside selects the members to account for. The platform's own nodes speak for themselves.
 * @throws UsageError if there are several directories, or the database is damaged
 */
export async function openForeignData (
  etcdDirs: readonly [string, ...string[]], isOutside: (peerUrl: string) => boolean
): Promise<RestoreSource> {
  const [etcdDir, ...otherDirs] = etcdDirs
  if (otherDirs.length > 0) {
    throw new UsageError(`cannot choose between these data directories: ${etcdDirs.join(', ')}`,
      { code: 'DataUnidentified', hint: 'Restore the file member/snap/db of one of them' })
  }
  const data = await inspectEtcdDir(etcdDir)
  const { peerUrls } = await readSnapshotCluster(databasePath(etcdDir)).catch(describeDamage)
  const members = listOrigins(peerUrls).filter(isOutside)
  return {
    ...data,
    description: `the etcd data in ${etcdDir} (${await describeRecency(etcdDir) ?? 'of unknown age'})`,
    dataLoss: 'Those files stay as they are. Writes that only the other members had received are not imported.',
    clusterId: undefined,
    history: [],
    members,
    peerUrls: await withRestoreUrls(members),
    servers: [],
    cas: NO_TRUST,
    settings: undefined
  }
}

type EtcdDirSource = Pick<RestoreSource, 'format' | 'id' | 'etcdDir' | 'etcdVersion' | 'databaseBytes' | 'file'>

async function inspectEtcdDir (etcdDir: string): Promise<EtcdDirSource> {
  const path = databasePath(etcdDir)
  const database = await stat(path).catch(ignoreNotFound)
  if (database === undefined) {
    throw new UsageError(`cannot restore from local data: ${etcdDir} has no database`,
      { code: 'MemberNotFound', hint: 'Run this command on a surviving node, or restore a backup' })
  }
  return {
    format: 'local',
    id: LOCAL_DATA_ID,
    etcdDir,
    etcdVersion: await readDataVersion(etcdDir).catch(ignoreDamage),
    databaseBytes: await readDatabaseSize(path).catch(ignoreDamage) ?? database.size,
    file: undefined
  }
}

function describeDamage (cause: unknown): never {
  if (!(cause instanceof EtcdDataError)) throw cause
  throw invalidBackup('the database is damaged or truncated. Use another backup', cause)
}

/**
 * Reads the local member's cluster, tolerating damage. Returns undefined if no member has been admitted.
 * @throws UsageError if the member belongs to an attached cluster
 */
export async function readLocalCluster (memberDir: MemberDir): Promise<LocalCluster | undefined> {
  const member = await readMemberFile(memberDir)
  if (!isAdmitted(member)) return undefined
  if (member.standalone !== true) throw notStandalone(`the member in ${memberDir.path} belongs to`)
  const cas = withoutTransition(await readTrust(memberDir))
  const { ca } = cas
  if (ca === undefined) return undefined
  const { peerUrls: otherUrls, servers } = await readKnownPeers(memberDir, member)
  const etcdDir = memberDir.findEtcdDir()
  const ownUrls = await readOwnPeerUrls(etcdDir, member.memberId).catch(ignoreDamage) ?? []
  // Without a WAL the directory has no member, but its database can be restored, and still lists the others.
  const database = hasWal(etcdDir) ? undefined : await readSnapshotCluster(databasePath(etcdDir)).catch(ignoreDamage)
  const listedUrls = database?.peerUrls ?? []
  const peerUrls = listOrigins([member.peerUrl, ...otherUrls, ...listedUrls])
  return {
    member,
    lacksMemberList: ownUrls.length === 0 && !listedUrls.includes(member.peerUrl),
    clusterId: member.clusterId,
    ca,
    cas,
    leaf: await readPair(memberDir.leafFiles()).catch(ignoreDamage),
    memberLists: [peerUrls],
    peerUrls,
    servers,
    history: await readPublishedNotices(memberDir, member),
    notice: (await readFence(memberDir, member))?.notice
  }
}

/** Returns the record of an unfinished restore, unless its member was since moved aside, fenced or given peers. */
export async function findUnfinishedRestore (memberDir: MemberDir): Promise<RestoreRecord | undefined> {
  const record = await readRestoreRecord(memberDir)
  if (record === undefined || await isHalfApplied(memberDir)) return record
  // A rejoin moves the data aside before it removes the record. Resuming would then stop the only cluster with data.
  if (!existsSync(join(memberDir.findEtcdDir(), 'member'))) return undefined
  const local = await readLocalCluster(memberDir)
  const isUnchanged = local?.clusterId === record.clusterId && local.peerUrls.length === 1 && local.notice === undefined
  return isUnchanged ? record : undefined
}

function ignoreDamage (error: unknown): undefined {
  if (error instanceof PkiError || error instanceof EtcdDataError) return undefined
  throw error
}

/** Returns the error for a cluster that Lockkeeper did not bootstrap. `subject` ends with a preposition. */
export function notStandalone (subject: string, hint = ''): UsageError {
  return new UsageError(`cannot restore: ${subject} a cluster that another tool manages`, {
    code: 'NotStandalone',
    hint: `Restore it with that tool or with \`etcdutl snapshot restore\`${hint}. On k0s, use \`k0s restore\` on one ` +
      `controller only, or see ${QUORUM_RUNBOOK}`
  })
}
