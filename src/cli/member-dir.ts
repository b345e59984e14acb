/** Selects the member that a command applies to, and the user that it runs as; see src/lib/privileges.ts. */
import { readdirSync } from 'node:fs'
import { hostname } from 'node:os'
import { dirname, join } from 'node:path'
import { membersDir } from '../config/options.ts'
import { hasErrorCode } from '../lib/errors.ts'
import { dropPrivilegesFor } from '../lib/privileges.ts'
import { MemberUsageError } from '../member/errors.ts'
import { MemberDir } from '../member/state/directory.ts'
import { listLocalMembers, serverMemberDir, serviceMemberDir } from '../member/state/discovery.ts'
import { isMemberDirReserved, readMemberFile } from '../member/state/member-file.ts'

interface MemberSelector {
  readonly name?: string | undefined
  readonly dataDir?: string | undefined
}

/**
 * Returns the directory of an existing member, and drops root privileges to its owner. Without options, selects the
 * only joiner on this host. If there are no joiners, selects the member of etcd.service or of `lockkeeper run`.
 * @throws MemberUsageError if this host has several joiners and none is selected
 */
export async function selectMemberDir ({ name, dataDir }: MemberSelector): Promise<MemberDir> {
  // The default directory depends on the user, so resolve it before dropping privileges.
  const parentDir = membersDir(process.env)
  const ownDir = [serviceMemberDir(dirname(parentDir)), serverMemberDir(dirname(parentDir))].find(isMemberDirReserved)
  if (dataDir === undefined && ownDir !== undefined) {
    // The member's user may not be allowed to list the joiners' directory, so do that before dropping privileges.
    const isOnlyMember = name === undefined && listSubdirectories(parentDir).length === 0
    dropPrivilegesFor(ownDir.stateFile)
    const isSelected = name === undefined ? isOnlyMember : name === (await readMemberFile(ownDir))?.node
    if (isSelected) return ownDir
  }
  dropPrivilegesForMember({ name, dataDir }, parentDir)
  return new MemberDir(dataDir ?? join(parentDir, name ?? await findOnlyJoiner(parentDir)))
}

async function findOnlyJoiner (parentDir: string): Promise<string> {
  const names = await listLocalMembers(parentDir)
  // Count former members too. Otherwise, repeating `leave` by accident would remove the next member.
  if (names.length > 0 && listSubdirectories(parentDir).length > 1) {
    throw new MemberUsageError('MemberAmbiguous',
      `cannot select a member: this host has several member directories. Set --name to ${names.join(' or ')}`)
  }
  return names[0] ?? hostname()
}

/** Drops root privileges to the owner of the joiner's directory that a command is going to use. */
export function dropPrivilegesForMember ({ name, dataDir }: MemberSelector, parentDir: string): void {
  const dropFor = (path: string): void => { dropPrivilegesFor(new MemberDir(path).stateFile) }
  dropFor(dataDir ?? join(parentDir, name ?? ''))
  if (dataDir !== undefined || name !== undefined) return
  // Without --name or --data-dir, the command may select any of the existing members.
  for (const member of listSubdirectories(parentDir)) dropFor(join(parentDir, member))
}

function listSubdirectories (directory: string): string[] {
  try {
    return readdirSync(directory, { withFileTypes: true }).filter(entry => !entry.isFile()).map(({ name }) => name)
  } catch (error) {
    if (hasErrorCode(error, 'ENOENT')) return []
    throw error
  }
}
