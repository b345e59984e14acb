/** Preflight check of the etcd data that a service would start on. */
import { withRemediation } from '../etcd/data-file.ts'
import { verifyEmbeddedData } from '../etcd/identity.ts'
import { verifyData } from '../etcd/own-member.ts'
import { rejoinRemediation } from '../joiner/damaged-data.ts'
import { etcdDirIn } from '../joiner/member-dir.ts'
import { idOf, readMemberFile } from '../joiner/member-file.ts'
import type { Role } from './units.ts'

/**
 * Checks that a service's etcd data is readable, unless its options discard that data.
 * @param options the service's command-line options, as written to its unit
 * @throws EtcdDataError with recovery instructions
 */
export async function verifyServiceData (role: Role, dataDir: string, options: string): Promise<void> {
  if (role === 'server') return verifyEmbeddedData(dataDir)
  try {
    await verifyData(etcdDirIn(dataDir))
  } catch (error) {
    const member = await readMemberFile(dataDir)
    if (/--move-aside=(\w+)/.exec(options)?.[1] === idOf(member)) return
    throw withRemediation(error, rejoinRemediation(member, 'install member'))
  }
}
