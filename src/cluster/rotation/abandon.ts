/** Returns a member to the old CAs. That needs only its disk, because the rotation may have cut it off from etcd. */
import type { RotationView } from '../../admission/rules/rotation.ts'
import { errorMessage } from '../../lib/errors.ts'
import { renewCertificate } from '../../member/certificates/renewal.ts'
import { withMemberEtcd } from '../../member/etcd/access.ts'
import { assessAddresses } from '../../member/identity/address-probe.ts'
import type { Platform } from '../../member/platform.ts'
import { readProgress, settleRotation, withdrawProgress } from '../../member/rotation/progress.ts'
import { MemberDir } from '../../member/state/directory.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { readRotation, updateRotation } from '../../member/state/rotation-file.ts'
import type { Rotation } from '../../pki/trust/rotation-record.ts'
import { findAbandonBlocker } from './rules.ts'
import { refuseRotation, repeatStep } from './start.ts'

const ABANDON = 'abandon the rotation'

/** What a member has found out before it abandons. */
interface AbandonCheck {
  /** Undefined if the member takes part in none. */
  readonly rotation: Rotation | undefined
  /** Set if etcd did not show whether another member has finished. */
  readonly etcdError: string | undefined
}

/**
 * Checks that no member is known to have finished.
 * @throws RefusedError otherwise
 */
export async function checkAbandon (memberDir: MemberDir, member: ActiveMember): Promise<AbandonCheck> {
  const rotation = await updateRotation(memberDir)
  let etcdError: string | undefined
  const stored = await withMemberEtcd(member, readProgress).catch(async (error: unknown) => {
    etcdError = errorMessage(error)
    // Without quorum, the member's own data may still show it.
    return withMemberEtcd(member, async etcd => readProgress(etcd, 'serializable')).catch(() => NO_PROGRESS)
  })
  requireAbandonable(rotation, stored)
  return { rotation, etcdError }
}

const NO_PROGRESS: RotationView = { members: [], rotation: [] }

function requireAbandonable (rotation: Rotation | undefined, view: RotationView): void {
  const blocker = findAbandonBlocker(rotation?.phase, view)
  if (blocker !== undefined) throw refuseRotation(ABANDON, blocker)
}

/**
 * Returns a member to the old CAs. Its certificates stay valid under those, and are reissued as soon as possible.
 * @returns the progress of the members that still take part, or undefined if etcd is unavailable
 * @throws RefusedError as {@link checkAbandon} does, or LockkeeperError if etcd fails after the check has reached it
 */
export async function abandonRotation (
  platform: Platform, member: ActiveMember, { etcdError }: AbandonCheck
): Promise<RotationView | undefined> {
  const { memberDir } = platform
  if (etcdError === undefined) await withdraw(memberDir, member)
  await updateRotation(memberDir, current => {
    // `finish` may have run since.
    requireAbandonable(current, NO_PROGRESS)
    return { ...current, phase: 'abandoned' }
  })
  return repeatStep(platform, 'this node has left the rotation, but has not confirmed that', async current => {
    await renewCertificate(platform, current, 'periodic', assessAddresses)
    const progress = withMemberEtcd(current, async etcd => {
      await settleRotation(memberDir, current, etcd)
      return readProgress(etcd)
    })
    // If etcd stays unavailable, a later sync deletes the member's progress.
    return etcdError === undefined ? progress : progress.catch(() => undefined)
  })
}

/** This precedes the change on disk, so that of a simultaneous `finish` and `abandon`, only one succeeds. */
async function withdraw (memberDir: MemberDir, member: ActiveMember): Promise<void> {
  await withMemberEtcd(member, async etcd => {
    for (let attempt = 1; ; attempt++) {
      const stored = await readProgress(etcd)
      requireAbandonable(await readRotation(memberDir), stored)
      try {
        await withdrawProgress(etcd, stored, member)
        return
      } catch (error) {
        // Other members may be withdrawing at the same time.
        if (attempt > stored.members.length) throw error
      }
    }
  })
}
