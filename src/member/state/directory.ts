/** Selects and locks the member directory, which holds the state file, the certificates and etcd's data. */
import { mkdir } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { tryLockDirectory } from '../../lib/directory-lock.ts'
import { UsageError } from '../../lib/errors.ts'
import { JoinError } from '../errors.ts'
import type { JoinEventListener } from '../events.ts'
import { hasWal, moveDataAside } from '../storage/data-dir.ts'
import { EtcdDataError } from '../storage/data-file.ts'
import { readWalMetadata } from '../storage/wal.ts'
import type { MemberIds } from '../storage/wal.ts'
import { discardLastGood } from './env-file.ts'

/** The name of the lock that `install`, `uninstall` and `restore` hold while they run. */
export const INSTALLER_LOCK = 'installer'
/** Where {@link INSTALLER_LOCK} is under systemd: the services can read it, and only root can write to it. */
export const HOST_LOCK_DIR = '/run'

export interface MemberDirOptions {
  /** The member name. Defaults to the host name. */
  readonly name?: string | undefined
  /** The member directory. */
  readonly dataDir?: string | undefined
  /** If `dataDir` is not set, the member directory is `<membersDir>/<name>`. */
  readonly membersDir?: string | undefined
}

export interface MemberDirLock {
  readonly dataDir: string
  /** The requested or generated member name. */
  readonly node: string
  readonly release: () => void
}

/** Returns etcd's data directory: `<dataDir>/etcd`, or `dataDir` itself if another tool ran etcd directly in it. */
export function findEtcdDataDir (dataDir: string): string {
  const subdirectory = join(dataDir, 'etcd')
  return !hasWal(subdirectory) && hasWal(dataDir) ? dataDir : subdirectory
}

/** Returns the path of the etcd child process's PID file. */
export function etcdPidPath (dataDir: string): string {
  return join(dataDir, 'etcd.pid')
}

/** Returns the path of the file that describes why the etcd child process failed. It exists until the next start. */
export function etcdExitPath (dataDir: string): string {
  return join(dataDir, 'last-exit')
}

/** Reads the IDs of the member that owns a directory's etcd data. Returns undefined if it is missing or unreadable. */
export async function readDataIds (dataDir: string): Promise<MemberIds | undefined> {
  try {
    return await readWalMetadata(join(findEtcdDataDir(dataDir), 'member', 'wal'))
  } catch (error) {
    if (error instanceof EtcdDataError) return undefined
    throw error
  }
}

/** Renames etcd's data, if there is any, and emits `data-moved-aside`. Also discards the data's configuration. */
export async function moveEtcdDataAside (
  { dataDir, onEvent }: { readonly dataDir: string, readonly onEvent: JoinEventListener }
): Promise<void> {
  await discardLastGood(dataDir)
  const path = await moveDataAside(findEtcdDataDir(dataDir))
  if (path !== undefined) onEvent({ kind: 'data-moved-aside', path })
}

/**
 * Creates and locks a member directory. If neither `name` nor `dataDir` is set, uses the first unlocked directory among
 * `<hostname>`, `<hostname>-2`, `<hostname>-3` and so on.
 * @throws JoinError if another joiner has locked the requested directory
 */
export async function lockMemberDir ({ name, dataDir, membersDir }: MemberDirOptions): Promise<MemberDirLock> {
  const parent = dataDir ?? membersDir
  if (parent === undefined) throw new UsageError('dataDir or membersDir is required')
  for (let suffix = 1; ; suffix++) {
    const node = (name ?? hostname()) + (suffix === 1 ? '' : `-${suffix}`)
    const directory = dataDir ?? join(parent, node)
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const release = await tryLockDirectory(directory)
    if (release !== undefined) return { dataDir: directory, node, release }
    if (name !== undefined || dataDir !== undefined) {
      throw new JoinError('DataDirLocked',
        `cannot lock ${directory}: another joiner is using it. Stop that joiner, or change --name or --data-dir`)
    }
  }
}
