/** Preflight check of the etcd data that a service would start on. */
import { withRemediation } from '../etcd/data-file.ts'
import { verifyEmbeddedData } from '../etcd/identity.ts'
import { verifyData } from '../etcd/own-member.ts'
import { rejoinRemediation } from '../joiner/damaged-data.ts'
import { etcdDirIn } from '../joiner/member-dir.ts'
import { idOf, memberFilePath, readMemberFile } from '../joiner/member-file.ts'
import { withOwnerOf } from '../lib/privileges.ts'
import { serverFilePath } from '../server/file.ts'
import type { Role } from './units.ts'

/**
 * Checks that a service's etcd data is readable, unless its options discard that data.
 * @param options the service's command-line options, as written to its unit
 * @throws EtcdDataError with recovery instructions
 */
export async function verifyServiceData (role: Role, dataDir: string, options: string): Promise<void> {
  return role === 'server'
    ? withOwnerOf(serverFilePath(dataDir), async () => verifyEmbeddedData(dataDir))
    : withOwnerOf(memberFilePath(dataDir), async () => verifyMemberData(dataDir, options))
}

async function verifyMemberData (dataDir: string, options: string): Promise<void> {
  try {
    await verifyData(etcdDirIn(dataDir))
  } catch (error) {
    const member = await readMemberFile(dataDir)
    if (/--move-aside=(\w+)/.exec(options)?.[1] === idOf(member)) return
    throw withRemediation(error, rejoinRemediation(member, 'install member'))
  }
}
