/** Selects the member that a command applies to, and the user that it runs as; see src/lib/privileges.ts. */
import { hostname } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { membersDir } from '../config/options.ts'
import { dropPrivilegesFor } from '../lib/privileges.ts'
import { quoteShellArg } from '../lib/sanitize.ts'
import { MemberUsageError } from '../member/errors.ts'
import { MemberDir } from '../member/state/directory.ts'
import { listCandidateDirs, listJoinerNames, listMemberDirs } from '../member/state/discovery.ts'
import { asMemberOwner, isMemberDirReserved, readMemberFile } from '../member/state/member-file.ts'

interface MemberSelector {
  readonly name?: string | undefined
  readonly dataDir?: string | undefined
}

/**
 * Returns the directory of an existing member, and drops root privileges to its owner. --data-dir is the member's own
 * directory, or its node's. Without options, selects the only member on this host, whatever runs it.
 * @throws MemberUsageError if several members match
 */
export async function selectMemberDir ({ name, dataDir }: MemberSelector): Promise<MemberDir> {
  // The default directory depends on the user, so resolve it before dropping privileges.
  const parentDir = dataDir === undefined ? membersDir(process.env) : join(dataDir, 'members')
  const candidates = dataDir === undefined ? listMemberDirs(dirname(parentDir)) : listCandidateDirs(dataDir)
  const matches: MemberDir[] = []
  // Count former members too. Otherwise, repeating `leave` by accident would remove the next member.
  for (const candidate of candidates.filter(isMemberDirReserved)) {
    const isSelected = name === undefined || candidate.path === dataDir || name === await readName(candidate, parentDir)
    if (isSelected) matches.push(candidate)
  }
  if (matches.length > 1) {
    const options = matches.map(({ path }) => `--data-dir ${quoteShellArg(path)}`)
    throw new MemberUsageError('MemberAmbiguous', 'cannot select a member: this host has several member directories',
      { hint: `Set --name, or use ${options.join(' or ')}` })
  }
  const memberDir = matches[0] ?? new MemberDir(dataDir ?? join(parentDir, name ?? hostname()))
  dropPrivilegesFor(memberDir.stateFile)
  return memberDir
}

/** Returns the value of --name that selects a member. For a joiner, that is the name of its directory. */
async function readName (memberDir: MemberDir, parentDir: string): Promise<string | undefined> {
  if (dirname(memberDir.path) === parentDir) return basename(memberDir.path)
  return (await asMemberOwner(memberDir, async () => readMemberFile(memberDir)))?.node
}

/** Drops root privileges to the owner of a member directory. */
export function dropPrivilegesForMemberDir ({ dataDir }: { readonly dataDir: string }): void {
  dropPrivilegesFor(new MemberDir(dataDir).stateFile)
}

/** Drops root privileges to the owner of the joiner's directory that a command is going to use. */
export function dropPrivilegesForMember ({ name, dataDir }: MemberSelector, parentDir: string): void {
  dropPrivilegesForMemberDir({ dataDir: dataDir ?? join(parentDir, name ?? '') })
  if (dataDir !== undefined || name !== undefined) return
  // Without --name or --data-dir, the command may select any of the existing members.
  for (const member of listJoinerNames(parentDir)) dropPrivilegesForMemberDir({ dataDir: join(parentDir, member) })
}
