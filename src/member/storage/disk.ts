/** The disk space that etcd needs. */
import { existsSync } from 'node:fs'
import { statfs } from 'node:fs/promises'
import { dirname } from 'node:path'
import type { Message } from '../../lib/message.ts'
import { formatSize } from '../../lib/size.ts'

/** etcd preallocates two WAL segments (wal.SegmentSizeBytes) soon after it starts, and exits if they do not fit. */
export const MIN_FREE_BYTES = 2 * 64 * 1024 ** 2
/** Covers the five WAL segments that etcd keeps, and those that it preallocates. */
export const WAL_RESERVE_BYTES = 512 * 1024 ** 2

export interface FreeSpace {
  readonly freeBytes: number
  /** Infinity if the file system has no fixed number of inodes, like Btrfs. */
  readonly freeInodes: number
}

/** Returns the space that is available to unprivileged users in a directory's file system. */
export async function readFreeSpace (directory: string): Promise<FreeSpace> {
  const { bavail, bsize, files, ffree } = await statfs(directory)
  return { freeBytes: bavail * bsize, freeInodes: files === 0 ? Infinity : ffree }
}

/** Explains why a new member with a database of this size would not fit into a directory, which need not exist yet. */
export async function findSpaceProblem (directory: string, databaseBytes = 0): Promise<Message | undefined> {
  const { freeBytes } = await readFreeSpace(findExistingAncestor(directory))
  const requiredBytes = MIN_FREE_BYTES + databaseBytes
  if (freeBytes >= requiredBytes) return undefined
  const summary = `etcd needs ${formatSize(requiredBytes)} to start, but ${directory} has only ` +
    `${formatSize(freeBytes)} available`
  return { summary, hint: 'Free up disk space, or use a different --data-dir' }
}

/** Returns the closest directory that exists, starting with `path` itself. */
export function findExistingAncestor (path: string): string {
  return existsSync(path) ? path : findExistingAncestor(dirname(path))
}

/** Reports whether an error of etcd shows that its disk, or its user's disk quota, is full. */
export function isOutOfSpaceError (message: string): boolean {
  return /no space left on device|disk quota exceeded/.test(message)
}
