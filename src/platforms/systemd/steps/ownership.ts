import { constants } from 'node:fs'
import type { Stats } from 'node:fs'
import { open, readdir, stat } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import type { Transaction } from '../../../cluster/plan/transaction.ts'
import * as durable from '../../../lib/durable.ts'
import { ignoreCodes } from '../../../lib/errors.ts'
import type { UserIdentity } from '../../../lib/privileges.ts'

type Visitor = (file: FileHandle, stats: Stats) => Promise<void>

/** Makes a directory private to `user`. On rollback, files created in the meantime get the directory's old owner. */
export async function transferOwnership (
  directory: string, user: UserIdentity, { onRollback }: Pick<Transaction, 'onRollback'>
): Promise<void> {
  const root = await stat(directory)
  const originals = new Map<number, Stats>()
  onRollback(`restore the ownership of ${directory}`, async () => changeTree(directory, async (file, { ino, uid }) => {
    const original = originals.get(ino) ?? root
    if (uid === user.uid) await file.chown(original.uid, original.gid)
    if (ino === root.ino) await file.chmod(root.mode)
  }))
  await changeTree(directory, async (file, stats) => {
    // The previous owner could have planted a hard link to another user's file.
    if (stats.isFile() && stats.nlink > 1 && stats.uid !== root.uid) return
    if (!originals.has(stats.ino)) originals.set(stats.ino, stats)
    await file.chown(user.uid, user.gid)
    if (stats.ino === root.ino) await file.chmod(0o700)
  })
}

/** Flushes only at the end, so that a power failure is unlikely to leave a tree with two owners. */
async function changeTree (directory: string, change: Visitor): Promise<void> {
  await walk(directory, change)
  await walk(directory, durable.flushHandle)
}

/**
 * Visits a tree bottom-up, so that an interrupted transfer never looks complete.
 * Entries are opened relative to their parent's descriptor and symlinks are skipped, so the tree's owner cannot
 * redirect the walk by renaming a directory.
 */
async function walk (path: string, visit: Visitor): Promise<void> {
  const file = await open(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK)
    .catch(ignoreCodes('ELOOP', 'ENOENT', 'ENXIO')) // A symlink, a deleted file or a socket.
  if (file === undefined) return
  try {
    const stats = await file.stat()
    const pinnedPath = `/proc/self/fd/${file.fd}`
    if (stats.isDirectory()) for (const name of await readdir(pinnedPath)) await walk(`${pinnedPath}/${name}`, visit)
    await visit(file, stats)
  } finally {
    await file.close()
  }
}
