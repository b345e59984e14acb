/** Where a host keeps its members. inventory.ts lists what is there. */
import { existsSync, readdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { hasErrorCode, ignoreCodes, LockkeeperError } from '../../lib/errors.ts'
import { findPathOwner } from '../../lib/path-owner.ts'
import { isRoot } from '../../lib/privileges.ts'
import { MemberDir } from './directory.ts'
import { isMemberDirReserved, readMemberFile } from './member-file.ts'
import type { MemberFile } from './member-file.ts'

/** Returns the directory of the member that `lockkeeper init` creates and `lockkeeper run` runs. */
export function serverMemberDir (serverDir: string): MemberDir {
  return new MemberDir(join(serverDir, 'member'))
}

/** Returns the directory that the units in deploy/systemd use: /var/lib/etcd, next to /var/lib/lockkeeper. */
export function serviceMemberDir (serverDir: string): MemberDir {
  return new MemberDir(join(dirname(serverDir), 'etcd'))
}

/**
 * Lists the member directories inside a server's data directory. They need not exist.
 * @throws Error if the directory for joiners is unreadable, because it may hide a member
 */
export function listOwnMemberDirs (serverDir: string): MemberDir[] {
  const membersDir = join(serverDir, 'members')
  const names = existsSync(membersDir) ? listJoinerNames(membersDir) : []
  return [serverMemberDir(serverDir), ...names.map(name => new MemberDir(join(membersDir, name)))]
}

/** Lists the names of the directories and links in the directory for joiners, which need not exist. */
export function listJoinerNames (membersDir: string): string[] {
  try {
    return readdirSync(membersDir, { withFileTypes: true }).filter(entry => !entry.isFile()).map(({ name }) => name)
  } catch (error) {
    if (hasErrorCode(error, 'ENOENT')) return []
    throw error
  }
}

/**
 * Lists the names of the members in `membersDir` that have not left their cluster.
 * @throws Error if the directory or a state file exists but cannot be read
 */
export async function listLocalMembers (membersDir: string): Promise<string[]> {
  const names: string[] = []
  for (const name of listJoinerNames(membersDir)) {
    const member = await readMemberFile(new MemberDir(join(membersDir, name)))
    if (member !== undefined && member.phase !== 'left') names.push(name)
  }
  return names
}

/**
 * Reads a member's state file, if there is one.
 * @throws LockkeeperError if root would have to trust another user's file. Skipping the member instead could
 *   bootstrap a second cluster.
 */
export async function readTrustedMember (directory: MemberDir): Promise<MemberFile | undefined> {
  if (!isMemberDirReserved(directory)) return undefined
  requireTrusted(directory)
  return await readMemberFile(directory).catch(ignoreInaccessible)
}

/** @throws LockkeeperError if this process is root, and another user controls the member's files */
export function requireTrusted (directory: MemberDir): void {
  if (!isRoot() || findPathOwner(directory.stateFile).kind === 'root') return
  throw new LockkeeperError(`cannot use the member in ${directory.path} as root: another user controls its files`,
    { hint: 'Run this command as that user' })
}

/** A rejection handler for a node's files and directories, which may not exist or may belong to another program. */
export const ignoreInaccessible = ignoreCodes('ENOENT', 'ENOTDIR', 'EACCES')
