/** Determines which user `join` and `leave` run as; see src/lib/privileges.ts. */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { hasErrorCode } from '../lib/errors.ts'
import { dropPrivilegesFor } from '../lib/privileges.ts'
import { memberFilePath } from '../member/state-file.ts'

interface MemberSelector {
  readonly name?: string | undefined
  readonly dataDir?: string | undefined
}

/** Drops root privileges to the owner of the member directory that `join` or `leave` is going to use. */
export function dropPrivilegesForMember ({ name, dataDir }: MemberSelector, membersDir: string): void {
  dropPrivilegesFor(memberFilePath(dataDir ?? join(membersDir, name ?? '')))
  if (dataDir !== undefined || name !== undefined) return
  // Without --name or --data-dir, the command may select any of the existing members.
  for (const member of listSubdirectories(membersDir)) dropPrivilegesFor(memberFilePath(join(membersDir, member)))
}

function listSubdirectories (directory: string): string[] {
  try {
    return readdirSync(directory, { withFileTypes: true }).filter(entry => !entry.isFile()).map(({ name }) => name)
  } catch (error) {
    if (hasErrorCode(error, 'ENOENT')) return []
    throw error
  }
}
