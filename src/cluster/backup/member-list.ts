/**
 * Detects that the newest backup has an outdated member list. A restore looks for the old cluster at the addresses in
 * that list, so it would neither find nor fence the members that have joined since.
 */
import { createReadStream } from 'node:fs'
import type { Member } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { withMemberEtcd } from '../../member/etcd/access.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { readHead } from './archive.ts'
import type { BackupManifest } from './archive.ts'

const CALL_OPTIONS = { timeoutMs: READ_TIMEOUT_MS }

/** Decides whether the membership has changed and settled. While a learner is catching up, it is still changing. */
export function hasNewMembership (
  saved: BackupManifest['members'], current: ReadonlyArray<Pick<Member, 'peerUrls' | 'isLearner'>>
): boolean {
  if (current.some(({ isLearner }) => isLearner)) return false
  return formatPeerUrls(saved) !== formatPeerUrls(current)
}

function formatPeerUrls (members: ReadonlyArray<Pick<Member, 'peerUrls'>>): string {
  return members.flatMap(({ peerUrls }) => peerUrls).sort().join()
}

/** Compares a backup with the local etcd. False if either is unreadable, which leaves the regular schedule. */
export async function isMemberListOutdated (path: string, member: ActiveMember): Promise<boolean> {
  try {
    const { manifest } = await readHead(createReadStream(path))
    const current = await withMemberEtcd(member, async ({ membership }) => membership.readLocal(CALL_OPTIONS))
    return current.ok && hasNewMembership(manifest.members, current.value.members)
  } catch {
    return false
  }
}
