/** Selects the member that a command applies to, and the user that it runs as; see src/lib/privileges.ts. */
import { hostname } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { membersDir } from '../config/options.ts'
import { dropPrivilegesFor } from '../lib/privileges.ts'
import { quoteShellArg } from '../lib/sanitize.ts'
import { MemberUsageError } from '../member/errors.ts'
import { MemberDir } from '../member/state/directory.ts'
import { listJoinerNames } from '../member/state/discovery.ts'
import { readInventory } from '../member/state/inventory.ts'
import type { InventoryEntry } from '../member/state/inventory.ts'

interface MemberSelector {
  readonly name?: string | undefined
  readonly dataDir?: string | undefined
}

/**
 * Returns the directory of an existing member, and drops root privileges to its owner. --data-dir is the member's own
 * directory, or its node's. Without options, selects the only member on this host, whatever runs it.
 * @param keepsRoot stays root instead. The caller must then switch to the owner itself.
 * @throws MemberUsageError if several members match
 */
export async function selectMemberDir (
  { name, dataDir }: MemberSelector, { keepsRoot = false } = {}
): Promise<MemberDir> {
  // The default directory depends on the user, so resolve it before dropping privileges.
  const parentDir = dataDir === undefined ? membersDir(process.env) : join(dataDir, 'members')
  const { entries } = await readInventory(dataDir ?? dirname(parentDir))
  // For a joiner, --name is the name of its directory.
  const isNamed = ({ memberDir: { path }, member }: InventoryEntry): boolean =>
    path === dataDir || name === (dirname(path) === parentDir ? basename(path) : member?.node)
  // Count former members too. Otherwise, repeating `leave` by accident would remove the next member.
  const matches = entries.filter(entry => name === undefined || isNamed(entry)).map(({ memberDir }) => memberDir)
  if (matches.length > 1) {
    const options = matches.map(({ path }) => `--data-dir ${quoteShellArg(path)}`)
    throw new MemberUsageError('MemberAmbiguous', 'cannot select a member: this host has several member directories',
      { hint: `Set --name, or use ${options.join(' or ')}` })
  }
  const memberDir = matches[0] ?? new MemberDir(dataDir ?? join(parentDir, name ?? hostname()))
  if (!keepsRoot) dropPrivilegesFor(memberDir.stateFile)
  return memberDir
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
