import { findUnfinishedRestore } from '../../../cluster/restore/source.ts'
import { JoinError, MemberUsageError } from '../../../member/errors.ts'
import { checkRestoreComplete } from '../../../member/fencing/restore-record.ts'
import { unfinishedRestoreHint } from '../../../member/remedies.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import { asMemberOwner, readMoveAsideId } from '../../../member/state/member-file.ts'
import { wouldStartRestoredCluster } from '../partial-install-rules.ts'
import { SYSTEMD_REMEDIES } from '../platform.ts'
import { entryExists } from '../steps/files.ts'
import { enablementLinkPath } from '../systemctl.ts'
import { SERVICES } from '../units.ts'
import { findPackageMember, isOwnMemberDir } from './data.ts'

/**
 * Checks that `install member` would not take over from an interrupted restore.
 * @throws JoinError with the code `RestoreIncomplete`
 */
export async function checkInterruptedRestore (
  memberDir: MemberDir, { rejoin, moveAside }: { readonly rejoin: boolean, readonly moveAside?: string | undefined }
): Promise<void> {
  const isMemberEnabled = await entryExists(enablementLinkPath(SERVICES.member.name))
  await asMemberOwner(memberDir, async () => {
    await checkRestoreComplete(memberDir)
    const hasUnfinishedRestore = await findUnfinishedRestore(memberDir) !== undefined
    const memberId = await readMoveAsideId(memberDir)
    const willMoveAside = rejoin || moveAside === memberId
    if (!wouldStartRestoredCluster({ hasUnfinishedRestore, isMemberEnabled, willMoveAside })) return
    throw new JoinError('RestoreIncomplete', `cannot install the member in ${memberDir.path}: it is from a restore ` +
      'that was interrupted, and could be a second cluster',
    { hint: unfinishedRestoreHint(memberId, SYSTEMD_REMEDIES) })
  })
}

/**
 * Checks that a restore would not displace another tool's data. That etcd may only be stopped, and would start empty.
 * @throws MemberUsageError with the code `DataForeign`
 */
export async function requireNoForeignData (memberDir: MemberDir): Promise<void> {
  if (await isOwnMemberDir(memberDir)) return
  const hasData = memberDir.hasForeignData() || await findPackageMember(memberDir) !== undefined
  if (!hasData) return
  throw new MemberUsageError('DataForeign', `cannot restore: ${memberDir.path} has the data of an etcd that ` +
    'Lockkeeper did not run', {
    hint: 'Leave that etcd and its data as they are. Restore a backup on another host, or see "Beside another etcd" ' +
      'in docs/existing-etcd.md'
  })
}
