/** Reversible changes to files. The `ensure` functions return no steps if the host is already in the desired state. */
import { randomBytes } from 'node:crypto'
import { access, constants, lstat, readdir, readFile, stat, statfs } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { applyStep } from '../../../cluster/plan/transaction.ts'
import type { Step, Transaction } from '../../../cluster/plan/transaction.ts'
import { isLockFile } from '../../../lib/directory-lock.ts'
import * as durable from '../../../lib/durable.ts'
import { hasErrorCode, ignoreNotFound, UsageError } from '../../../lib/errors.ts'
import { formatSize } from '../../../lib/size.ts'
import { findExistingAncestor } from '../../../member/storage/disk.ts'
import { findUser, requireUser } from './user.ts'

const ROLLBACK_COPY_NAME = /\.lockkeeper-old-[0-9a-f]{16}$/

/** Returns a new path for the previous version of a file, which is kept until the command has succeeded. */
export function createRollbackPath (path: string): string {
  return `${path}.lockkeeper-old-${randomBytes(8).toString('hex')}`
}

/** Reports whether {@link createRollbackPath} has generated a name. Its suffix is too long to be an operator's date. */
export function isRollbackCopy (name: string): boolean {
  return ROLLBACK_COPY_NAME.test(name)
}

/**
 * Plans to give a file the desired content, mode and owner. The file is replaced atomically, so processes that are
 * executing it are unaffected. A symlink is replaced rather than followed.
 * @throws UsageError if the file has to be written, but its directory is read-only or too full
 */
export async function ensureFile (
  path: string, content: string | Buffer, mode: number, owner = 'root'
): Promise<Step[]> {
  const stats = await lstat(path).catch(ignoreNotFound)
  const hasAttributes = stats?.isFile() === true && (stats.mode & 0o777) === mode &&
    stats.uid === (await findUser(owner))?.uid
  if (hasAttributes && (await readFile(path)).equals(Buffer.from(content))) return []
  await requireWritable(path)
  await requireSpaceForFile(path, Buffer.byteLength(content))
  return [applyStep(`write ${path}`, async transaction => {
    const user = await requireUser(owner)
    await createDirectories(dirname(path), transaction)
    await keepForRollback(path, transaction)
    await durable.installFile(path, content, mode, user)
  })]
}

/** Plans to remove a file or a symlink. */
export async function ensureAbsent (path: string): Promise<Step[]> {
  if (!await entryExists(path)) return []
  await requireWritable(path)
  return [applyStep(`remove ${path}`, async transaction => {
    await keepForRollback(path, transaction)
    await durable.remove(path)
  })]
}

/** Reports whether not even root can create files in a directory, or create the directory if it is missing. */
export async function isReadOnly (directory: string): Promise<boolean> {
  try {
    await access(findExistingAncestor(directory), constants.W_OK)
    return false
  } catch (error) {
    // An immutable directory causes EPERM.
    return hasErrorCode(error, 'EROFS', 'EPERM')
  }
}

/**
 * Checks that an entry can be created or removed, so that a dry run fails where the step would.
 * @throws UsageError otherwise
 */
export async function requireWritable (path: string): Promise<void> {
  const directory = findExistingAncestor(dirname(path))
  if (!await isReadOnly(directory)) return
  throw new UsageError(`cannot change ${path}: ${directory} is read-only`,
    { code: 'NotWritable', hint: 'Make it writable' })
}

async function requireSpaceForFile (path: string, sizeBytes: number): Promise<void> {
  // Root may also use the reserved blocks.
  const { bfree, bsize } = await statfs(findExistingAncestor(dirname(path)))
  if (bfree * bsize >= sizeBytes) return
  throw new UsageError(`cannot write ${path}: it needs ${formatSize(sizeBytes)}, but its disk has only ` +
    `${formatSize(bfree * bsize)} free`, { code: 'InsufficientDiskSpace', hint: 'Free up disk space' })
}

/** Creates a symlink and its missing parent directories. */
export async function createSymlink (target: string, path: string, transaction: Transaction): Promise<void> {
  await createDirectories(dirname(path), transaction)
  await durable.symlink(target, path)
  transaction.onRollback(`remove ${path}`, async () => durable.remove(path))
}

/** Creates a directory and its missing parents. */
export async function createDirectories (path: string, transaction: Transaction): Promise<void> {
  if (await stat(path).catch(ignoreNotFound) !== undefined) return
  await createDirectories(dirname(path), transaction)
  await durable.mkdir(path, 0o755)
  transaction.onRollback(`remove ${path}`, async () => removeEmptyDirectory(path).catch(ignoreNotFound))
}

/** Removes a directory that contains at most the locks of a service that was killed. */
async function removeEmptyDirectory (path: string): Promise<void> {
  const names = await readdir(path)
  if (names.every(isLockFile)) for (const name of names) await durable.remove(join(path, name))
  await durable.rmdir(path)
}

/** Reports whether a directory entry exists, even if it is a dangling symlink. */
export async function entryExists (path: string): Promise<boolean> {
  return await lstat(path).catch(ignoreNotFound) !== undefined
}

/** Keeps the current file as a hard link, which preserves its attributes and can be restored on a full disk. */
async function keepForRollback (path: string, transaction: Transaction): Promise<void> {
  if (!await entryExists(path)) {
    transaction.onRollback(`remove ${path}`, async () => durable.remove(path))
    return
  }
  const backupPath = createRollbackPath(path)
  const discard = async (): Promise<void> => durable.remove(backupPath)
  await durable.link(path, backupPath)
  transaction.onCommit(discard)
  // If the file was never replaced, both names refer to one inode, and rename(2) leaves both in place.
  transaction.onRollback(`restore ${path}`, async () => durable.rename(backupPath, path).then(discard))
}
