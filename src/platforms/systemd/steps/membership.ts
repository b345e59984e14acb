/** Replaces a member, and undoes the changes that its service makes to the cluster and to its data directory. */
import { readdir, readFile, stat } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import { BACKUP_DIR } from '../../../cluster/backup/schedule.ts'
import { applyStep, RollbackHaltedError } from '../../../cluster/plan/transaction.ts'
import type { Step, Transaction } from '../../../cluster/plan/transaction.ts'
import * as durable from '../../../lib/durable.ts'
import { errorMessage, ignoreNotFound } from '../../../lib/errors.ts'
import type { JoinEventListener } from '../../../member/events.ts'
import { FENCING_FILES } from '../../../member/fencing/files.ts'
import { RESTORE_RECORD_FILE } from '../../../member/fencing/restore-record.ts'
import type { JoinContext } from '../../../member/join/context.ts'
import { moveMemberAside } from '../../../member/join/move-aside.ts'
import { requestRemoval } from '../../../member/join/rollback.ts'
import { leaveCluster } from '../../../member/leave/leave.ts'
import { findRemovalEvidence } from '../../../member/leave/removal.ts'
import { CLUSTER_CACHE_FILE } from '../../../member/state/cluster-cache.ts'
import { LAST_GOOD_FILE } from '../../../member/state/directory.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import {
  asMemberOwner, memberCredentials, readMemberFile, readRecordedMember
} from '../../../member/state/member-file.ts'
import type { MemberFile } from '../../../member/state/member-file.ts'
import { hasWal } from '../../../member/storage/data-dir.ts'
import { SCHEDULE_FILE } from '../../../member/sync/schedule.ts'
import { systemdPlatform } from '../platform.ts'
import { pinDirectory } from './data-dir.ts'

/** The joiner's entries in the member directory, apart from etcd's data. */
const STATE_ENTRIES = [
  'member.json', CLUSTER_CACHE_FILE, SCHEDULE_FILE, LAST_GOOD_FILE, ...FENCING_FILES, RESTORE_RECORD_FILE, 'pki'
]
/** Allows for other joiners that hold the join lock, and for etcd's five-second pause after a membership change. */
const LEAVE_TIMEOUT_MS = 30_000

interface MemberSnapshot {
  readonly memberId: string | undefined
  readonly entries: readonly string[]
  readonly files: ReadonlyMap<string, { readonly content: Buffer, readonly mode: number }>
  readonly etcdDir: string
  /** Identifies etcd's `member` directory, even after the joiner has moved it aside. */
  readonly dataInode: bigint | undefined
}

/** Returns a step that renames the stopped member's data, so that its service joins as a new member. */
export function moveAsideStep (
  memberDir: MemberDir, options: Pick<JoinContext, 'name' | 'peerUrl' | 'extraFlags'>
): Step {
  return applyStep(`move the member's data in ${memberDir.path} aside`, async transaction => {
    const onEvent: JoinEventListener = event => {
      if (event.kind === 'data-moved-aside') transaction.onEvent({ kind: 'progress', message: `kept ${event.path}` })
      if (event.kind === 'warning') transaction.onEvent(event)
    }
    await guardMemberStart(memberDir, transaction, async () => {
      const platform = systemdPlatform(memberDir)
      await asMemberOwner(memberDir, async () => moveMemberAside({ ...options, memberDir, platform, onEvent }))
    })
  })
}

/** Runs `start`, and arranges for a rollback to remove a new membership and restore the member directory. */
export async function guardMemberStart (
  memberDir: MemberDir, transaction: Transaction, start: () => Promise<void>
): Promise<void> {
  const snapshot = await asMemberOwner(memberDir, async () => snapshotMemberDir(memberDir))
  const requireSameDirectory = await pinDirectory(memberDir.path)
  const settledIds = new Set([snapshot.memberId])
  const removeNewMember = async (): Promise<boolean> => {
    await requireSameDirectory()
    return asMemberOwner(memberDir, async () => removeMembership(memberDir, settledIds)).catch((cause: unknown) => {
      throw new RollbackHaltedError(errorMessage(cause), {
        cause,
        evidence: ['etcd.service was left installed, because quorum may depend on this member'],
        hint: 'Rerun this command to finish, or run `lockkeeper uninstall member`'
      })
    })
  }
  transaction.onRollback(`restore the contents of ${memberDir.path}`, async ({ onEvent }) => {
    // The joiner may have been admitted just before it was stopped.
    if (!await removeNewMember()) {
      const message = 'the server did not confirm that the new member was removed. Its etcd never started, so it ' +
        'does not count toward quorum. If it is still listed, the server evicts it after --start-timeout'
      onEvent({ kind: 'warning', code: 'RemovalUnconfirmed', message })
    }
    await asMemberOwner(memberDir, async () => restoreMemberDir(memberDir, snapshot))
  })
  try {
    await start()
  } finally {
    // Registered last, so that it runs before etcd is stopped: stopping a new voter first could break quorum.
    transaction.onRollback('roll back this host\'s cluster membership', removeNewMember)
  }
}

