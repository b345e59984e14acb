/**
 * Changes to files that survive a power failure.
 *
 * fsync(2) on a file does not persist its name, which belongs to its directory. So each function here also flushes that
 * directory, and resolves only then. Changes that are awaited in turn therefore reach the disk in that order, even on
 * different file systems. eslint.config.js keeps other modules from changing files directly.
 *
 * All functions reject with the error of the system call that failed. If that was a flush, the change may be visible.
 */
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { constants, existsSync, realpathSync, statSync } from 'node:fs'
// eslint-disable-next-line no-restricted-imports -- this is the module that the others must use
import * as fs from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { hasErrorCode, ignoreNotFound, LockkeeperError } from './errors.ts'

/** Captures the name of the file that a temporary file will replace. */
const TEMP_NAME = /^(.+)\.lockkeeper-new-[0-9a-f]{8}$/

export interface Owner {
  readonly uid: number
  readonly gid: number
}

/** The end of the last write to each path, so that concurrent writes take effect in the order of the calls. */
const lastWrites = new Map<string, Promise<unknown>>()

class TempFileRemovedError extends LockkeeperError {}

/**
 * Creates or replaces a file atomically. An existing file keeps its owner, and a symlink is followed.
 * @param mode is not narrowed by the umask
 */
export async function writeFile (path: string, content: string | Buffer, mode: number): Promise<void> {
  await inTurn(path, async () => {
    const target = await fs.realpath(path).catch(() => path)
    const previous = await fs.stat(target).catch(ignoreNotFound)
    await replaceUntilDone(target, async file => {
      await file.writeFile(content)
      if (previous !== undefined) await file.chown(previous.uid, previous.gid).catch(ignoreNotPermitted)
      await file.chmod(mode).catch(ignoreNotPermitted)
    })
  })
}

/** Like {@link writeFile}, but sets the owner, and replaces a symlink instead of following it. */
export async function installFile (path: string, content: string | Buffer, mode: number, owner: Owner): Promise<void> {
  await replaceUntilDone(path, async file => {
    await file.writeFile(content)
    await file.chown(owner.uid, owner.gid)
    await file.chmod(mode)
  })
}

/**
 * Creates or replaces a file with mode 0600 atomically, for content that does not fit in memory.
 * @param write receives a temporary file that is open for reading and writing
 * @throws LockkeeperError if another process has written the same path in the meantime
 */
export async function streamFile<T> (path: string, write: (file: FileHandle) => Promise<T>): Promise<T> {
  // Leftovers are removed at the end, because a stream cannot start over. Of writers that overlap, one must finish.
  const result = await replace(path, write).catch(async (error: unknown) => {
    // They may be what has filled the disk.
    if (!(error instanceof TempFileRemovedError)) await removeLeftoversOf(path)
    throw error
  })
  await removeLeftoversOf(path)
  return result
}

/**
 * Creates a file with mode 0600, unless its name is taken. After a power failure during the call, it may be empty.
 * @throws Error with the code `EEXIST`
 */
export async function createFile (path: string, content: string): Promise<void> {
  await fs.writeFile(path, content, { flag: 'wx', mode: 0o600 })
  await flush(path)
}

/** Creates a directory and its missing parents. Flushes nothing if it exists. */
export async function mkdir (path: string, mode: number): Promise<void> {
  const firstCreated = await fs.mkdir(path, { recursive: true, mode })
  if (firstCreated === undefined) return
  const existingAncestor = dirname(resolve(firstCreated))
  for (let created = resolve(path); created !== existingAncestor && created !== '/'; created = dirname(created)) {
    await flushParent(created)
  }
}

/** Renames a file or a directory. Its contents must be on disk already; see {@link flushTree}. */
export async function rename (oldPath: string, newPath: string): Promise<void> {
  await fs.rename(oldPath, newPath)
  await flushParent(newPath)
  if (dirname(oldPath) !== dirname(newPath)) await flushParent(oldPath)
}

/** Creates a hard link. */
export async function link (existingPath: string, path: string): Promise<void> {
  await fs.link(existingPath, path)
  await flushParent(path)
}

/** Creates a symbolic link. */
export async function symlink (target: string, path: string): Promise<void> {
  await fs.symlink(target, path)
  await flushParent(path)
}

/** Removes a file or a symlink. Flushes nothing if it is missing. Works on a full disk. */
export async function remove (path: string): Promise<void> {
  if (await fs.lstat(path).catch(ignoreNotFound) === undefined) return
  await fs.rm(path, { force: true })
  await flushParent(path)
}

/** Like {@link remove}, but also removes a directory with its contents. A power failure may leave any part of them. */
export async function removeTree (path: string): Promise<void> {
  if (await fs.lstat(path).catch(ignoreNotFound) === undefined) return
  await fs.rm(path, { recursive: true, force: true })
  await flushParent(path)
}

/** Removes an empty directory. */
export async function rmdir (path: string): Promise<void> {
  await fs.rmdir(path)
  await flushParent(path)
}

/** Changes the mode of a file or a directory. */
export async function chmod (path: string, mode: number): Promise<void> {
  await fs.chmod(path, mode)
  await flushPath(path)
}

