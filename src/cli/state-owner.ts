/** Finds the user that an operator command runs as; see src/lib/privileges.ts. */
import { existsSync, statSync } from 'node:fs'
import { hasErrorCode } from '../lib/errors.ts'
import { dropPrivilegesFor, isRoot } from '../lib/privileges.ts'
import { MemberDir } from '../member/state/directory.ts'
import { listMemberDirs, serviceMemberDir } from '../member/state/discovery.ts'
import { isMemberDirReserved } from '../member/state/member-file.ts'
import { serverFilePath } from '../server/server-file.ts'

/** Switches to the user who controls the state that a command will trust, and returns the directory to use. */
export function dropPrivilegesForNode (requestedDir: string): string {
  const dataDir = skipUnusedDataDir(requestedDir)
  dropPrivilegesFor(findStateFile(dataDir))
  return dataDir
}

/** Returns the state file that a command will trust, so that it can first switch to the user who controls the file. */
export function findStateFile (dataDir: string): string {
  if (existsSync(serverFilePath(dataDir))) return serverFilePath(dataDir)
  const memberDir = listCandidateDirs(dataDir).find(isMemberDirReserved)
  return memberDir === undefined ? serverFilePath(dataDir) : memberDir.stateFile
}

/**
 * Returns `dataDir`, or the directory of the member service if `dataDir` is an unused directory that belongs to root.
 * The command is going to run as the member's user, who could not look inside it. Call this before dropping privileges.
 */
export function skipUnusedDataDir (dataDir: string): string {
  const memberDir = serviceMemberDir(dataDir)
  if (!isRoot() || findStateFile(dataDir) !== memberDir.stateFile) return dataDir
  return existsSync(dataDir) && statSync(dataDir).uid === 0 ? memberDir.path : dataDir
}

/** Lists the directories that may hold a member. The directory given to a command may be one of them. */
export function listCandidateDirs (dataDir: string): MemberDir[] {
  try {
    return [new MemberDir(dataDir), ...listMemberDirs(dataDir)]
  } catch (error) {
    if (hasErrorCode(error, 'EACCES', 'ENOTDIR')) return [] // Reading the server's state file reports the problem.
    throw error
  }
}
