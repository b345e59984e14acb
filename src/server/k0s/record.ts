/**
 * What Lockkeeper remembers about the local k0s controller. It outlives k0s's data and `k0s reset`.
 * `lockkeeper uninstall server` removes it, and so does an install after the reset of a whole cluster.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { BOOLEAN, jsonParser, STRING, TEXT, TEXTS } from '../../lib/json.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import type { StartRecord } from './record-rules.ts'

/**
 * The installer creates this directory. It is in /etc, like the guard's drop-in, because a host that boots without
 * /var/lib must not pass for a new one.
 */
export const GUARD_DIR = '/etc/lockkeeper/k0s'

interface RecordFiles {
  /** The {@link StartRecord}. */
  readonly start: string
  /** The UID of the cluster's kube-system namespace. */
  readonly cluster: string
  /** Where etcd would have looked for its WAL at the last start, even a refused one. Plain text, for the drop-in. */
  readonly walDir: string
  /** The new name of the CA key, while a join keeps it renamed. Plain text, for the drop-in. */
  readonly renamedKey: string
}

const parseClusterRecord = jsonParser({ type: 'object', properties: { clusterUid: TEXT } })

const parseStartRecord = jsonParser({
  type: 'object',
  properties: {
    role: { enum: ['none', 'joiner', 'voter', 'rejoiner'] },
    tokenHash: TEXT,
    installation: {
      type: 'object', properties: { unitTime: TEXT, linkTime: TEXT }, required: ['unitTime', 'linkTime']
    },
    storageFlags: TEXTS,
    walDir: TEXT,
    hadAccount: BOOLEAN,
    otherControllers: TEXTS,
    caCert: STRING
  },
  required: ['role']
})

/** Returns the directory of the records: the guard's, or on a host without a guard, the server's data directory. */
export function findRecordDir (serverDir: string): string {
  return existsSync(GUARD_DIR) ? GUARD_DIR : serverDir
}

/** Returns the locations of the records in a directory. */
export function findRecordFiles (recordDir: string): RecordFiles {
  return {
    start: join(recordDir, 'last-start.json'),
    cluster: join(recordDir, 'cluster-uid.json'),
    walDir: join(recordDir, 'wal-dir'),
    renamedKey: join(recordDir, 'renamed-key')
  }
}

/** Returns the record of the controller's past, or undefined if it is missing, unreadable or damaged. */
export async function readStartRecord (recordDir: string): Promise<StartRecord | undefined> {
  return readJsonFile(findRecordFiles(recordDir).start, parseStartRecord).catch(() => undefined)
}

/** Reports whether two records would be stored alike. JSON omits the fields that are undefined. */
export function isSameRecord (first: StartRecord, second: StartRecord | undefined): boolean {
  const normalize = (record: StartRecord): unknown => JSON.parse(JSON.stringify(record))
  return second !== undefined && isDeepStrictEqual(normalize(first), normalize(second))
}

/** Stores the record of the controller's past, unless it is unchanged. */
export async function saveStartRecord (recordDir: string, record: StartRecord): Promise<void> {
  if (isSameRecord(record, await readStartRecord(recordDir))) return
  await writeStateFile(findRecordFiles(recordDir).start, record)
}

/** Returns the recorded UID of the cluster's kube-system namespace, if there is one. */
export async function readRecordedUid (recordDir: string): Promise<string | undefined> {
  return (await readJsonFile(findRecordFiles(recordDir).cluster, parseClusterRecord))?.clusterUid
}

/** Records the UID of the cluster's kube-system namespace. */
export async function recordUid (recordDir: string, clusterUid: string): Promise<void> {
  await writeStateFile(findRecordFiles(recordDir).cluster, { clusterUid })
}
