/** The member directory, which holds the state file, the certificates and etcd's data. */
import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { tryLockDirectory } from '../../lib/directory-lock.ts'
import * as durable from '../../lib/durable.ts'
import { UsageError } from '../../lib/errors.ts'
import type { EtcdPort } from '../../pki/certificates.ts'
import { pairPaths } from '../../pki/discovery.ts'
import type { KeyPairPaths } from '../../pki/files.ts'
import { removePkiLeftovers } from '../../pki/trust/layout.ts'
import { JoinError } from '../errors.ts'
import type { JoinEventListener } from '../events.ts'
import { hasWal, moveDataAside } from '../storage/data-dir.ts'
import { EtcdDataError } from '../storage/data-file.ts'
import { readWalMetadata } from '../storage/wal.ts'
import type { MemberIds } from '../storage/wal.ts'

/** The name of the lock that `install`, `uninstall` and `restore` hold while they run. */
export const INSTALLER_LOCK = 'installer'
/** Where {@link INSTALLER_LOCK} is under systemd: the services can read it, and only root can write to it. */
export const HOST_LOCK_DIR = '/run'
export const LAST_GOOD_FILE = 'etcd.env'

/**
 * The directory of one member. It has its own type, because a node's directory and etcd's data directory are also
 * called `--data-dir`. It caches nothing, since a restore or an operator can replace its contents at any time.
 */
export class MemberDir {
  readonly path: string
  /** See member-file.ts. */
  readonly stateFile: string
  /** The last configuration with which etcd became ready. See env-file.ts. */
  readonly lastGoodFile: string
  /** Has the PID of the etcd child process. */
  readonly pidFile: string
  /** Describes why the etcd child process failed. It exists until the next start. */
  readonly exitFile: string

  constructor (path: string) {
    this.path = path
    this.stateFile = this.join('member.json')
    this.lastGoodFile = this.join(LAST_GOOD_FILE)
    this.pidFile = this.join('etcd.pid')
    this.exitFile = this.join('last-exit')
  }

  /** Returns the path of a file or directory inside this one. */
  join (...names: string[]): string {
    return join(this.path, ...names)
  }

  /** Returns etcd's data directory: `etcd` inside this one, or this one if another tool ran etcd directly in it. */
  findEtcdDir (): string {
    const subdirectory = this.join('etcd')
    return !hasWal(subdirectory) && hasWal(this.path) ? this.path : subdirectory
  }

  /** Reports whether another tool ran etcd directly in this directory, and Lockkeeper has not adopted that member. */
  hasForeignData (): boolean {
    return !existsSync(this.stateFile) && existsSync(this.join('member/wal'))
  }

  /** Returns the certificate and key that the joiner manages for etcd's peer port, or its client port. */
  leafFiles (port: EtcdPort = 'peer'): KeyPairPaths {
    return pairPaths(this.join('pki'), port === 'peer' ? 'etcd' : 'server')
  }

  /** Returns the member directory in which a restore is prepared. It is inside etcd's, which may be a mount point. */
  restoreStagingDir (): MemberDir {
    return new MemberDir(this.join('etcd', 'restore'))
  }
}

export interface MemberDirOptions {
  /** The member name. Defaults to the host name. */
  readonly name?: string | undefined
  /** The member directory. */
  readonly dataDir?: string | undefined
  /** If `dataDir` is not set, the member directory is `<membersDir>/<name>`. */
  readonly membersDir?: string | undefined
}

export interface MemberDirLock {
  readonly memberDir: MemberDir
  /** The requested or generated member name. */
  readonly node: string
  readonly release: () => void
}

/** Reads the IDs of the member that owns a directory's etcd data. Returns undefined if it is missing or unreadable. */
export async function readDataIds (memberDir: MemberDir): Promise<MemberIds | undefined> {
  try {
    return await readWalMetadata(join(memberDir.findEtcdDir(), 'member', 'wal'))
  } catch (error) {
    if (error instanceof EtcdDataError) return undefined
    throw error
  }
}

/** Deletes the last configuration that worked, so that only the joiner can start etcd. Works on a full disk. */
export async function discardLastGood (memberDir: MemberDir): Promise<void> {
  await durable.remove(memberDir.lastGoodFile)
}

/** Removes the temporary files that a power failure has left beside the member's state and keys. */
export async function removeMemberLeftovers (memberDir: MemberDir): Promise<void> {
  await durable.removeLeftovers(memberDir.path)
  await removePkiLeftovers(memberDir)
}

/** Renames etcd's data, if there is any, and emits `data-moved-aside`. Also discards the data's configuration. */
export async function moveEtcdDataAside (
  { memberDir, onEvent }: { readonly memberDir: MemberDir, readonly onEvent: JoinEventListener }
): Promise<void> {
  await discardLastGood(memberDir)
  const path = await moveDataAside(memberDir.findEtcdDir())
  if (path !== undefined) onEvent({ kind: 'data-moved-aside', path })
}

/**
 * Creates and locks a member directory. If neither `name` nor `dataDir` is set, uses the first unlocked directory among
 * `preferredNames`, `<hostname>`, `<hostname>-2`, `<hostname>-3` and so on, except for `chosenNames`.
 * @throws JoinError if another joiner has locked the requested directory
 */
export async function lockMemberDir (
  { name, dataDir, membersDir }: MemberDirOptions,
  preferredNames: readonly string[] = [],
  chosenNames: readonly string[] = []
): Promise<MemberDirLock> {
  const parent = dataDir ?? membersDir
  if (parent === undefined) throw new UsageError('dataDir or membersDir is required')
  for (const node of preferredNames) {
    const release = await tryLockDirectory(join(parent, node))
    if (release !== undefined) return { memberDir: new MemberDir(join(parent, node)), node, release }
  }
  for (let suffix = 1; ; suffix++) {
    const node = (name ?? hostname()) + (suffix === 1 ? '' : `-${suffix}`)
    if (chosenNames.includes(node)) continue
    const directory = dataDir ?? join(parent, node)
    await durable.mkdir(directory, 0o700)
    const release = await tryLockDirectory(directory)
    if (release !== undefined) return { memberDir: new MemberDir(directory), node, release }
    if (name !== undefined || dataDir !== undefined) {
      throw new JoinError('DataDirLocked', `cannot lock ${directory}: another joiner is using it`,
        { hint: 'Stop that joiner, or change --name or --data-dir' })
    }
  }
}
