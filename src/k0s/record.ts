/**
 * The record that this controller belongs to a cluster. It is in the server's data directory, so it outlives k0s's
 * data and `k0s reset`. Only `lockkeeper uninstall server` removes it.
 */
import { existsSync, lstatSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { hasErrorCode } from '../lib/errors.ts'
import { jsonParser, TEXT } from '../lib/json.ts'
import { readJsonFile, writeStateFile } from '../lib/state-file.ts'

/** The content until the server has identified the cluster. */
export const EMPTY_RECORD = '{}\n'

const parseRecord = jsonParser({ type: 'object', properties: { clusterUid: TEXT } })

/** Returns the path of the record in the server's data directory. */
export function recordPath (serverDir: string): string {
  return join(serverDir, 'k0s.json')
}

/** Reports whether the record exists, or may exist on a disk that is not mounted. */
export function mayHaveRecord (path: string): boolean {
  const directory = dirname(path)
  const isDanglingLink = !existsSync(directory) && lstatSync(directory, { throwIfNoEntry: false }) !== undefined
  return isDanglingLink || existsSync(path)
}

/** Creates the record, unless it exists. */
export async function ensureRecord (path: string): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o700 })
  try {
    await writeFile(path, EMPTY_RECORD, { flag: 'wx', mode: 0o600, flush: true })
  } catch (error) {
    if (!hasErrorCode(error, 'EEXIST')) throw error
  }
}

/** Returns the recorded UID of the cluster's kube-system namespace, if there is one. */
export async function readRecordedUid (path: string): Promise<string | undefined> {
  return (await readJsonFile(path, parseRecord))?.clusterUid
}

/** Records the UID of the cluster's kube-system namespace. */
export async function recordUid (path: string, clusterUid: string): Promise<void> {
  await writeStateFile(path, { clusterUid })
}
