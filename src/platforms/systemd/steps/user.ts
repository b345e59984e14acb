/** The account that the services run as. */
import { applyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import * as durable from '../../../lib/durable.ts'
import { LockkeeperError } from '../../../lib/errors.ts'
import type { UserIdentity } from '../../../lib/privileges.ts'
import { runSystemTool } from '../systemctl.ts'

const ROOT: UserIdentity = { uid: 0, gid: 0, groups: [0] }
const ACCOUNT_FILES = ['/etc/passwd', '/etc/shadow', '/etc/group', '/etc/gshadow']

/** Returns an account's IDs, or undefined if the account does not exist. */
export async function findUser (name: string): Promise<UserIdentity | undefined> {
  // Every file that the installer writes needs this answer.
  if (name === 'root') return ROOT
  // `id` has no distinct exit code for an unknown user.
  const uid = await runSystemTool('id', '-u', name).catch(() => undefined)
  if (uid === undefined) return undefined
  const [gid, groups] = await Promise.all([runSystemTool('id', '-g', name), runSystemTool('id', '-G', name)])
  return { uid: Number(uid), gid: Number(gid), groups: groups.split(' ').map(Number) }
}

/**
 * Returns an account's IDs.
 * @throws LockkeeperError if the account does not exist
 */
export async function requireUser (name: string): Promise<UserIdentity> {
  const user = await findUser(name)
  if (user === undefined) throw new LockkeeperError(`user ${name} does not exist`)
  return user
}

/** Plans to create a system account, unless it exists. */
export async function ensureUser (name: string): Promise<Step[]> {
  if (await findUser(name) !== undefined) return []
  return [applyStep(`create user ${name}`, async ({ onRollback }) => {
    onRollback(`remove user ${name}`, async () => {
      if (await findUser(name) !== undefined) await editAccounts('userdel', name)
    })
    await editAccounts('systemd-sysusers', '--inline', `u ${name} -`)
  })]
}

/** Runs a tool that replaces the account files. systemd-sysusers does not flush their directory. */
async function editAccounts (program: string, ...args: readonly string[]): Promise<void> {
  await runSystemTool(program, ...args)
  for (const path of ACCOUNT_FILES) await durable.flush(path)
}
