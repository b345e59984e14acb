import { existsSync } from 'node:fs'
import { isListening, toLocalPeerUrl } from '../../member/etcd/urls.ts'
import { readFence } from '../../member/fencing/files.ts'
import type { MissingService } from '../../member/platform.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import { hasCaKeys } from '../../pki/trust/layout.ts'
import { serverFilePath } from '../../server/server-file.ts'
import { decideMissingService } from './partial-install-rules.ts'
import type { SetupFacts } from './partial-install-rules.ts'
import { enablementLinkPath } from './systemctl.ts'
import { BIN_DIR_FILE, checksumPath, SERVICES } from './units.ts'
import type { ServiceRole } from './units.ts'

/** Returns the service that an interrupted install did not get to, or that is stopped, if there is one. */
export async function findMissingService (
  memberDir: MemberDir, { isSyncStopped }: Pick<SetupFacts, 'isSyncStopped'>
): Promise<MissingService | undefined> {
  const member = await readMemberFile(memberDir)
  if (!isActive(member)) return undefined
  return decideMissingService({
    isManagedByInstaller: existsSync(BIN_DIR_FILE),
    member: {
      isFenced: await readFence(memberDir, member) !== undefined,
      isEnabled: isEnabled('member'),
      hasChecksum: existsSync(checksumPath('member')),
      isListening: await isListening(toLocalPeerUrl(member))
    },
    server: {
      isExpected: member.standalone === true && hasCaKeys(memberDir),
      isEnabled: isEnabled('server'),
      hasRun: existsSync(serverFilePath(SERVICES.server.dataDir))
    },
    isSyncStopped
  })
}

function isEnabled (role: ServiceRole): boolean {
  return existsSync(enablementLinkPath(SERVICES[role].name))
}
