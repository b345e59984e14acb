/** The directory of a member on this host: the user's choice, or one named after the host that no other joiner uses. */
import { once } from 'node:events'
import { mkdir, readdir, stat } from 'node:fs/promises'
import { createServer } from 'node:net'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { hasWal } from '../etcd/storage/data-dir.ts'
import { UsageError } from '../lib/errors.ts'
import { readMemberFile } from './state-file.ts'

export interface MemberDirOptions {
  readonly name?: string | undefined
  readonly peerUrl?: string | undefined
  /** This member's directory; etcd's data is in its subdirectory `etcd`. */
  readonly dataDir?: string | undefined
  /** Holds the members without a `dataDir`, each in a folder of its name. */
  readonly membersDir?: string | undefined
}

/** etcd's data directory: the subdirectory `etcd`, or `dataDir` itself where another program ran etcd right in it. */
export function findEtcdDataDir (dataDir: string): string {
  const below = join(dataDir, 'etcd')
  return !hasWal(below) && hasWal(dataDir) ? dataDir : below
}

/**
 * Claims the member's directory for this process. Without a name or `dataDir` it is the first of `host`, `host-2`,
 * `host-3` and so on that no running joiner has.
 * @throws Error when another joiner has the directory that the user wants
 */
export async function lockMemberDir (
  { name, dataDir, membersDir }: MemberDirOptions
): Promise<{ readonly dataDir: string, readonly node: string, readonly release: () => void }> {
  const parent = dataDir ?? membersDir
  if (parent === undefined) throw new UsageError('dataDir or membersDir is required')
  for (let number = 1; ; number++) {
    const node = (name ?? hostname()) + (number === 1 ? '' : `-${number}`)
    const chosen = dataDir ?? join(parent, node)
    await mkdir(chosen, { recursive: true, mode: 0o700 })
    const release = await claim(chosen)
    if (release !== undefined) return { dataDir: chosen, node, release }
    if (name !== undefined || dataDir !== undefined) {
      throw new Error(`another joiner uses ${chosen}: stop it, or use another --name or --data-dir`)
    }
  }
}

/** The names of the members in `membersDir` that have not left their cluster. */
export async function listLocalMembers (membersDir: string): Promise<string[]> {
  const names = await readdir(membersDir).catch(() => [])
  const members = await Promise.all(names.map(async name => {
    const member = await readMemberFile(join(membersDir, name)).catch(() => undefined)
    return member === undefined || member.phase === 'left' ? [] : [name]
  }))
  return members.flat()
}

/**
 * Locks a directory with an abstract Unix socket (unix(7)): the kernel releases it however the process ends, and it
 * needs no disk space. It is named after the inode, so that every path to the directory means the same lock.
 * @returns a function that releases the lock; undefined when another process has it
 */
async function claim (directory: string): Promise<(() => void) | undefined> {
  const { dev, ino } = await stat(directory, { bigint: true })
  const server = createServer().unref()
  try {
    server.listen(`\0lockkeeper/join/${dev}/${ino}`)
    await once(server, 'listening')
    return () => { server.close() }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') return undefined
    throw error
  }
}

/** Whether a joiner runs with this directory right now. */
export async function isMemberDirLocked (directory: string): Promise<boolean> {
  const release = await claim(directory)
  release?.()
  return release === undefined
}
