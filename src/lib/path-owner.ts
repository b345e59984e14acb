import { lstatSync, readlinkSync } from 'node:fs'
import type { Stats } from 'node:fs'
import { isAbsolute, join, resolve } from 'node:path'

const STICKY = 0o1000
const GROUP_WRITE = 0o020
const OTHER_WRITE = 0o002
/** The kernel's limit; see path_resolution(7). */
const MAX_SYMLINKS = 40

export type PathOwner =
  /** Only root controls the path, so no other user can invalidate this result. */
  | { readonly kind: 'root' }
  /** `path` is the first component that this user owns. */
  | { readonly kind: 'user', readonly uid: number, readonly path: string }
  /** `path` does not exist and its parent is a sticky directory such as /tmp, so any user could create it first. */
  | { readonly kind: 'unclaimed', readonly path: string }
  /** No single user controls the path. `message` gives the cause and the fix. */
  | { readonly kind: 'unsafe', readonly message: string }

type Entry = Pick<Stats, 'uid' | 'gid' | 'mode' | 'isSymbolicLink'>

export interface FileSystem {
  /** Returns undefined for a missing entry. */
  readonly lstat: (path: string) => Entry | undefined
  readonly readlink: (path: string) => string
}

const HOST_FILE_SYSTEM: FileSystem = {
  lstat: path => lstatSync(path, { throwIfNoEntry: false }),
  readlink: readlinkSync
}

/**
 * Finds the user who controls a file, which need not exist.
 *
 * The owner of a directory can replace anything below it, so every component counts, including those that symbolic
 * links pass through. The path is walked top-down, so any user who could change it during the walk has already been
 * identified as the owner.
 */
export function findPathOwner (file: string, fs: FileSystem = HOST_FILE_SYSTEM): PathOwner {
  // In a user namespace, the real root appears as the overflow user.
  const rootUids = [0, fs.lstat('/')?.uid]
  const pending = splitPath(resolve(file))
  let owner: Extract<PathOwner, { kind: 'root' | 'user' }> = { kind: 'root' }
  let directory = '/'
  let links = 0
  for (let name = pending.shift(); name !== undefined; name = pending.shift()) {
    const parent = fs.lstat(directory)
    const isShared = owner.kind === 'root' && parent !== undefined && isWritableByOthers(parent)
    // The sticky bit protects a subdirectory, but not files that are later created next to `file`.
    if (isShared && ((parent.mode & STICKY) === 0 || pending.length === 0)) {
      return unsafe(`other users can write to ${directory}. Use a private directory, or revoke their write access`)
    }
    const path = join(directory, name)
    const entry = fs.lstat(path)
    if (entry === undefined) return isShared ? { kind: 'unclaimed', path } : owner
    if (!rootUids.includes(entry.uid)) {
      if (owner.kind === 'root') owner = { kind: 'user', uid: entry.uid, path }
      if (owner.uid !== entry.uid) {
        return unsafe(`${owner.path} belongs to uid ${owner.uid}, but ${path} belongs to uid ${entry.uid}. ` +
          'Use a directory that only one user controls')
      }
    }
    if (entry.isSymbolicLink()) {
      if (++links > MAX_SYMLINKS) return unsafe(`${path} is part of a symbolic link loop. Remove the link`)
      const target = fs.readlink(path)
      pending.unshift(...splitPath(target))
      if (isAbsolute(target)) directory = '/'
    } else {
      directory = path
    }
  }
  return owner
}

function isWritableByOthers ({ mode, gid }: Entry): boolean {
  return (mode & OTHER_WRITE) !== 0 || ((mode & GROUP_WRITE) !== 0 && gid !== 0)
}

function splitPath (path: string): string[] {
  return path.split('/').filter(name => name !== '')
}

function unsafe (message: string): PathOwner {
  return { kind: 'unsafe', message }
}
