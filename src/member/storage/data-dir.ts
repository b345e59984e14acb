/** Inspects the member data in an etcd data directory, and moves it aside. */
import { existsSync, lstatSync, readdirSync } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import * as durable from '../../lib/durable.ts'
import { errorMessage, hasErrorCode } from '../../lib/errors.ts'
import { EtcdDataError } from './data-file.ts'

/** A snapshot file that has not grown for this long is stalled, or was left behind by a crash. */
const SNAPSHOT_IDLE_MS = 5_000

/**
 * Reports whether a WAL exists. As in etcd, a WAL indicates an initialized member. A `snap/db` does not: etcd creates
 * it before it checks the cluster.
 * @throws EtcdDataError if the directory is inaccessible, or links to a disk that is not mounted
 */
export function hasWal (etcdDir: string, walDir = join(etcdDir, 'member', 'wal')): boolean {
  try {
    return readdirSync(walDir).some(name => name.endsWith('.wal'))
  } catch (cause) {
    const link = hasErrorCode(cause, 'ENOENT') ? [etcdDir, dirname(walDir), walDir].find(isDanglingLink) : undefined
    if (link !== undefined) throw new EtcdDataError('DataUnavailable', link, 'its target is missing. Mount that disk')
    if (hasErrorCode(cause, 'ENOENT') || (hasErrorCode(cause, 'ENOTDIR') && !existsSync(walDir))) return false
    throw new EtcdDataError('DataUnavailable', walDir, errorMessage(cause), { cause })
  }
}

function isDanglingLink (path: string): boolean {
  return !existsSync(path) && lstatSync(path, { throwIfNoEntry: false }) !== undefined
}

/**
 * Returns how many bytes of a snapshot etcd has received, or undefined if none is arriving. Never rejects.
 *
 * etcd's metrics count a snapshot only once it is complete, but etcd streams it into `member/snap/tmp<random>`.
 */
export async function readIncomingSnapshotBytes (etcdDir: string): Promise<number | undefined> {
  const snapDir = join(etcdDir, 'member', 'snap')
  const names = (await readdir(snapDir).catch(() => [])).filter(name => /^tmp\d+$/.test(name))
  // etcd may rename or delete the file at any time.
  const files = await Promise.all(names.map(async name => stat(join(snapDir, name)).catch(() => undefined)))
  return files.find(file => file !== undefined && Date.now() - file.mtimeMs < SNAPSHOT_IDLE_MS)?.size
}

/**
 * Renames the `member` directory. Nothing is deleted, and the data stays in `etcdDir`, which may be a mount point.
 * @returns the new path, or undefined if there was no data
 */
export async function moveDataAside (etcdDir: string): Promise<string | undefined> {
  const memberDir = join(etcdDir, 'member')
  if (!existsSync(memberDir)) return undefined
  const newPath = memberDir + asideSuffix()
  await durable.rename(memberDir, newPath)
  return newPath
}

/** Returns the suffix for a file or directory that is renamed instead of being deleted. */
export function asideSuffix (): string {
  return `.aside-${new Date().toISOString().replaceAll(':', '')}`
}