/**
 * Removes the local member from its cluster, unless it was adopted or is in `settledIds`, and adds it to that set.
 * @returns false if the removal is unconfirmed, but the member has no data and so was never promoted
 */
async function removeMembership (memberDir: MemberDir, settledIds: Set<string | undefined>): Promise<boolean> {
  const member = await readRecordedMember(memberDir)
  const credentials = member && memberCredentials(member)
  if (member?.memberId === undefined || credentials === undefined || settledIds.has(member.memberId)) return true
  // The server removes only pending members. A voter must leave through its own etcd.
  if (!await requestRemoval(credentials, member.memberId) && !await isRemoved(memberDir, member)) {
    if (!hasWal(memberDir.findEtcdDir())) return false
    const result = await leaveCluster(systemdPlatform(memberDir), { timeoutMs: LEAVE_TIMEOUT_MS })
    if (result.kind === 'not-found') throw new Error(`the server did not confirm the removal`)
    if (result.kind !== 'left' && !await isRemoved(memberDir, member)) throw new Error(result.detail)
  }
  settledIds.add(member.memberId)
  return true
}

/** Checks with the peers whether the member was removed, because the server rejects a removed member's credentials. */
async function isRemoved (memberDir: MemberDir, member: MemberFile): Promise<boolean> {
  return await findRemovalEvidence(memberDir, member.etcd ?? {}) !== 'none'
}

/** Records the joiner's state files and the location of etcd's data. The data itself is not copied. */
export async function snapshotMemberDir (memberDir: MemberDir): Promise<MemberSnapshot> {
  const etcdDir = memberDir.findEtcdDir()
  const files = await Promise.all((await listStateFiles(memberDir)).map(async path => {
    return [path, { content: await readFile(path), mode: (await stat(path)).mode }] as const
  }))
  return {
    memberId: (await readMemberFile(memberDir))?.memberId,
    entries: await readdir(memberDir.path),
    files: new Map(files),
    etcdDir,
    dataInode: await readInode(join(etcdDir, 'member'))
  }
}

/**
 * Restores a member directory. etcd must be stopped, and any new member must have been removed from the cluster,
 * because its data is deleted. Data that existed before the snapshot is never deleted.
 */
export async function restoreMemberDir (memberDir: MemberDir, snapshot: MemberSnapshot): Promise<void> {
  const { memberId, entries, files, etcdDir, dataInode } = snapshot
  const dataPath = join(etcdDir, 'member')
  const currentPath = join(memberDir.findEtcdDir(), 'member')
  const currentInode = await readInode(currentPath)
  if (currentInode !== undefined && currentInode !== dataInode) {
    // An earlier, interrupted join has resumed. Its member is still in the cluster, and needs this data.
    if (memberId !== undefined && (await readMemberFile(memberDir))?.memberId === memberId) return
    await durable.removeTree(currentPath)
  }
  if (dataInode !== undefined) {
    for (const name of await readdir(etcdDir)) {
      const path = join(etcdDir, name)
      if (name.startsWith('member.aside-') && await readInode(path) === dataInode) await durable.rename(path, dataPath)
    }
  }
  for (const name of [...STATE_ENTRIES, 'etcd', BACKUP_DIR].filter(name => !entries.includes(name))) {
    await durable.removeTree(memberDir.join(name))
  }
  // The rollback may have stopped a service in the middle of a write.
  await durable.removeLeftovers(memberDir.path)
  await durable.remove(`${memberDir.lastGoodFile}.new`)
  const newFiles = (await listStateFiles(memberDir)).filter(path => !files.has(path))
  // These may be the last copy of the former CA keys, until the originals are back on disk.
  const renamedFiles = newFiles.filter(path => relative(memberDir.path, path).includes('.aside-'))
  for (const path of newFiles.filter(path => !renamedFiles.includes(path))) await durable.remove(path)
  for (const [path, { content, mode }] of files) {
    if ((await readFile(path).catch(ignoreNotFound))?.equals(content) === true) continue
    await durable.mkdir(dirname(path), 0o700)
    await durable.writeFile(path, content, mode)
  }
  for (const path of renamedFiles) await durable.remove(path)
}

async function listStateFiles (memberDir: MemberDir): Promise<string[]> {
  const entries = [
    ...(await readdir(memberDir.path, { withFileTypes: true })).filter(({ name }) => STATE_ENTRIES.includes(name)),
    ...await readdir(memberDir.join('pki'), { withFileTypes: true, recursive: true }).catch(ignoreNotFound) ?? []
  ]
  return entries.filter(entry => entry.isFile()).map(({ parentPath, name }) => join(parentPath, name))
}

async function readInode (path: string): Promise<bigint | undefined> {
  return (await stat(path, { bigint: true }).catch(ignoreNotFound))?.ino
}
