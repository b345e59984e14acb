/** Lists what a host has. Every command that acts on an existing member selects it from this list. */
import { basename, dirname } from 'node:path'
import { defaultDataDir } from '../../config/options.ts'
import { UsageError } from '../../lib/errors.ts'
import { hasWal } from '../storage/data-dir.ts'
import { MemberDir } from './directory.ts'
import { listOwnMemberDirs, readTrustedMember, requireTrusted, serviceMemberDir } from './discovery.ts'
import { asMemberOwner, isActive, isMemberDirReserved } from './member-file.ts'
import type { ActiveMember, MemberFile } from './member-file.ts'

/** A directory that is reserved for a member, even if that has not joined yet or has left. */
export interface InventoryEntry {
  readonly memberDir: MemberDir
  readonly member: MemberFile | undefined
  readonly hasData: boolean
  /** Set if its files are unreadable. */
  readonly error?: Error
}

export interface Inventory {
  /** The data directory of the server that belongs with these members, whether or not one has run. */
  readonly serverDir: string
  /** In order of preference. */
  readonly entries: readonly InventoryEntry[]
}

/** A member that has started and has not left. */
export interface HostMember extends InventoryEntry {
  readonly member: ActiveMember
}

/**
 * Lists the members that a `--data-dir` leads to. That is a node's directory, or a member's own. Root reads each member
 * as its owner, and must switch to that user before it acts on one.
 * @throws Error if the directory for joiners is unreadable, because it may hide a member
 */
export async function readInventory (dataDir: string): Promise<Inventory> {
  const givenDir = new MemberDir(dataDir)
  return isMemberDirReserved(givenDir) ? readMemberInventory(givenDir) : readNodeInventory(dataDir)
}

/** Like {@link readInventory}, for a directory that can only be a node's. */
export async function readNodeInventory (serverDir: string): Promise<Inventory> {
  return { serverDir, entries: await readEntries(listMemberDirs(serverDir)) }
}

/** Lists the directories in which a node may have a member, in order of preference. They need not exist. */
export function listMemberDirs (serverDir: string): MemberDir[] {
  // Any other directory is mistyped, or belongs to another node.
  const serviceDirs = serverDir === defaultDataDir({}, true) ? [serviceMemberDir(serverDir)] : []
  return [...listOwnMemberDirs(serverDir), ...serviceDirs]
}

/** Like {@link readInventory}, for a directory that can only be a member's. */
export async function readMemberInventory (memberDir: MemberDir): Promise<Inventory> {
  return { serverDir: locateServerDir(memberDir), entries: await readEntries([memberDir]) }
}

function locateServerDir ({ path }: MemberDir): string {
  const defaultDir = defaultDataDir({}, true)
  if (path === serviceMemberDir(defaultDir).path) return defaultDir
  const parentDir = dirname(path)
  return basename(parentDir) === 'members' ? dirname(parentDir) : parentDir
}

async function readEntries (directories: readonly MemberDir[]): Promise<InventoryEntry[]> {
  const entries: InventoryEntry[] = []
  for (const memberDir of directories.filter(isMemberDirReserved)) {
    const entry = await asMemberOwner(memberDir, async () => {
      const member = await readTrustedMember(memberDir)
      return { memberDir, member, hasData: isActive(member) && hasWal(memberDir.findEtcdDir()) }
    }).catch((error: unknown) => ({ memberDir, member: undefined, hasData: false, error: error as Error }))
    entries.push(entry)
  }
  return entries
}

/** Lists the active members. Those that have lost their data count only if all have. */
export function listActiveMembers ({ entries }: Inventory): HostMember[] {
  const members = entries.filter((entry): entry is HostMember => isActive(entry.member))
  const withData = members.filter(({ hasData }) => hasData)
  return withData.length > 0 ? withData : members
}

/**
 * Returns the first of {@link listActiveMembers}, for a process that acts on it.
 * @throws LockkeeperError if root would have to trust another user's files, or the members are in several clusters
 * @throws Error if a member's files are unreadable
 */
export function selectActiveMember (inventory: Inventory): HostMember | undefined {
  for (const { error } of inventory.entries) if (error !== undefined) throw error
  const members = listActiveMembers(inventory)
  const clusterIds = new Set(members.map(({ member }) => member.clusterId))
  if (clusterIds.size > 1) {
    throw new UsageError(`cannot select a member: this host has ${formatHostMembers(members)}`,
      { code: 'MemberAmbiguous', hint: 'Set --member-dir to one of these directories' })
  }
  const [found] = members
  if (found !== undefined) requireTrusted(found.memberDir)
  return found
}

/** Names each member with its cluster and its directory, for a message that asks the operator to choose. */
export function formatHostMembers (members: readonly HostMember[]): string {
  return members.map(({ memberDir, member }) => `${member.node} of cluster ${member.clusterId} in ${memberDir.path}`)
    .join(', and ')
}
