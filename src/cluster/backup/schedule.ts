/**
 * Scheduled local backups of a standalone member. The file names are the only schedule, so it survives restarts and is
 * shared between processes.
 */
import { existsSync } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { backupPolicy, fallbackValue, resolveSettings } from '../../config/settings.ts'
import { tryLockDirectory } from '../../lib/directory-lock.ts'
import * as durable from '../../lib/durable.ts'
import { errorMessage, ignoreNotFound, LockkeeperError } from '../../lib/errors.ts'
import { poll } from '../../lib/poll.ts'
import { formatSize } from '../../lib/size.ts'
import { readStateFile } from '../../lib/state-file.ts'
import { loadMemberOptions } from '../../member/etcd/access.ts'
import { findHostEtcdutl } from '../../member/etcd/etcdutl.ts'
import { readClusterCache, readSavedSettings } from '../../member/state/cluster-cache.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { readFreeSpace, WAL_RESERVE_BYTES } from '../../member/storage/disk.ts'
import { blameMember, withDatabaseCheck } from './check.ts'
import type { SourceState } from './create.ts'
import type { BackupStatus, LocalBackup } from './status.ts'

/** The name of the directory within the member directory. */
export const BACKUP_DIR = 'backups'
/** Holds the reason why the last attempt failed or was skipped, for `doctor`. */
export const ERROR_FILE = 'last-error'
/** The time in ISO 8601's basic format, then the cluster ID. */
const FILE_NAME = /^(\d{4})(\d\d)(\d\dT\d\d)(\d\d)(\d\dZ)-([0-9a-f]+)\.tar\.gz$/
/** A new cluster has nothing to save, and a new member is busy catching up. */
const FIRST_BACKUP_DELAY_MS = 10 * 60_000
/** Limits the backups that changes of the membership cause, as while a cluster grows or replaces its hosts. */
const MIN_BACKUP_GAP_MS = 5 * 60_000
/** Any etcd client can write the settings, so only this variable on the host can lower the retention floor. */
const FLOOR_VARIABLE = 'LOCKKEEPER_MIN_BACKUPS'
/** The floor equals the default settings: one backup from each of the last four periods that have any. */
const DEFAULT_FLOOR = 4
const FLOOR_PERIOD_MS = 6 * 3_600_000
/** A backup fails once its etcd has stopped, but may still have to verify what it has written. */
const LOCK_POLLING = { intervalMs: 100, timeoutMs: 60_000 }

/** Reports whether a file name is that of a scheduled backup, of any cluster. */
export function isScheduledBackup (name: string): boolean {
  return FILE_NAME.test(name)
}

/**
 * Waits for a backup that is in progress, removes what interrupted ones have left, and runs `work` while none can
 * begin. The backup directory must exist.
 * @throws LockkeeperError if the backup does not end in time
 */
export async function withBackupLock<T> (memberDir: MemberDir, work: () => Promise<T>): Promise<T> {
  const directory = memberDir.join(BACKUP_DIR)
  const release = await poll(async () => tryLockDirectory(directory), Boolean, LOCK_POLLING)
  if (release === undefined) throw new LockkeeperError('a backup is still in progress', { code: 'DataDirLocked' })
  try {
    await durable.removeLeftovers(directory, isScheduledBackup)
    return await work()
  } finally {
    release()
  }
}

/**
 * Returns the state of a member's scheduled backups, or undefined if it takes none.
 * @throws Error if the member directory cannot be read
 */
export async function readBackupStatus (memberDir: MemberDir): Promise<BackupStatus | undefined> {
  const member = await readMemberFile(memberDir)
  if (!isActive(member) || member.standalone !== true) return undefined
  const { intervalMs } = backupPolicy(resolveSettings((await readClusterCache(memberDir)).settings, true))
  if (intervalMs === 0) return undefined
  const directory = memberDir.join(BACKUP_DIR)
  const [newest] = await listBackups(directory, member.clusterId)
  const dueAtMs = newest === undefined
    ? (await stat(memberDir.stateFile)).mtimeMs + Math.min(intervalMs, FIRST_BACKUP_DELAY_MS)
    : Date.parse(newest.createdAt) + intervalMs
  const lastError = await readStateFile(join(directory, ERROR_FILE))
  // The file is empty if the disk was too full to write it.
  return { newest, dueAt: new Date(dueAtMs).toISOString(), lastError: lastError === '' ? undefined : lastError }
}

