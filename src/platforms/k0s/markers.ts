/** Arranges the files from which k0s infers that it has joined, so that they agree with etcd's data. */
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import * as durable from '../../lib/durable.ts'
import { ignoreNotFound } from '../../lib/errors.ts'
import { moveDataAside } from '../../member/storage/data-dir.ts'
import { databasePath } from '../../member/storage/local-member.ts'
import { defaultEtcdDir, listEtcdDirs } from '../../server/k0s/launch.ts'
import type { DataPaths, Invocation } from '../../server/k0s/launch.ts'
import { savePath } from '../../server/k0s/path-files.ts'
import { findRecordFiles } from '../../server/k0s/record.ts'
import { readK0sVersion } from './facts.ts'
import { takesCaAsProofOfJoin } from './rules.ts'

/**
 * Renames the leftovers of an earlier join, so that k0s uses its token. Nothing is deleted.
 * @returns the new paths
 */
export async function markAsNotJoined (paths: DataPaths, invocation: Invocation, recordDir: string): Promise<string[]> {
  const newPaths: Array<string | undefined> = []
  for (const etcdDir of listEtcdDirs(paths)) newPaths.push(await moveDataAside(etcdDir))
  newPaths.push(await moveCaKeyAside(paths, invocation, recordDir))
  return newPaths.filter(path => path !== undefined)
}

/** The drop-in moves the key back afterward, unless k0s has downloaded it again. */
async function moveCaKeyAside (
  { k0sDir }: DataPaths, invocation: Invocation, recordDir: string
): Promise<string | undefined> {
  const path = join(k0sDir, 'pki', 'ca.key')
  const key = await readFile(path).catch(ignoreNotFound)
  if (key === undefined) return undefined
  // Renaming has a risk: if the data appears before k0s looks for it, k0s does not join, and generates a new CA.
  if (!takesCaAsProofOfJoin(await readK0sVersion(invocation))) return undefined
  // Named after its content, so that repeated attempts leave one copy, and never overwrite another key.
  const newPath = `${path}.aside-${createHash('sha256').update(key).digest('hex').slice(0, 16)}`
  await savePath(findRecordFiles(recordDir).renamedKey, newPath)
  await durable.rename(path, newPath)
  return newPath
}

/**
 * Creates an empty database file where k0s looks for one, if there is none. k0s ignores etcd's `data-dir` when it
 * decides whether to join. A member that asked to join again would be replaced, as one that has lost its data.
 */
export async function markAsJoined (paths: DataPaths): Promise<void> {
  const path = databasePath(defaultEtcdDir(paths))
  if (existsSync(path)) return
  await durable.mkdir(dirname(path), 0o700)
  await durable.createFile(path, '')
}
