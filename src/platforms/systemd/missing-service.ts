import { existsSync } from 'node:fs'
import { isListening, toLocalPeerUrl } from '../../member/etcd/urls.ts'
import type { MissingService } from '../../member/platform.ts'
import { findMemberCas } from '../../member/state/certificates.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import { serverFilePath } from '../../server/server-file.ts'
import { enablementLinkPath } from './systemctl.ts'
import { BIN_DIR_FILE, checksumPath, SERVICES } from './units.ts'
import type { ServiceRole } from './units.ts'

/** Returns the service that an interrupted install did not get to, if there is one. */
export async function findMissingService (memberDir: MemberDir): Promise<MissingService | undefined> {
  // Otherwise the operator has uninstalled the services, or manages them by hand.
  if (!existsSync(BIN_DIR_FILE)) return undefined
  const member = await readMemberFile(memberDir)
  if (!isActive(member)) return undefined
  // The installer writes the checksum last. So a member that an operator has disabled still has one, and stays down.
  const isMemberSetUp = isEnabled('member') || existsSync(checksumPath('member'))
  if (!isMemberSetUp) return await isListening(toLocalPeerUrl(member)) ? undefined : 'member'
  const needsServer = member.standalone === true && findMemberCas(memberDir) !== undefined
  const hasHadServer = isEnabled('server') || existsSync(serverFilePath(SERVICES.server.dataDir))
  return needsServer && !hasHadServer ? 'server' : undefined
}

function isEnabled (role: ServiceRole): boolean {
  return existsSync(enablementLinkPath(SERVICES[role].name))
}