/** Lists the backups of one cluster, newest first. */
async function listBackups (directory: string, clusterId: string): Promise<LocalBackup[]> {
  const names = await readdir(directory).catch(ignoreNotFound) ?? []
  return names.filter(name => FILE_NAME.exec(name)?.[6] === clusterId).sort().reverse()
    .map(name => ({ path: join(directory, name), createdAt: name.replace(FILE_NAME, '$1-$2-$3:$4:$5') }))
    // After the clock was set back, a backup from the future would postpone the next one, and then displace it.
    .filter(({ createdAt }) => Date.parse(createdAt) <= Date.now())
}

/**
 * Selects the backups to delete. It spares the newest `keep`, and the first of each of the last `keep` intervals, so
 * that the extra backups after changes of the membership displace no older ones. It also spares the first of each of
 * the last `floor` periods. A count alone would be no floor, because a short interval replaces any number quickly.
 * @param backups newest first
 */
export function selectExpired<T extends Pick<LocalBackup, 'createdAt'>> (
  backups: readonly T[], { keep, intervalMs }: ReturnType<typeof backupPolicy>, floor: number
): T[] {
  const scheduled = intervalMs === 0 ? [] : selectFirstOfEach(backups, intervalMs).slice(0, keep)
  const protectedBackups = [...scheduled, ...selectFirstOfEach(backups, FLOOR_PERIOD_MS).slice(0, floor)]
  return backups.slice(keep).filter(backup => !protectedBackups.includes(backup))
}

/** Returns the first backup of each period that has any. Both lists are newest first. */
function selectFirstOfEach<T extends Pick<LocalBackup, 'createdAt'>> (backups: readonly T[], periodMs: number): T[] {
  const byPeriod = new Map(backups.map(backup => [Math.floor(Date.parse(backup.createdAt) / periodMs), backup]))
  return [...byPeriod.values()]
}

function readFloor (): number {
  const text = process.env[FLOOR_VARIABLE] ?? String(DEFAULT_FLOOR)
  if (/^\d+$/.test(text)) return Number(text)
  throw new Error(`${FLOOR_VARIABLE} is ${JSON.stringify(text)}. Set it to a number of backups`)
}

/**
 * Takes a backup if one is due, the last one failed or the membership has changed, and deletes the oldest ones. Does
 * nothing while another process is doing so.
 * @param onStart called if a backup is due
 * @param installedEtcd the etcd that this host's services run, beside which etcdutl may be
 * @returns the path of the new backup, if there is one
 * @throws Error if the backup failed or was skipped, with the reason and the fix
 */
export async function backUpIfDue (
  memberDir: MemberDir, signal: AbortSignal, onStart?: () => void, installedEtcd?: string
): Promise<string | undefined> {
  return backUpIf(memberDir, async () => isBackupDue(memberDir), signal, async member => {
    onStart?.()
    return takeBackup(memberDir, member, await findHostEtcdutl(installedEtcd), signal)
  })
}

/** Makes `doctor` report why a backup failed, until a scheduled one succeeds. Best effort. */
export async function recordFailure (memberDir: MemberDir, reason: string): Promise<void> {
  const directory = memberDir.join(BACKUP_DIR)
  await durable.mkdir(directory, 0o700)
    .then(async () => durable.writeFile(join(directory, ERROR_FILE), reason, 0o600))
    .catch(() => undefined)
}

async function isBackupDue (memberDir: MemberDir): Promise<boolean> {
  const status = await readBackupStatus(memberDir)
  if (status === undefined) return false
  const { dueAt, newest, lastError } = status
  if (lastError !== undefined || Date.parse(dueAt) <= Date.now()) return true
  if (newest === undefined || Date.now() - Date.parse(newest.createdAt) < MIN_BACKUP_GAP_MS) return false
  const member = await readMemberFile(memberDir)
  const { isMemberListOutdated } = await import('./member-list.ts')
  return isActive(member) && await isMemberListOutdated(newest.path, member)
}

/**
 * Like {@link backUpIfDue}, but regardless of the schedule, for a restore. That has just checked the database, and may
 * be unable to start etcdutl safely; see `withIdentity`. Its new cluster has no backup to displace.
 */
export async function backUpNow (memberDir: MemberDir, signal: AbortSignal): Promise<string | undefined> {
  return backUpIf(memberDir, async () => true, signal, async member => takeBackup(memberDir, member, undefined, signal))
}

