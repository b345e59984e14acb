/** Stores the join token, and lets the services read their files in /etc/lockkeeper. */
import { readFile, stat } from 'node:fs/promises'
import { encodeJoinToken } from '../../../api/tokens/join-token.ts'
import type { JoinToken } from '../../../api/tokens/join-token.ts'
import { applyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import * as durable from '../../../lib/durable.ts'
import { ignoreNotFound } from '../../../lib/errors.ts'
import { findAccessError } from '../preflight/access.ts'
import { CONFIG_DIR, SERVICE_USER, TOKEN_FILE } from '../units.ts'
import { ensureFile } from './files.ts'
import { requireUser } from './user.ts'

/**
 * Plans to store a new token, or to repair the permissions of the installed one and of its directory.
 * `readServiceConfig` must have checked that only root controls that directory. Another user could replace the token
 * with a link to any file, and receive a copy of that file.
 */
export async function ensureToken (token: JoinToken | undefined): Promise<Step[]> {
  const content = token === undefined ? await readFile(TOKEN_FILE).catch(ignoreNotFound) : `${encodeJoinToken(token)}\n`
  const steps = content === undefined ? [] : await ensureFile(TOKEN_FILE, content, 0o600, SERVICE_USER)
  const stats = await stat(CONFIG_DIR).catch(ignoreNotFound)
  if (stats === undefined || await findAccessError(CONFIG_DIR, SERVICE_USER) === undefined) return steps
  // The directory may hold other secrets, so open it to the service's group only.
  return [...steps, applyStep(`allow user ${SERVICE_USER} to enter ${CONFIG_DIR}`, async ({ onRollback }) => {
    onRollback(`restore the permissions of ${CONFIG_DIR}`, async () => {
      await durable.chown(CONFIG_DIR, stats)
      await durable.chmod(CONFIG_DIR, stats.mode)
    })
    await durable.chmod(CONFIG_DIR, (stats.mode & ~0o070) | 0o010)
    const { gid } = await requireUser(SERVICE_USER)
    await durable.chown(CONFIG_DIR, { uid: stats.uid, gid })
  })]
}
