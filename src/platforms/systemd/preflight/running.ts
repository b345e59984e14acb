/** Keeps the installer from taking data away from a running etcd. */
import { constants } from 'node:fs'
import { open } from 'node:fs/promises'
import { ignoreCodes } from '../../../lib/errors.ts'
import { withOwnerOf } from '../../../lib/privileges.ts'
import { MemberUsageError } from '../../../member/errors.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import { isMemberDirReserved } from '../../../member/state/member-file.ts'
import { databasePath } from '../../../member/storage/local-member.ts'
import { readServiceState, runSystemTool } from '../systemctl.ts'
import { isInstalled, SERVICES } from '../units.ts'
import { PACKAGE_DATA_DIRS } from './data.ts'
import { EXISTING_ETCD_HINT } from './unit.ts'

const { name: SERVICE } = SERVICES.member

/**
 * Checks that a member directory is idle, or is in use by the installed service and keeps its data. Another etcd would
 * crash when the files change owner, and a member whose data is moved aside remains a voter in its cluster.
 * @throws MemberUsageError with the code `MemberRunning`
 */
export async function requireDataNotInUse (memberDir: MemberDir, willMoveAside: boolean): Promise<void> {
  const etcdDir = await findDirInUse(memberDir)
  if (etcdDir === undefined) return
  if ((await readServiceState(SERVICE)).pid === 0) {
    const remedy = isMemberDirReserved(memberDir)
      ? 'That member is Lockkeeper\'s, so stop it, and disable whatever starts it there'
      : EXISTING_ETCD_HINT
    throw new MemberUsageError('MemberRunning', `cannot use ${etcdDir}: an etcd outside ${SERVICE}.service is ` +
      'running on that data', { hint: remedy })
  }
  // `requireOwnUnit` reports an etcd.service that belongs to another program.
  if (!willMoveAside || !await isInstalled('member')) return
  throw new MemberUsageError('MemberRunning', 'cannot move the data aside: the member is running, and would still ' +
    'count toward its cluster\'s quorum', {
    hint: 'Run `lockkeeper uninstall member` to leave that cluster first. If the cluster is permanently lost, run ' +
      `\`systemctl stop ${SERVICE}\` instead`
  })
}

/** Returns the etcd data directory within a member directory on which an etcd is running, if any. */
export async function findDirInUse (memberDir: MemberDir): Promise<string | undefined> {
  for (const name of ['etcd', '.', ...PACKAGE_DATA_DIRS]) {
    if (await isDatabaseLocked(databasePath(memberDir.join(name)))) return memberDir.join(name)
  }
  return undefined
}

/** etcd holds an exclusive flock(2) on its database. Unlike a port probe, this also detects an etcd in a container. */
async function isDatabaseLocked (path: string): Promise<boolean> {
  // `inspectMemberData` reports unreadable data, unless it will be moved aside.
  const file = await withOwnerOf(path, async () => open(path, constants.O_RDONLY | constants.O_NONBLOCK))
    .catch(ignoreCodes('ENOENT', 'ENOTDIR', 'EACCES', 'EIO'))
  if (file === undefined) return false
  try {
    if (!(await file.stat()).isFile()) return false
    // flock(1) runs as root, so give it the open file rather than a path that the owner could redirect.
    const args = ['--shared', '--nonblock', '--conflict-exit-code=0', `/proc/${process.pid}/fd/${file.fd}`]
    return await runSystemTool('flock', ...args, 'echo', 'acquired') !== 'acquired'
  } finally {
    await file.close()
  }
}
