/** The parts of `cert rotate-ca finish` that do not depend on the platform. */
import { groupByProgress } from '../../admission/rules/rotation.ts'
import { readClusterConfig } from '../../admission/state/stored-settings.ts'
import { formatMembers } from '../../api/status/rotation.ts'
import { filterSettings } from '../../config/settings.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import type { Result } from '../../lib/result.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { withMemberEtcd } from '../../member/etcd/access.ts'
import { readCaCert } from '../../member/fencing/fence.ts'
import {
  findCompletedId, findSelf, publishProgress, readProgress, selectAuthentic, settleRotation
} from '../../member/rotation/progress.ts'
import type { StoredProgress } from '../../member/rotation/progress.ts'
import { sealProgress } from '../../member/rotation/secrets.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { readRotation, updateRotation } from '../../member/state/rotation-file.ts'
import { isSameCa } from '../../pki/authority.ts'
import type { Rotation } from '../../pki/trust/rotation-record.ts'
import { findFinishBlocker } from './rules.ts'
import { refuseRotation } from './start.ts'

const FINISH = 'finish the rotation'
const COMPLETE = 'The rotation is complete, and no certificate, token or member secret from before gives access.'
const COMPLETE_EARLIER = 'No rotation is under way. The present CAs are those of one that is complete.'
/** Any etcd client can create users and roles. */
const MAX_LISTED = 50
const MAX_ITEM_LENGTH = 300
const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }

/**
 * Checks that a member can finish. Changes nothing.
 * @returns undefined if the rotation is complete
 * @throws RefusedError if it cannot, or LockkeeperError if etcd has no quorum
 */
export async function checkFinish (memberDir: MemberDir, member: ActiveMember): Promise<Rotation | undefined> {
  const rotation = await readRotation(memberDir)
  if (rotation !== undefined && rotation.phase !== 'started' && rotation.phase !== 'abandoned') return rotation
  const stored = await withMemberEtcd(member, readProgress)
  if (rotation?.phase === 'started') {
    requireAllStarted(stored, rotation)
    return rotation
  }
  const isComplete = findCompletedId(stored, member.clusterId, await readCaCert(memberDir) ?? '') !== undefined
  if (isComplete && stored.rotation.length === 0) return undefined
  throw refuseRotation(FINISH, {
    summary: 'this node has not started one', hint: 'To see whether the others have, run `lockkeeper status`'
  })
}

function requireAllStarted (stored: StoredProgress, rotation: Rotation): void {
  const blocker = findFinishBlocker(selectAuthentic(stored, rotation))
  if (blocker !== undefined) throw refuseRotation(FINISH, blocker)
}

/**
 * Removes the old CAs from the member's files. That cannot be undone, and takes effect when etcd restarts.
 * @throws the same errors as {@link checkFinish}
 */
export async function removeOldCas (memberDir: MemberDir, member: ActiveMember): Promise<void> {
  const rotation = await updateRotation(memberDir)
  if (rotation?.phase !== 'started') return
  await withMemberEtcd(member, async etcd => {
    const stored = await readProgress(etcd)
    requireAllStarted(stored, rotation)
    const self = findSelf(stored, member)
    if (self === undefined) throw new LockkeeperError('this member has been removed', { code: 'MemberRemoved' })
    // This comes first, so that no other node abandons the rotation while this one is down.
    await publishProgress(etcd, stored, sealProgress(rotation, self.id, 'finishing'))
  })
  await updateRotation(memberDir, current => current.phase === 'started' ? { ...current, phase: 'finishing' } : current)
}

export interface FinishOutcome {
  /** Says what is left to do. */
  readonly summary: string
  /** Lines for the operator to check. Empty until the rotation is complete. */
  readonly review: readonly string[]
}

/**
 * Checks once that etcd has the member's last step. If no other member is left, also checks that the purge is done.
 * @param expected the result of {@link checkFinish}
 */
export async function checkFinished (
  memberDir: MemberDir, member: ActiveMember, expected: Rotation | undefined
): Promise<Result<FinishOutcome>> {
  const rotation = await updateRotation(memberDir)
  if (rotation?.phase === 'finishing') return { ok: false, message: 'etcd has not restarted with the new CAs' }
  const isAbandoned = expected !== undefined && !isSameCa(await readCaCert(memberDir) ?? '', expected.etcd.next.cert)
  if (isAbandoned) return { ok: false, message: 'another command has abandoned the rotation' }
  return withMemberEtcd(member, async etcd => {
    // A member that has caught up with the log can tell who else has finished.
    await readProgress(etcd)
    const progress = await settleRotation(memberDir, member, etcd)
    if (progress === undefined) {
      return { ok: true, summary: expected === undefined ? COMPLETE_EARLIER : COMPLETE, review: await readReview(etcd) }
    }
    const { absent, started } = groupByProgress(progress)
    const remaining = [...absent, ...started]
    if (findSelf({ members: remaining }, member) !== undefined) {
      return { ok: false, message: 'its certificates are not from the new CA' }
    }
    if (remaining.length === 0) return { ok: false, message: 'waiting for another node to delete the tokens' }
    const summary = `${member.node} trusts only the new CAs. The old ones give access until you have run this ` +
      `command on ${formatMembers(remaining)}.`
    return { ok: true, summary, review: [] }
  })
}

/** Lists what a holder of the old keys may have changed, and what only the operator can judge. */
async function readReview ({ store, client }: EtcdConnection): Promise<string[]> {
  const config = await readClusterConfig(store, COMMAND_TIMEOUT_MS)
  const users = await client.unary('Auth.UserList', {}, CALL_OPTIONS)
  const roles = await client.unary('Auth.RoleList', {}, CALL_OPTIONS)
  const settings = config.ok
    ? Object.entries(filterSettings(config.value.settings)).map(([name, value]) => `${name}=${value}`)
    : undefined
  return [
    'Review what a holder of the old keys could have changed:',
    `  settings: ${formatList(settings)}`,
    `  etcd's users: ${formatList(users.ok ? users.value.users : undefined)}`,
    `  etcd's roles: ${formatList(roles.ok ? roles.value.roles : undefined)}`,
    'Tokens from before are deleted. Create new ones for launch templates and monitoring, and take a backup.',
    'The service account key is unchanged. If Kubernetes uses it, rotate it there.'
  ]
}

function formatList (items: readonly string[] | undefined): string {
  if (items === undefined) return 'unreadable'
  const omitted = items.length > MAX_LISTED ? ` and ${items.length - MAX_LISTED} more` : ''
  const shown = items.slice(0, MAX_LISTED).map(item => item.slice(0, MAX_ITEM_LENGTH))
  return items.length === 0 ? 'none' : shown.join(' ') + omitted
}
