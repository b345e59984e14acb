/**
 * Locks that a directory's permissions protect, and that a crash releases. Node has no flock(2).
 *
 * A lock is held by listening on a Unix socket file in the directory. Each contender creates a socket with a unique
 * name, and then connects to the others. Of two contenders, the later one always sees the earlier one. A socket that
 * refuses connections never accepts one again, so deleting it cannot race with a new holder.
 *
 * The locks exclude processes on one kernel, including those in other containers, but not other hosts on NFS.
 */
import { randomBytes, randomInt } from 'node:crypto'
import { once } from 'node:events'
/* eslint-disable no-restricted-imports -- a lock means nothing after a power failure */
import {
  chmodSync, closeSync, constants, fstatSync, openSync, readdirSync, renameSync, statSync, unlinkSync
} from 'node:fs'
/* eslint-enable no-restricted-imports */
import { connect, createServer } from 'node:net'
import { systemClock } from './clock.ts'
import { errorMessage, hasErrorCode, LockkeeperError } from './errors.ts'
import { droppedUser } from './privileges.ts'

type Unlock = () => void

const FILE_PREFIX = '.lock-'
/** Marks a socket that may not be listening yet. */
const TEMP_SUFFIX = '.new'
const DEFAULT_NAME = 'owner'
const MAX_JITTER_MS = 50
const RETRY_INTERVAL_MS = 1_000
const STICKY = 0o1000
/** Opens a socket file without connecting to it. Node does not export this flag; see open(2). */
const O_PATH = 0o10000000

/** Reports whether a directory entry belongs to a lock. Such entries are not data, and may outlive their process. */
export function isLockFile (name: string): boolean {
  return name.startsWith(FILE_PREFIX)
}

/**
 * Like {@link tryLock}, but a full or read-only disk does not stop the caller: if the lock is free, the caller
 * proceeds, and takes it as soon as that becomes possible.
 * @throws LockkeeperError with the code `LockNotCreated` if the lock's file cannot be created for any other cause
 */
export async function tryLockDirectory (directory: string, name = DEFAULT_NAME): Promise<Unlock | undefined> {
  try {
    return await tryLock(directory, name)
  } catch (error) {
    const isDiskUnwritable = error instanceof LockkeeperError && hasErrorCode(error.cause, 'ENOSPC', 'EDQUOT', 'EROFS')
    if (!isDiskUnwritable) throw error
    const released = new AbortController()
    void lockEventually(directory, name, released.signal)
    return () => { released.abort() }
  }
}

async function lockEventually (directory: string, name: string, released: AbortSignal): Promise<void> {
  let release: Unlock | undefined
  while (release === undefined) {
    // Unlike the clock's timer, this one does not keep the process alive.
    await new Promise(resolve => setTimeout(resolve, RETRY_INTERVAL_MS).unref())
    if (released.aborted) return
    release = await tryLock(directory, name).catch(() => undefined)
  }
  if (!released.aborted) await once(released, 'abort')
  release()
}

/**
 * Takes one of a directory's locks. Of concurrent callers, exactly one succeeds.
 * @returns a function that releases the lock, or undefined if the lock is already held
 * @throws LockkeeperError with the code `LockNotCreated` if the lock is free, but its file cannot be created
 */
export async function tryLock (directory: string, name: string): Promise<Unlock | undefined> {
  // Contenders that see each other all withdraw and look again, so the last one to look finds the lock free.
  while (!await isLocked(directory, name)) {
    const release = await contend(directory, name)
    if (release !== undefined) return release
    await systemClock.sleep(randomInt(MAX_JITTER_MS))
  }
  return undefined
}

/** Reports whether any process holds a lock or is about to. Changes nothing, so it never disturbs a contender. */
export async function isLocked (directory: string, name = DEFAULT_NAME): Promise<boolean> {
  try {
    return await hasListener(directory, listLockFiles(directory, name))
  } catch (error) {
    if (hasErrorCode(error, 'ENOENT')) return false
    throw error
  }
}

