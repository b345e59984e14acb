import { once } from 'node:events'
import { stat } from 'node:fs/promises'
import { createServer } from 'node:net'
import { hasErrorCode } from './errors.ts'

/**
 * Locks a directory. The lock is named after the inode, so all paths to the directory share it.
 * @returns a function that releases the lock, or undefined if the lock is already held
 */
export async function tryLockDirectory (directory: string): Promise<(() => void) | undefined> {
  const { dev, ino } = await stat(directory, { bigint: true })
  return tryLock(`lock/${dev}/${ino}`)
}

/**
 * Locks a name by binding an abstract Unix socket (see unix(7)), which needs no disk space and is released even if the
 * process crashes.
 * @returns a function that releases the lock, or undefined if the lock is already held
 */
export async function tryLock (name: string): Promise<(() => void) | undefined> {
  const server = createServer().unref()
  try {
    server.listen(`\0lockkeeper/${name}`)
    await once(server, 'listening')
    return () => { server.close() }
  } catch (error) {
    if (hasErrorCode(error, 'EADDRINUSE')) return undefined
    throw error
  }
}

/** Reports whether any process holds the lock of {@link tryLock} on a name. */
export async function isLocked (name: string): Promise<boolean> {
  const release = await tryLock(name)
  release?.()
  return release === undefined
}
