/** Finds out what a package manager could do to the member: purge its data, or replace its etcd. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { lstat, readFile, realpath } from 'node:fs/promises'
import { promisify } from 'node:util'
import { ignoreNotFound } from '../../lib/errors.ts'
import { QUERY_TIMEOUT_MS } from '../../member/etcd/query-timeout.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { PURGE_SAFE_DIR } from './package-rules.ts'
import type { PurgeExposure } from './package-rules.ts'
import { SERVICES } from './units.ts'

/** Runs `rm -rf /var/lib/etcd` on a purge. It stays after `apt-get remove`. */
const DEBIAN_PURGE_SCRIPT = '/var/lib/dpkg/info/etcd-server.postrm'

/** Each exits with 0 if a package owns the file that is appended. */
const OWNER_QUERIES = [
  ['dpkg-query', '--search'], ['rpm', '--query', '--file'], ['pacman', '--query', '--owns']
] as const

/** Returns undefined unless a purge would delete what is in the member's default directory. A link is safe. */
export async function findPurgeExposure (): Promise<PurgeExposure | undefined> {
  const { dataDir } = SERVICES.member
  if (!existsSync(DEBIAN_PURGE_SCRIPT)) return undefined
  const stats = await lstat(dataDir).catch(ignoreNotFound)
  if (stats?.isSymbolicLink() === true) return undefined
  const mounts = (await readFile('/proc/self/mounts', 'utf8')).split('\n')
  const mountPoints = mounts.map(line => line.split(' ')[1] ?? '')
  return { mountPoints: mountPoints.filter(path => `${path}/`.startsWith(`${dataDir}/`)) }
}

/** Reports whether a package owns a file, or the file that it links to. */
export async function isPackaged (path: string): Promise<boolean> {
  const target = await realpath(path).catch(ignoreNotFound)
  if (target === undefined) return false
  for (const [program, ...args] of OWNER_QUERIES) {
    const query = promisify(execFile)(program, [...args, target], { timeout: QUERY_TIMEOUT_MS })
    // It also fails if the host has another package manager.
    if (await query.then(() => true, () => false)) return true
  }
  return false
}

export const LOST_LINK_HINT = `This host has a member in ${PURGE_SAFE_DIR}, but the link ${SERVICES.member.dataDir} ` +
  'is gone, as after a purge of etcd-server. To restore it, run `lockkeeper install member`'

/** Reports whether a purge of Debian's package has deleted the link to the member's directory. */
export function isLinkLost (): boolean {
  return !existsSync(SERVICES.member.dataDir) && existsSync(new MemberDir(PURGE_SAFE_DIR).stateFile)
}
