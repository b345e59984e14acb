/** Preflight check of the etcd data that a service would use. */
import { verifyEmbeddedData } from '../etcd/process/identity.ts'
import { withRemediation } from '../etcd/storage/data-file.ts'
import { verifyData } from '../etcd/storage/local-member.ts'
import { withOwnerOf } from '../lib/privileges.ts'
import { findEtcdDataDir } from '../member/directory.ts'
import { rejoinRemediation } from '../member/remediation.ts'
import { memberFilePath, moveAsideId, readMemberFile } from '../member/state-file.ts'
import { serverFilePath } from '../server/state-file.ts'
import type { ServiceRole } from './units.ts'

/**
 * Checks that a service's etcd data is readable, unless its options discard that data.
 * @param options the service's command-line options, as written to its unit
 * @throws EtcdDataError with recovery instructions
 */
export async function verifyServiceData (role: ServiceRole, dataDir: string, options: string): Promise<void> {
  return role === 'server'
    ? withOwnerOf(serverFilePath(dataDir), async () => verifyEmbeddedData(dataDir))
    : withOwnerOf(memberFilePath(dataDir), async () => verifyMemberData(dataDir, options))
}

async function verifyMemberData (dataDir: string, options: string): Promise<void> {
  try {
    await verifyData(findEtcdDataDir(dataDir))
  } catch (error) {
    const member = await readMemberFile(dataDir)
    if (/--move-aside=(\w+)/.exec(options)?.[1] === moveAsideId(member)) return
    throw withRemediation(error, rejoinRemediation(member, 'install member'))
  }
}
