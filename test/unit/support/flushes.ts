/** Observes this process's calls to fsync. The suite `power-loss` checks their effect on real disks. */
import { cpSync, readdirSync, readlinkSync } from 'node:fs'
import { open } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { isLockFile } from '../../../src/lib/directory-lock.ts'
import { isTempFile } from '../../../src/lib/durable.ts'
import type { Teardown } from '../../support/etcd.ts'
import { scratchDirectory } from '../../support/scratch.ts'

/**
 * Runs `work`, and awaits `beforeFlush` before each flush of a directory or of anything in it.
 * @param beforeFlush receives the relative path, which is `.` for the directory itself. It may throw to fail the flush.
 */
export async function interceptFlushes (
  directory: string, work: () => Promise<unknown>, beforeFlush: (path: string) => unknown
): Promise<void> {
  const handle = await open(directory)
  const prototype = Object.getPrototypeOf(handle) as { sync: (this: FileHandle) => Promise<void> }
  await handle.close()
  const { sync } = prototype
  prototype.sync = async function () {
    const path = relative(directory, readlinkSync(`/proc/self/fd/${this.fd}`))
    if (!path.startsWith('..')) await beforeFlush(path || '.')
    await sync.call(this)
  }
  try {
    await work()
  } finally {
    prototype.sync = sync
  }
}

/** Runs `work`, and returns the relative paths that it has flushed, in order. */
export async function listFlushes (directory: string, work: () => Promise<unknown>): Promise<string[]> {
  const paths: string[] = []
  await interceptFlushes(directory, work, path => paths.push(path))
  return paths
}

/** Runs `work`, and returns a copy of the directory from each flush. A power failure could leave any one of them. */
export async function listCrashStates (
  t: Teardown, directory: string, work: () => Promise<unknown>
): Promise<string[]> {
  const copiesDir = scratchDirectory(t)
  const copies: string[] = []
  const filter = (path: string): boolean => !path.split('/').some(isLockFile)
  await interceptFlushes(directory, work, () => {
    const copy = join(copiesDir, String(copies.length))
    cpSync(directory, copy, { recursive: true, filter })
    copies.push(copy)
  })
  if (copies.length === 0) throw new Error(`nothing in ${directory} was flushed`)
  return copies
}

/** Lists the relative paths of everything in a directory, in order. */
export function listTree (directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' }).sort()
}

/** Lists the temporary files in a directory and its subdirectories. */
export function listTempFiles (directory: string): string[] {
  return listTree(directory).filter(isTempFile)
}
