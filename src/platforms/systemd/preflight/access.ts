/** Checks that a service, which runs in a sandbox and usually not as root, can read the files that it needs. */
import { constants } from 'node:fs'
import { open, realpath, stat } from 'node:fs/promises'
import { errorMessage, hasErrorCode, UsageError } from '../../../lib/errors.ts'
import { withIdentity } from '../../../lib/privileges.ts'
import type { UserIdentity } from '../../../lib/privileges.ts'
import { listAssignments } from '../../../lib/unit-file.ts'
import { findUser } from '../steps/user.ts'
import type { UnitRole } from '../units.ts'
import type { PreflightCheck } from './checks.ts'
import { readOperatorDropIns } from './unit.ts'

/** Stands in for an account that does not exist yet, and therefore owns no files. */
const UNPRIVILEGED: UserIdentity = { uid: 65_534, gid: 65_534, groups: [] }

/** Directives with which a drop-in can give a service access to more files. */
const ACCESS_DIRECTIVES = [
  'SupplementaryGroups', 'AmbientCapabilities', 'LoadCredential', 'LoadCredentialEncrypted', 'BindPaths',
  'BindReadOnlyPaths', 'ProtectHome', 'PrivateTmp', 'ExecStartPre'
]

/** Reports whether ProtectHome= or PrivateTmp= hides a path from the services. */
export function isHiddenFromServices (path: string): boolean {
  return /^\/(home|root|tmp|var\/tmp|run\/user)(\/|$)/.test(path)
}

/** Returns a check for each file that a service must read, unless its drop-ins may grant access that these miss. */
export async function listAccessChecks (
  role: UnitRole, paths: readonly string[], user: string
): Promise<PreflightCheck[]> {
  for (const { text } of await readOperatorDropIns(role)) {
    if (ACCESS_DIRECTIVES.some(directive => listAssignments(text, directive).length > 0)) return []
  }
  return paths.map(path => async () => requireAccess(path, user))
}

/** Explains why a service that runs as `user` cannot read a file or enter a directory. Undefined if it can. */
export async function findAccessError (path: string, user: string): Promise<string | undefined> {
  const account = await findUser(user)
  try {
    const target = await realpath(path)
    if (isHiddenFromServices(path) || isHiddenFromServices(target)) {
      return `cannot use ${path}: systemd hides home and temporary directories from the service. ` +
        'Copy it to a directory under /etc, and change the option accordingly'
    }
    await withIdentity(account ?? UNPRIVILEGED, async () => {
      // access(2) would check the real user, which is still root.
      if ((await stat(path)).isDirectory()) await stat(`${path}/.`)
      else await (await open(path, constants.O_RDONLY | constants.O_NONBLOCK)).close()
    })
    return undefined
  } catch (error) {
    if (hasErrorCode(error, 'ENOENT')) return `cannot read ${path}: no such file or directory. Check the path`
    if (!hasErrorCode(error, 'EACCES')) return `cannot read ${path}: ${errorMessage(error)}`
    const createUser = account === undefined ? `systemd-sysusers --inline 'u ${user} -' && ` : ''
    return `cannot read ${path} as user ${user}: permission denied. Grant that user access to it and to its ` +
      `parent directories, for example with \`${createUser}setfacl -m u:${user}:rX ${path}\`, from the acl package`
  }
}

/**
 * Checks that a service that runs as `user` can read a file or enter a directory.
 * @throws UsageError with the cause and a remedy
 */
export async function requireAccess (path: string, user: string): Promise<void> {
  const message = await findAccessError(path, user)
  if (message !== undefined) throw new UsageError(message, { code: 'FileUnreadable' })
}
