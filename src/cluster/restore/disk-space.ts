/** Checks that a restore's copies of the data fit on the member's disk, where the old member may still be serving. */
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { formatSize } from '../../lib/size.ts'
import { JoinError } from '../../member/errors.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { findExistingAncestor, MIN_FREE_BYTES, readFreeSpace, WAL_RESERVE_BYTES } from '../../member/storage/disk.ts'
import type { RestoreSource } from './source.ts'

/**
 * Checks that there is room for the snapshot and for the data directory that is made from it.
 * @throws JoinError with the code `InsufficientDiskSpace`
 */
export async function checkDiskSpace (
  memberDir: MemberDir, { databaseBytes, file }: Pick<RestoreSource, 'databaseBytes' | 'file'>
): Promise<void> {
  // A plain file is copied whole, and can be larger than the database in it.
  const copyBytes = Math.max(databaseBytes, (await file?.stat())?.size ?? 0)
  const directory = findExistingAncestor(memberDir.join('etcd'))
  await asMemberOwner(memberDir, async () => requireFreeBytes(directory, 2 * copyBytes + WAL_RESERVE_BYTES))
}

/**
 * Checks again just before files or directories are copied, because the disk may have filled since the preflight.
 * @throws JoinError with the code `InsufficientDiskSpace`
 */
export async function requireRoomForCopy (sources: readonly string[], directory: string): Promise<void> {
  // Both the old member and the staged one need room for their WAL.
  await requireFreeBytes(directory, await measure(sources) + 2 * MIN_FREE_BYTES)
}

async function measure (paths: readonly string[]): Promise<number> {
  let bytes = 0
  for (const path of paths) {
    const stats = await stat(path)
    bytes += stats.isDirectory() ? await measure((await readdir(path)).map(name => join(path, name))) : stats.size
  }
  return bytes
}

async function requireFreeBytes (directory: string, requiredBytes: number): Promise<void> {
  const { freeBytes } = await readFreeSpace(directory)
  if (freeBytes >= requiredBytes) return
  throw new JoinError('InsufficientDiskSpace', `cannot restore: this needs ${formatSize(requiredBytes)}, but ` +
    `${directory} has only ${formatSize(freeBytes)} available`, { hint: 'Free up disk space' })
}