/** Changes the owner of a file or a directory. */
export async function chown (path: string, { uid, gid }: Owner): Promise<void> {
  await fs.chown(path, uid, gid)
  await flushPath(path)
}

/** Flushes a file or a directory that another process has written, and its name. Does nothing if it is missing. */
export async function flush (path: string): Promise<void> {
  await flushPath(path)
  await flushParent(path)
}

/** Like {@link flush}, but includes everything in a directory. Does not follow the symlinks in it. */
export async function flushTree (directory: string): Promise<void> {
  for (const entry of await fs.readdir(directory, { withFileTypes: true, recursive: true })) {
    if (entry.isFile() || entry.isDirectory()) await flushPath(join(entry.parentPath, entry.name))
  }
  await flush(directory)
}

/**
 * Flushes everything on the file systems of those paths that exist, in order. Node has no syncfs(2), so this needs the
 * program `sync`.
 */
export async function flushFileSystems (paths: readonly string[], signal: AbortSignal): Promise<void> {
  // Another user may replace a path with a link to a device. With this suffix, `sync` can only open a directory.
  const directories = paths.filter(existsSync).map(path => `${findDirectory(path)}/.`)
  // Never run `sync` without operands: it would wait for every file system, even a dead network mount.
  if (directories.length === 0) return
  await promisify(execFile)('sync', ['-f', ...directories], { signal }).finally(() => { signal.throwIfAborted() })
}

function findDirectory (path: string): string {
  const target = realpathSync(path)
  return statSync(target).isDirectory() ? target : dirname(target)
}

/** Flushes an open file or directory, with its owner and mode. */
export async function flushHandle (file: FileHandle): Promise<void> {
  await file.sync().catch((error: unknown) => {
    // The file system cannot flush this kind of entry. EROFS is a failure: ext4 returns it once it has aborted.
    if (!hasErrorCode(error, 'EINVAL')) throw error
  })
}

/** Reports whether a directory entry is the temporary file of a write. */
export function isTempFile (name: string): boolean {
  return TEMP_NAME.test(name)
}

/**
 * Removes the temporary files that interrupted writes have left in a directory. Best effort, because the disk may
 * be read-only. A {@link writeFile} that is still running starts over.
 * @param isSelected receives the name of the file that was being written
 */
export async function removeLeftovers (
  directory: string, isSelected: (name: string) => boolean = () => true
): Promise<void> {
  for (const name of await fs.readdir(directory).catch(() => [])) {
    const targetName = TEMP_NAME.exec(name)?.[1]
    if (targetName !== undefined && isSelected(targetName)) await remove(join(directory, name)).catch(() => undefined)
  }
}

async function removeLeftoversOf (path: string): Promise<void> {
  await removeLeftovers(dirname(path), name => name === basename(path))
}

/** Runs `write` once the earlier writes with the same key have ended. */
export async function inTurn<T> (key: string, write: () => Promise<T>): Promise<T> {
  const result = (lastWrites.get(key) ?? Promise.resolve()).then(write)
  const end = result.then(() => undefined, () => undefined)
  lastWrites.set(key, end)
  await end
  if (lastWrites.get(key) === end) lastWrites.delete(key)
  return result
}

/** Another writer may take our temporary file for a leftover. Each removes those only once, so all writers finish. */
async function replaceUntilDone (path: string, write: (file: FileHandle) => Promise<void>): Promise<void> {
  await removeLeftoversOf(path)
  for (;;) {
    try {
      await replace(path, write)
      return
    } catch (error) {
      if (!(error instanceof TempFileRemovedError)) throw error
    }
  }
}

async function replace<T> (path: string, write: (file: FileHandle) => Promise<T>): Promise<T> {
  const tempPath = `${path}.lockkeeper-new-${randomBytes(4).toString('hex')}`
  // eslint-disable-next-line no-restricted-syntax -- it is flushed below
  const file = await fs.open(tempPath, 'wx+', 0o600)
  try {
    const result = await write(file)
    await flushHandle(file)
    await rename(tempPath, path).catch((cause: unknown) => {
      if (!hasErrorCode(cause, 'ENOENT')) throw cause
      throw new TempFileRemovedError(`another process has removed ${tempPath}`,
        { cause, hint: 'Run only one at a time' })
    })
    return result
  } catch (error) {
    await remove(tempPath).catch(() => undefined)
    throw error
  } finally {
    await file.close()
  }
}

async function flushParent (path: string): Promise<void> {
  await flushPath(dirname(path))
}

async function flushPath (path: string): Promise<void> {
  const file = await fs.open(path, constants.O_RDONLY | constants.O_NONBLOCK | constants.O_NOCTTY)
    .catch((error: unknown) => {
      // A user may be allowed to write to a directory, but not to open it. Nothing lets that user flush it.
      if (hasErrorCode(error, 'ENOENT', 'EACCES')) return undefined
      throw error
    })
  if (file === undefined) return
  try {
    await flushHandle(file)
  } finally {
    await file.close()
  }
}

/** Only root can give a file away, and some file systems have neither owners nor modes. */
function ignoreNotPermitted (error: unknown): void {
  if (!hasErrorCode(error, 'EPERM', 'EINVAL', 'ENOSYS', 'ENOTSUP')) throw error
}
