/** Reads what a restore starts from: the backup or the local data, and the member that it will replace. */
import { open, stat } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import type { FenceNotice } from '../../api/schemas.ts'
import { EtcdDataError } from '../../etcd/storage/data-file.ts'
import { readDataVersion } from '../../etcd/storage/local-member.ts'
import { formatDuration } from '../../lib/duration.ts'
import { errorMessage, ignoreNotFound, UsageError } from '../../lib/errors.ts'
import { readArchive } from '../backup/archive.ts'
import { clusterPkiPath, memberCaFiles, memberLeafFiles } from '../certificates.ts'
import type { GrantedCas } from '../certificates.ts'
import { findEtcdDataDir } from '../directory.ts'
import { readFence, readKnownPeers } from '../fencing/fence.ts'
import { reportPercent } from './stage.ts'
import type { KnownCluster } from './survey.ts'
import { readMemberFile } from '../state-file.ts'
import type { MemberFile } from '../state-file.ts'
import { openCaFiles } from '../../pki/ca-files.ts'
import { PkiError, readFileIfExists, readPair } from '../../pki/files.ts'
import { clusterCaFiles } from '../../pki/layout.ts'
import type { InstallContext } from '../../install/context.ts'

export interface RestoreSource {
  /** The same for every read of the same backup. */
  readonly id?: string
  /** A noun phrase for the plan. */
  readonly description: string
  /** A sentence on the data that the restored cluster will lack. */
  readonly dataLoss: string
  readonly cluster: KnownCluster
  readonly cas: GrantedCas
  /** The minor version of etcd that wrote the data, if known. */
  readonly etcdVersion: string | undefined
  readonly databaseBytes: number
  /** The verified backup. It stays open, so that it cannot be replaced before it is restored. */
  readonly file: FileHandle | undefined
}

/** A member of a standalone cluster, whose data may be missing or corrupt. */
export interface LocalCluster extends KnownCluster {
  readonly member: MemberFile
  readonly cas: GrantedCas
  readonly notice: FenceNotice | undefined
}

/**
 * Verifies a whole backup.
 * @throws UsageError if it is unreadable or damaged, or is not from a standalone cluster
 */
export async function openBackup (path: string, { signal, onEvent }: InstallContext): Promise<RestoreSource> {
  onEvent({ kind: 'step', phase: 'preflight', message: `verify ${path}` })
  const file = await openRegularFile(path)
  const { manifest, cas } = await readArchive(file.createReadStream({ autoClose: false, start: 0 }), {
    signal,
    onProgress: reportPercent('verifying', message => { onEvent({ kind: 'progress', message }) })
  })
  const { clusterId, node, createdAt, members, settings: { 'external-url': externalUrl } } = manifest
  // The load balancer may be the only address that has not changed since the backup.
  const servers = [...manifest.servers, ...externalUrl === undefined ? [] : [externalUrl]]
  if (!manifest.standalone || cas.ca === undefined) throw notStandalone(`${path} is a backup of`)
  const age = formatDuration(Math.max(1, Math.round((Date.now() - Date.parse(createdAt)) / 60_000)) * 60_000)
  return {
    id: `${clusterId}@${createdAt}`,
    description: `the backup of cluster ${clusterId} that was taken on ${node} at ${createdAt} (${age} ago)`,
    dataLoss: `All writes after revision ${manifest.revision} are lost.`,
    cluster: { clusterId, ca: cas.ca, peerUrls: members.flatMap(({ peerUrls }) => peerUrls), servers },
    cas,
    etcdVersion: /^\d+\.\d+/.exec(manifest.etcdVersion)?.[0],
    databaseBytes: manifest.snapshotBytes,
    file
  }
}

async function openRegularFile (path: string): Promise<FileHandle> {
  try {
    if (!(await stat(path)).isFile()) throw new Error('it is not a regular file')
    return await open(path)
  } catch (cause) {
    throw new UsageError(`cannot read ${path}: ${errorMessage(cause)}`, { code: 'FileUnreadable', cause })
  }
}

/**
 * Describes the data of the local member as a source.
 * @throws UsageError if there is none
 */
export async function openLocalData (dataDir: string, local: LocalCluster | undefined): Promise<RestoreSource> {
  const etcdDir = findEtcdDataDir(dataDir)
  const database = await stat(join(etcdDir, 'member', 'snap', 'db')).catch(ignoreNotFound)
  if (database === undefined) {
    throw new UsageError(`cannot restore from local data: ${etcdDir} has no database. ` +
      'Run this command on a surviving node, or restore a backup', { code: 'MemberNotFound' })
  }
  if (local === undefined) {
    throw new UsageError(`cannot restore from local data: member.json or pki/ca.crt is missing from ${dataDir}. ` +
      '`systemctl restart --no-block etcd` recreates the former; copy the latter from another node or a backup',
    { code: 'DataUnidentified' })
  }
  const { member: { node }, clusterId } = local
  return {
    description: `the data of ${node}, a member of cluster ${clusterId}`,
    dataLoss: `Writes that the other members committed are lost if ${node} did not receive them. ` +
      'If it was down or disconnected before they failed, a recent backup may have more.',
    cluster: local,
    cas: local.cas,
    etcdVersion: await readDataVersion(etcdDir).catch(ignoreDamage),
    databaseBytes: database.size,
    file: undefined
  }
}

/**
 * Reads the local member's cluster, tolerating damage. Returns undefined if no member has been admitted.
 * @throws UsageError if the member belongs to an attached cluster
 */
export async function readLocalCluster (dataDir: string): Promise<LocalCluster | undefined> {
  const member = await readMemberFile(dataDir)
  if (member?.clusterId === undefined) return undefined
  if (member.standalone !== true) throw notStandalone(`the member in ${dataDir} belongs to`)
  const [caFiles, pkiDir] = [memberCaFiles(dataDir), clusterPkiPath(dataDir)]
  const cert = await readFileIfExists(caFiles.cert)
  if (cert === undefined) return undefined
  const ca = { cert, key: (await readPair(caFiles).catch(ignoreDamage))?.key }
  const clusterCa = await openCaFiles(pkiDir, { cluster: clusterCaFiles(pkiDir), etcd: undefined }).readClusterCa()
    .catch(ignoreDamage)
  const { peerUrls, servers } = await readKnownPeers(dataDir, member)
  return {
    member,
    clusterId: member.clusterId,
    ca,
    cas: { ca, clusterCa },
    leaf: await readPair(memberLeafFiles(dataDir)).catch(ignoreDamage),
    peerUrls: [member.peerUrl, ...peerUrls],
    servers,
    notice: await readFence(dataDir, member)
  }
}

function ignoreDamage (error: unknown): undefined {
  if (error instanceof PkiError || error instanceof EtcdDataError) return undefined
  throw error
}

/** Returns the error for a cluster that Lockkeeper did not bootstrap. `subject` ends with a preposition. */
export function notStandalone (subject: string): UsageError {
  return new UsageError(`cannot restore: ${subject} a cluster that another tool manages. Restore it with that tool ` +
    '(on k0s: `k0s restore`), or with `etcdutl snapshot restore`', { code: 'NotStandalone' })
}
