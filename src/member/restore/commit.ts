/**
 * Replaces a member directory with a staged one. That takes several renames, so `restore.json` serves as a write-ahead
 * record: once it exists, the restore can only be completed, and the member cannot start until its files are in place.
 */
import { existsSync } from 'node:fs'
import { mkdir, readdir, readFile, rename, rm, stat } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import { isLocked } from '../../lib/directory-lock.ts'
import { ignoreNotFound } from '../../lib/errors.ts'
import { BOOLEAN, HEX_ID, jsonParser, NUMBER, STRING, TEXT, TEXTS } from '../../lib/json.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import { JoinError } from '../errors.ts'
import type { FenceTarget } from '../fencing/records.ts'
import { HOST_LOCK_DIR, INSTALLER_LOCK } from '../plan/context.ts'
import { CLUSTER_CACHE_FILE } from '../state/cluster-cache.ts'
import { findEtcdDataDir } from '../state/directory.ts'
import { discardLastGood } from '../state/env-file.ts'
import { asideSuffix, moveDataAside } from '../storage/data-dir.ts'

const RECORD_FILE = 'restore.json'
/** The subdirectory of the staging directory that holds a copy of the previous member's state. */
const PREVIOUS_STATE = 'previous'

/** Describes a restore from the time that its data is staged until its outcome has been verified. */
export interface RestoreRecord {
  /** Identifies the source and the options, so that a rerun resumes only the same restore. */
  readonly request: string
  /** The hexadecimal ID of the new cluster. */
  readonly clusterId: string
  /** The last revision in the restored data. */
  readonly revision: number
  /** The superseded clusters whose CA key is available. */
  readonly targets: readonly FenceTarget[]
  /** The time of the notices against them in the staged data, in milliseconds since the epoch. */
  readonly issuedAtMs: number
  /** The cluster that held the host's claim when the restore began. */
  readonly predecessorId?: string | undefined
  /** True once the new cluster has held that claim. */
  readonly hasClaimed?: boolean
}

const FENCE_TARGET = {
  type: 'object',
  properties: {
    clusterId: HEX_ID,
    ca: { type: 'object', properties: { cert: STRING, key: STRING }, required: ['cert', 'key'] },
    peerUrls: TEXTS,
    servers: TEXTS
  },
  required: ['clusterId', 'ca', 'peerUrls', 'servers']
} as const

const parseRecord = jsonParser({
  type: 'object',
  properties: {
    request: TEXT,
    clusterId: HEX_ID,
    revision: NUMBER,
    targets: { type: 'array', items: FENCE_TARGET },
    issuedAtMs: NUMBER,
    predecessorId: HEX_ID,
    hasClaimed: BOOLEAN
  },
  required: ['request', 'clusterId', 'revision', 'targets', 'issuedAtMs']
})

/** Returns the member directory in which a restore is prepared. It is inside etcd's, which may be a mount point. */
export function stagingPath (dataDir: string): string {
  return join(dataDir, 'etcd', 'restore')
}

/**
 * Reads the record of an unfinished restore from a member directory or a staging directory.
 * @throws JoinError if it is malformed, because the files may then come from two different clusters
 */
export async function readRestoreRecord (directory: string): Promise<RestoreRecord | undefined> {
  const path = join(directory, RECORD_FILE)
  return readJsonFile(path, parseRecord, () => {
    throw new JoinError('RestoreIncomplete', `cannot read ${path}: it is malformed. Delete it, and restore again`)
  })
}

/** Writes the record atomically. In a staging directory, it marks the contents as complete. */
export async function writeRestoreRecord (directory: string, record: RestoreRecord): Promise<void> {
  await writeStateFile(join(directory, RECORD_FILE), record)
}

/** Marks a restore as finished. */
export async function removeRestoreRecord (directory: string): Promise<void> {
  await rm(join(directory, RECORD_FILE), { force: true })
}

/**
 * Commits to the staged restore. The member must be stopped. Call {@link completeRestore} next.
 * @throws Error if nothing is staged, or the disk is full. The member is then unchanged.
 */
export async function commitRestore (dataDir: string): Promise<void> {
  const stagingDir = stagingPath(dataDir)
  const record = await readRestoreRecord(stagingDir)
  if (record === undefined) throw new Error(`${stagingDir} does not contain a restored member`)
  await copyState(dataDir, join(stagingDir, PREVIOUS_STATE))
  await discardLastGood(dataDir)
  await writeRestoreRecord(dataDir, record)
}

/**
 * Moves the files of a committed restore into place, and keeps the previous ones. Idempotent.
 * @returns the paths to which this call moved the previous files
 */
export async function completeRestore (dataDir: string): Promise<string[]> {
  if (!await isHalfApplied(dataDir)) return []
  const stagingDir = stagingPath(dataDir)
  const [stagedData, previousState] = [join(stagingDir, 'etcd', 'member'), join(stagingDir, PREVIOUS_STATE)]
  const asidePaths: string[] = []
  if (existsSync(stagedData)) {
    const asidePath = await moveDataAside(findEtcdDataDir(dataDir))
    if (asidePath !== undefined) asidePaths.push(asidePath)
    await rename(stagedData, join(dataDir, 'etcd', 'member'))
  }
  await copyState(stagingDir, dataDir)
  if (existsSync(previousState)) {
    const asidePath = join(dataDir, 'etcd', `state${asideSuffix()}`)
    await rename(previousState, asidePath)
    asidePaths.push(asidePath)
  }
  await removeRestoreRecord(stagingDir)
  await rm(stagingDir, { recursive: true })
  return asidePaths
}

/**
 * Checks that a member's files do not come from two different clusters.
 * @throws JoinError with the code `RestoreIncomplete`
 */
export async function checkRestoreComplete (dataDir: string): Promise<void> {
  if (!await isHalfApplied(dataDir)) return
  throw new JoinError('RestoreIncomplete', `cannot start the member in ${dataDir}: a restore was interrupted. ` +
    'Run the same `lockkeeper restore` command again')
}

/** Reports whether a restore is unfinished, and its command is still running. */
export async function isRestoreRunning (dataDir: string): Promise<boolean> {
  if (await readRestoreRecord(dataDir) === undefined) return false
  const podVolume = dirname(dataDir)
  return await isLocked(HOST_LOCK_DIR, INSTALLER_LOCK) || await isLocked(podVolume, INSTALLER_LOCK)
}

/** Reports whether a restore was committed, but its files are not all in place. */
export async function isHalfApplied (dataDir: string): Promise<boolean> {
  const committed = await readRestoreRecord(dataDir)
  return committed !== undefined && committed.clusterId === (await readRestoreRecord(stagingPath(dataDir)))?.clusterId
}

/** Copies the state file, the cluster cache and the certificates. */
async function copyState (from: string, to: string): Promise<void> {
  const pki = await readdir(join(from, 'pki'), { withFileTypes: true, recursive: true }).catch(ignoreNotFound) ?? []
  const paths = pki.filter(entry => entry.isFile()).map(({ parentPath, name }) => join(parentPath, name))
  for (const path of [...paths, join(from, CLUSTER_CACHE_FILE), join(from, 'member.json')].filter(existsSync)) {
    const target = join(to, relative(from, path))
    await mkdir(dirname(target), { recursive: true, mode: 0o700 })
    await writeFileAtomic(target, await readFile(path), { mode: (await stat(path)).mode })
  }
}