async function backUpIf (
  memberDir: MemberDir, isDue: () => Promise<boolean>, signal: AbortSignal,
  take: (member: ActiveMember) => Promise<string>
): Promise<string | undefined> {
  const directory = memberDir.join(BACKUP_DIR)
  let release: (() => void) | undefined
  try {
    if (!existsSync(directory) && !await isDue()) return undefined
    await durable.mkdir(directory, 0o700)
    release = await tryLockDirectory(directory)
    if (release === undefined) return undefined
    // Writers hold the lock, so any temporary file is left over from a crash.
    await durable.removeLeftovers(directory, isScheduledBackup)
    // Read this under the lock, so that no backup follows the erasure of a former member's keys.
    const member = await readMemberFile(memberDir)
    const path = isActive(member) && await isDue() ? await take(member) : undefined
    await durable.remove(join(directory, ERROR_FILE))
    return path
  } catch (cause) {
    const reason = errorMessage(blameMember(cause))
    // Without the record, `doctor` still reports that the backup is overdue.
    if (!signal.aborted) await recordFailure(memberDir, reason)
    throw new Error(`cannot take the scheduled backup: ${reason}`, { cause })
  } finally {
    release?.()
  }
}

async function takeBackup (
  memberDir: MemberDir, member: ActiveMember, etcdutl: string | undefined, signal: AbortSignal
): Promise<string> {
  const { writeBackup } = await import('./create.ts')
  const directory = memberDir.join(BACKUP_DIR)
  const time = new Date().toISOString().replace(/[-:]|\.\d+/g, '')
  const path = join(directory, `${time}-${member.clusterId}.tar.gz`)
  // The count comes from etcd, because a damaged cache would fall back to the default and delete too many.
  const prune = async ({ manifest }: SourceState): Promise<void> => {
    const backups = await listBackups(directory, member.clusterId)
    const expired = selectExpired(backups, backupPolicy(manifest.settings), readFloor())
    for (const backup of expired) await durable.remove(backup.path)
  }
  const beforeSnapshot = async (state: SourceState): Promise<void> => {
    requireHealthy(state)
    await prune(state) // Lowering backup-keep must free up space even if this backup is skipped.
    await requireSpace(directory, state, member)
  }
  const savedSettings = await readSavedSettings(memberDir)
  const source = { ...await loadMemberOptions(member), memberDir, savedSettings }
  // Every node runs this, and each comparison would stall every voter.
  const options = { signal, beforeSnapshot, compare: false }
  // `doctor` reports a missing etcdutl, which is the only warning here.
  const check = { etcdutl, signal, scratchDir: directory, displaces: true }
  const [state] = await durable.streamFile(path, async file =>
    withDatabaseCheck(check, async copy => writeBackup(file, source, { ...options, copy })))
  await prune(state)
  return path
}

/** Prevents stale or corrupt data from displacing good backups. */
function requireHealthy (state: SourceState): void {
  const blocker = findBlocker(state)
  if (blocker === undefined) return
  throw new Error(`${blocker}, so the existing backups were kept. ` +
    'Repair the cluster, or save the data as it is with `lockkeeper backup FILE`')
}

function findBlocker ({ hasQuorum, hasCorruptAlarm }: SourceState): string | undefined {
  if (!hasQuorum) return 'the member has no quorum or timed out'
  return hasCorruptAlarm ? 'etcd has a CORRUPT alarm' : undefined
}

async function requireSpace (directory: string, { dbSizeBytes }: SourceState, member: ActiveMember): Promise<void> {
  const quotaBytes = Number(member.runningFlags?.['quota-backend-bytes'] ?? fallbackValue('quota-backend-bytes'))
  // The database may grow to its quota, and defragmenting it writes a second copy. The archive may not compress.
  const neededBytes = dbSizeBytes + Math.max(quotaBytes, 2 * dbSizeBytes) + WAL_RESERVE_BYTES
  const { freeBytes } = await readFreeSpace(directory)
  if (freeBytes >= neededBytes) return
  throw new Error(`${directory} has ${formatSize(freeBytes)} free, but needs ${formatSize(neededBytes)} to ` +
    'leave etcd room to grow and defragment. Free up disk space, or use `lockkeeper settings set` to disable ' +
    'scheduled backups with backup-interval=0')
}
