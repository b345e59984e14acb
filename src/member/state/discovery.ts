/** Finds the member on this host, for the server and for commands that are not given a member directory. */
import { existsSync, readdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { defaultDataDir } from '../../config/options.ts'
import { hasErrorCode, ignoreCodes, LockkeeperError, UsageError } from '../../lib/errors.ts'
import { findPathOwner } from '../../lib/path-owner.ts'
import { isRoot } from '../../lib/privileges.ts'
import { hasWal } from '../storage/data-dir.ts'
import { MemberDir } from './directory.ts'
import { asMemberOwner, isActive, isMemberDirReserved, readMemberFile } from './member-file.ts'
import type { ActiveMember, MemberFile } from './member-file.ts'

export interface HostMember {
  readonly memberDir: MemberDir
  readonly member: ActiveMember
  readonly hasData: boolean
}

export interface HostMembers {
  readonly members: readonly HostMember[]
  readonly unreadable: ReadonlyArray<{ readonly memberDir: MemberDir, readonly error: unknown }>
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
  // Any other directory is mistyped, or belongs to another node.
  const serviceDirs = serverDir === defaultDataDir({}, true) ? [serviceMemberDir(serverDir)] : []
  return [...listOwnMemberDirs(serverDir), ...serviceDirs]
}

/** Like {@link listMemberDirs}, for a command's --data-dir, which may be a member's own. */
export function listCandidateDirs (dataDir: string): MemberDir[] {
  const givenDir = new MemberDir(dataDir)
  try {
    return isMemberDirReserved(givenDir) ? [givenDir] : listMemberDirs(dataDir)
  } catch (error) {
    if (hasErrorCode(error, 'EACCES', 'ENOTDIR')) return [] // Reading the server's state file reports the problem.
    throw error
  }
}

/** Like {@link listMemberDirs}, but lists only those inside the server's data directory. */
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
 * Lists the active members in the given directories. Those that have lost their data count only if all have. Root
 * reads each as its owner, and must switch to that user before it acts on the member.
 */
export async function listHostMembers (directories: readonly MemberDir[]): Promise<HostMembers> {
  const members: HostMember[] = []
  const unreadable: Array<HostMembers['unreadable'][number]> = []
  for (const memberDir of directories.filter(isMemberDirReserved)) {
    try {
      const found = await asMemberOwner(memberDir, async () => readHostMember(memberDir))
      if (found !== undefined) members.push(found)
    } catch (error) {
      unreadable.push({ memberDir, error })
    }
  }
  const withData = members.filter(({ hasData }) => hasData)
  return { members: withData.length > 0 ? withData : members, unreadable }
}

/**
 * Returns the first of {@link listHostMembers}, for a process that acts on it.
 * @throws LockkeeperError in the same case as {@link readTrustedMember}, or if the members are in several clusters
 * @throws Error if a member's files are unreadable
 */
export async function findHostMember (directories: readonly MemberDir[]): Promise<HostMember | undefined> {
  const { members, unreadable } = await listHostMembers(directories)
  if (unreadable[0] !== undefined) throw unreadable[0].error
  const clusterIds = new Set(members.map(({ member }) => member.clusterId))
  if (clusterIds.size > 1) {
    throw new UsageError(`cannot select a member: this host has ${formatHostMembers(members)}`,
      { code: 'MemberAmbiguous', hint: 'Set --member-dir to one of these directories' })
  }
  const [found] = members
  if (found !== undefined) requireTrusted(found.memberDir)
  return found
}

async function readHostMember (memberDir: MemberDir): Promise<HostMember | undefined> {
  const member = await readTrustedMember(memberDir)
  return isActive(member) ? { memberDir, member, hasData: hasWal(memberDir.findEtcdDir()) } : undefined
}

/** Names each member with its cluster and its directory, for a message that asks the operator to choose. */
export function formatHostMembers (members: readonly HostMember[]): string {
  return members.map(({ memberDir, member }) => `${member.node} of cluster ${member.clusterId} in ${memberDir.path}`)
    .join(', and ')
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

function requireTrusted (directory: MemberDir): void {
  if (!isRoot() || findPathOwner(directory.stateFile).kind === 'root') return
  throw new LockkeeperError(`cannot use the member in ${directory.path} as root: another user controls its files`,
    { hint: 'Run this command as that user' })
}

/** A rejection handler for a node's files and directories, which may not exist or may belong to another program. */
export const ignoreInaccessible = ignoreCodes('ENOENT', 'ENOTDIR', 'EACCES')
