/** Finds the member on this host, for the server and for commands that are not given a member directory. */
import { existsSync, readdirSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { hasErrorCode, ignoreNotFound, LockkeeperError } from '../../lib/errors.ts'
import { findPathOwner } from '../../lib/path-owner.ts'
import { isRoot } from '../../lib/privileges.ts'
import { hasWal } from '../storage/data-dir.ts'
import { MemberDir } from './directory.ts'
import { isActive, isMemberDirReserved, readMemberFile } from './member-file.ts'
import type { ActiveMember, MemberFile } from './member-file.ts'

export interface HostMember {
  readonly memberDir: MemberDir
  readonly member: ActiveMember
}

/** Returns the directory of the member that `lockkeeper init` creates and `lockkeeper run` runs. */
export function serverMemberDir (serverDir: string): MemberDir {
  return new MemberDir(join(serverDir, 'member'))
}

/** Returns the directory that the units in deploy/systemd use: /var/lib/etcd, next to /var/lib/lockkeeper. */
export function serviceMemberDir (serverDir: string): MemberDir {
  return new MemberDir(join(dirname(serverDir), 'etcd'))
}

/**
 * Lists the directories in which this host may have a member, in order of preference. They need not exist.
 * @param serverDir the server's data directory
 * @throws Error if the directory for joiners is unreadable, because it may hide a member
 */
export function listMemberDirs (serverDir: string): MemberDir[] {
  const membersDir = join(serverDir, 'members')
  const entries = existsSync(membersDir) ? readdirSync(membersDir, { withFileTypes: true }) : []
  const names = entries.filter(entry => !entry.isFile()).map(({ name }) => name)
  const joinerDirs = names.map(name => new MemberDir(join(membersDir, name)))
  return [serverMemberDir(serverDir), ...joinerDirs, serviceMemberDir(serverDir)]
}

/**
 * Lists the names of the members in `membersDir` that have not left their cluster.
 * @throws Error if the directory or a state file exists but cannot be read
 */
export async function listLocalMembers (membersDir: string): Promise<string[]> {
  const entries = await readdir(membersDir, { withFileTypes: true }).catch(ignoreNotFound) ?? []
  const names: string[] = []
  for (const { name } of entries.filter(entry => !entry.isFile())) {
    const member = await readMemberFile(new MemberDir(join(membersDir, name)))
    if (member !== undefined && member.phase !== 'left') names.push(name)
  }
  return names
}

/**
 * Returns the first active member in the given directories. Members that still have their data take precedence.
 * @throws LockkeeperError in the same case as {@link readTrustedMember}
 */
export async function findHostMember (directories: readonly MemberDir[]): Promise<HostMember | undefined> {
  let withoutData: HostMember | undefined
  for (const memberDir of directories) {
    const member = await readTrustedMember(memberDir)
    if (!isActive(member)) continue
    if (hasWal(memberDir.findEtcdDir())) return { memberDir, member }
    withoutData ??= { memberDir, member }
  }
  return withoutData
}

/**
 * Reads a member's state file, if there is one.
 * @throws LockkeeperError if root would have to trust another user's file. Skipping the member instead could
 *   bootstrap a second cluster.
 */
export async function readTrustedMember (directory: MemberDir): Promise<MemberFile | undefined> {
  if (!isMemberDirReserved(directory)) return undefined
  if (isRoot() && findPathOwner(directory.stateFile).kind !== 'root') {
    throw new LockkeeperError(`cannot use the member in ${directory.path} as root: another user controls its files. ` +
      'Run this command as that user')
  }
  return await readMemberFile(directory).catch(ignoreInaccessible)
}

/** A rejection handler for candidate member directories, which may not exist or may belong to another program. */
export function ignoreInaccessible (error: unknown): undefined {
  if (hasErrorCode(error, 'ENOENT', 'ENOTDIR', 'EACCES')) return undefined
  throw error
}
