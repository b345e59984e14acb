/** Finds the files in a server's data directory that Lockkeeper did not write, such as those of another etcd chart. */
import { readdir, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { isLockFile } from '../../lib/directory-lock.ts'
import { hasWal } from '../storage/data-dir.ts'
import { EtcdDataError, ignoreUnreadableData } from '../storage/data-file.ts'
import { databasePath } from '../storage/local-member.ts'
import { readLogEnd } from '../storage/wal.ts'
import { ignoreInaccessible, serverMemberDir } from './discovery.ts'

/** A file system creates these by itself. NetApp shows `.snapshot` in every volume. */
const FILE_SYSTEM_ENTRIES = ['lost+found', '.snapshot']
/** An etcd whose data directory is the whole volume has these in `member`, which is our member directory too. */
const ETCD_MEMBER_ENTRIES = ['snap', 'wal']
/** Bounds the search of a volume that holds something else entirely. */
const MAX_SEARCHED_DIRS = 200

/**
 * Lists the paths, relative to a volume, of everything on it but the member directory's own files.
 * @throws Error if the volume or its member directory cannot be read, because it may then hide anything
 */
export async function listForeignEntries (serverDir: string): Promise<string[]> {
  const memberDir = serverMemberDir(serverDir)
  const memberName = basename(memberDir.path)
  const names = await readdir(serverDir)
  const inMemberDir = names.includes(memberName) ? await readdir(memberDir.path) : []
  const isForeign = (name: string): boolean =>
    name !== memberName && !FILE_SYSTEM_ENTRIES.includes(name) && !isLockFile(name)
  return [
    ...names.filter(isForeign),
    ...inMemberDir.filter(name => ETCD_MEMBER_ENTRIES.includes(name)).map(name => join(memberName, name))
  ].sort()
}

/** Lists the readable etcd data directories on a volume, outside the member directory. Follows no symlink. */
export async function findForeignEtcdDirs (serverDir: string): Promise<string[]> {
  return (await searchVolume(serverDir)).etcdDirs
}

/** Like {@link findForeignEtcdDirs}, but also lists the directories that cannot be read, and so may be etcd's too. */
export async function searchVolume (serverDir: string): Promise<{ etcdDirs: string[], unreadableDirs: string[] }> {
  const etcdDirs: string[] = []
  const unreadableDirs: string[] = []
  const directories = [serverDir]
  // Iterating over an array also visits what is added to it.
  for (const directory of directories) {
    const kind = classify(directory)
    if (kind === 'etcd') etcdDirs.push(directory)
    if (kind === 'unreadable') unreadableDirs.push(directory)
    const entries = await readdir(directory, { withFileTypes: true }).catch(ignoreInaccessible) ?? []
    for (const entry of entries) {
      const isSearched = entry.isDirectory() && entry.name !== 'member' && !FILE_SYSTEM_ENTRIES.includes(entry.name)
      if (isSearched && directories.length < MAX_SEARCHED_DIRS) directories.push(join(directory, entry.name))
    }
  }
  return { etcdDirs, unreadableDirs }
}

function classify (directory: string): 'etcd' | 'other' | 'unreadable' {
  try {
    return hasWal(directory) ? 'etcd' : 'other'
  } catch (error) {
    if (error instanceof EtcdDataError) return 'unreadable'
    throw error
  }
}

/**
 * Describes how recent the data in a directory is, so that an operator can choose between the members of a cluster.
 * Returns undefined if its WAL is unreadable.
 */
export async function describeRecency (etcdDir: string): Promise<string | undefined> {
  const end = await readLogEnd(etcdDir).catch(ignoreUnreadableData)
  const database = await stat(databasePath(etcdDir)).catch(ignoreInaccessible)
  if (end === undefined || database === undefined) return undefined
  return `Raft index ${end.index} in term ${end.term}, last modified ${database.mtime.toISOString()}`
}
