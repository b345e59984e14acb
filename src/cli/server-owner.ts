import { dropPrivilegesFor } from '../lib/privileges.ts'
import { serverFilePath } from '../server/server-file.ts'

/** Switches to the user who controls `dataDir`, for a command that creates its state there. Returns `dataDir`. */
export function dropPrivilegesForServer (dataDir: string): string {
  dropPrivilegesFor(serverFilePath(dataDir))
  return dataDir
}
