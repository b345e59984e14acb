/**
 * Replaces a member directory with a staged one. That takes several renames, so `restore.json` serves as a write-ahead
 * record: once it exists, the restore can only be completed, and the member cannot start until its files are in place.
 */
import { existsSync } from 'node:fs'
import { readdir, readFile, stat } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import * as durable from '../../lib/durable.ts'
import { ignoreNotFound } from '../../lib/errors.ts'
import {
  isHalfApplied, readRestoreRecord, removeRestoreRecord, writeRestoreRecord
} from '../../member/fencing/restore-record.ts'
import { CLUSTER_CACHE_FILE } from '../../member/state/cluster-cache.ts'
import { discardLastGood } from '../../member/state/directory.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { removeMemberFile, withMemberLock } from '../../member/state/member-file.ts'
import { discardRotation } from '../../member/state/rotation-file.ts'
import { asideSuffix, moveDataAside } from '../../member/storage/data-dir.ts'

/** The subdirectory of the staging directory that holds a copy of the previous member's state. */
const PREVIOUS_STATE = 'previous'

/**
 * Commits to the staged restore. The member must be stopped. Call {@link completeRestore} next.
 * @param foreignIds is added to the record, because a rerun cannot recompute it once the member has been replaced
 * @throws Error if nothing is staged, or the disk is full. The member is then unchanged.
 */
export async function commitRestore (memberDir: MemberDir, foreignIds: readonly string[]): Promise<void> {
  const stagingDir = memberDir.restoreStagingDir()
  const record = await readRestoreRecord(stagingDir)
  if (record === undefined) throw new Error(`${stagingDir.path} does not contain a restored member`)
  await copyState(memberDir.path, stagingDir.join(PREVIOUS_STATE))
  await discardLastGood(memberDir)
  await writeRestoreRecord(memberDir, { ...record, foreignIds })
}

/**
 * Moves the files of a committed restore into place, and keeps the previous ones. Idempotent.
 * @returns the paths to which this call moved the previous files
 */
export async function completeRestore (memberDir: MemberDir): Promise<string[]> {
  if (!await isHalfApplied(memberDir)) return []
  const stagingDir = memberDir.restoreStagingDir()
  const stagedData = stagingDir.join('etcd', 'member')
  const previousState = stagingDir.join(PREVIOUS_STATE)
  const asidePaths: string[] = []
  await discardRotation(memberDir)
  if (existsSync(stagedData)) {
    const asidePath = await moveDataAside(memberDir.findEtcdDir())
    if (asidePath !== undefined) asidePaths.push(asidePath)
    await durable.rename(stagedData, memberDir.join('etcd', 'member'))
  }
  await withMemberLock(memberDir, async () => copyState(stagingDir.path, memberDir.path))
  if (existsSync(previousState)) {
    const asidePath = memberDir.join('etcd', `state${asideSuffix()}`)
    await durable.rename(previousState, asidePath)
    asidePaths.push(asidePath)
  }
  // The record goes last, so that a rerun still removes the staged keys.
  await durable.removeTree(stagingDir.join('pki'))
  await removeMemberFile(stagingDir)
  await removeRestoreRecord(stagingDir)
  await durable.removeTree(stagingDir.path)
  return asidePaths
}

/** Copies the state file, the cluster cache and the certificates. */
async function copyState (from: string, to: string): Promise<void> {
  const pki = await readdir(join(from, 'pki'), { withFileTypes: true, recursive: true }).catch(ignoreNotFound) ?? []
  const paths = pki.filter(entry => entry.isFile()).map(({ parentPath, name }) => join(parentPath, name))
  for (const path of [...paths, join(from, CLUSTER_CACHE_FILE), join(from, 'member.json')].filter(existsSync)) {
    const target = join(to, relative(from, path))
    await durable.mkdir(dirname(target), 0o700)
    await durable.writeFile(target, await readFile(path), (await stat(path)).mode)
  }
}