/** Makes one attempt to take a lock. Returns undefined if it met another contender. */
async function contend (directory: string, name: string): Promise<Unlock | undefined> {
  // The descriptor follows the directory if it is renamed, and keeps socket paths within their limit of 108 bytes.
  const fd = openSync(directory, constants.O_RDONLY | constants.O_DIRECTORY)
  const pinned = toPath(fd)
  const ownFile = `${FILE_PREFIX}${name}.${randomBytes(8).toString('hex')}`
  const tempPath = `${pinned}/${ownFile}${TEMP_SUFFIX}`
  const server = createServer(socket => socket.destroy()).unref()
  let isReleased = false
  function release (): void {
    if (isReleased) return
    isReleased = true
    tryUnlink(`${pinned}/${ownFile}`)
    server.close()
    closeSync(fd)
  }

  let isWinner = false
  try {
    await once(server.listen({ path: tempPath, exclusive: true }), 'listening')
    server.on('error', () => undefined) // A failure to accept a probe does not affect the lock.
    allowAllUsers(tempPath)
    renameSync(tempPath, `${pinned}/${ownFile}`)
  } catch (cause) {
    const wasSweptByWinner = server.listening && hasErrorCode(cause, 'ENOENT')
    release()
    if (wasSweptByWinner) return undefined
    // The command line then names the user that it has switched to.
    const isDeniedAfterDrop = droppedUser() !== undefined && hasErrorCode(cause, 'EACCES')
    const evidence = errorMessage(cause).replaceAll(`${pinned}/`, '')
    throw new LockkeeperError(`cannot create a lock in ${directory}: ${evidence}`, {
      code: 'LockNotCreated',
      cause,
      hint: isDeniedAfterDrop ? undefined : 'Check that it is writable, has free space, and is on a local file system'
    })
  }
  try {
    const otherFiles = listLockFiles(pinned, name).filter(file => file !== ownFile)
    isWinner = !await hasListener(pinned, otherFiles)
    if (!isWinner) return undefined
    for (const file of otherFiles) tryUnlink(`${pinned}/${file}`)
    return release
  } finally {
    if (!isWinner) release()
  }
}

function listLockFiles (directory: string, name: string): string[] {
  return readdirSync(directory).filter(file => file.startsWith(`${FILE_PREFIX}${name}.`))
}

async function hasListener (directory: string, files: readonly string[]): Promise<boolean> {
  const { mode, uid: ownerUid } = statSync(directory)
  // In a directory such as /tmp, the right to create a file says nothing about the right to use the others.
  const mayOwnLock = (uid: number): boolean =>
    (mode & STICKY) === 0 || [0, ownerUid, process.geteuid?.()].includes(uid)
  for (const file of files.filter(file => !file.endsWith(TEMP_SUFFIX))) {
    if (await isListening(`${directory}/${file}`, mayOwnLock)) return true
  }
  return false
}

async function isListening (path: string, mayOwnLock: (uid: number) => boolean): Promise<boolean> {
  let fd: number | undefined
  try {
    fd = openEntry(path)
    const stats = fstatSync(fd)
    if (!stats.isSocket() || !mayOwnLock(stats.uid)) return false
    const socket = connect(toPath(fd))
    await once(socket, 'connect').finally(() => socket.destroy())
    return true
  } catch (error) {
    // The holder's backlog is full, as when it is stopped, or the holder has already closed this connection.
    if (hasErrorCode(error, 'EAGAIN', 'ECONNRESET')) return true
    // A holder's socket admits all users, so one that denies access is a copy.
    if (hasErrorCode(error, 'ECONNREFUSED', 'ENOENT', 'EACCES')) return false
    throw error
  } finally {
    if (fd !== undefined) closeSync(fd)
  }
}

/** Lets every user who can enter the directory probe a socket. Otherwise, root's lock would be opaque to the owner. */
function allowAllUsers (path: string): void {
  const fd = openEntry(path)
  try {
    const stats = fstatSync(fd)
    if (!stats.isSocket() || stats.nlink > 1) throw new Error('another process has replaced the socket')
    chmodSync(toPath(fd), 0o666)
  } finally {
    closeSync(fd)
  }
}

/** Opens an entry without following it, because the directory's owner can replace it with a symbolic link. */
function openEntry (path: string): number {
  return openSync(path, O_PATH | constants.O_NOFOLLOW)
}

function toPath (fd: number): string {
  return `/proc/self/fd/${fd}`
}

function tryUnlink (path: string): void {
  try {
    unlinkSync(path)
  } catch {
    // The disk is read-only, or privileges were dropped. A socket without a listener holds no lock.
  }
}
