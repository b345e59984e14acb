import { dropPrivilegesFor } from '../lib/privileges.ts'
import { serverFilePath } from '../server/server-file.ts'

/** Switches to the user who controls `dataDir`, for a command that uses no other state. */
export function dropPrivilegesForServer ({ dataDir }: { readonly dataDir: string }): void {
  dropPrivilegesFor(serverFilePath(dataDir))
}
