/** Stores the join token where the member's service can read it. */
import { chmod, chown, readFile, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { ignoreNotFound, UsageError } from '../../lib/errors.ts'
import { findPathOwner } from '../../lib/path-owner.ts'
import { encodeJoinToken } from '../../tokens/join-token.ts'
import type { JoinToken } from '../../tokens/join-token.ts'
import { findAccessError } from '../preflight/access.ts'
import { applyStep } from '../transaction.ts'
import type { Step } from '../transaction.ts'
import { SERVICE_USER, TOKEN_FILE } from '../units.ts'
import { ensureFile } from './files.ts'
import { requireUser } from './user.ts'

/** Plans to store a new token, or to repair the permissions of the installed one. */
export async function ensureToken (token: JoinToken | undefined): Promise<Step[]> {
  const directory = dirname(TOKEN_FILE)
  // Another user could replace the token with a link to any file, and receive a copy of that file.
  if (findPathOwner(join(directory, '.probe')).kind !== 'root') {
    throw new UsageError(`cannot store the token in ${directory}: another user controls that directory. ` +
      `Make it writable only by root, and delete ${TOKEN_FILE}`)
  }
  const content = token === undefined ? await readFile(TOKEN_FILE).catch(ignoreNotFound) : `${encodeJoinToken(token)}\n`
  if (content === undefined) return []
  const steps = await ensureFile(TOKEN_FILE, content, 0o600, SERVICE_USER)
  const stats = await stat(directory).catch(ignoreNotFound)
  if (stats === undefined || await findAccessError(directory, SERVICE_USER) === undefined) return steps
  // The directory may hold other secrets, so open it to the service's group only.
  return [...steps, applyStep(`allow user ${SERVICE_USER} to enter ${directory}`, async ({ onRollback }) => {
    onRollback(`restore the permissions of ${directory}`, async () => {
      await chown(directory, stats.uid, stats.gid)
      await chmod(directory, stats.mode)
    })
    await chmod(directory, (stats.mode & ~0o070) | 0o010)
    await chown(directory, stats.uid, (await requireUser(SERVICE_USER)).gid)
  })]
}
