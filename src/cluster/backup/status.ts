/** Reports on the scheduled local backups that src/cluster/backup/schedule.ts takes. */
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { formatDuration } from '../../lib/duration.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import type { Platform } from '../../member/platform.ts'

/** Allows for the wait until the next sync, and for the backup itself. */
const OVERDUE_GRACE_MS = 30 * 60_000

export interface LocalBackup {
  readonly path: string
  /** RFC 3339. */
  readonly createdAt: string
}

/** Times are in RFC 3339. */
export interface BackupStatus {
  /** The newest backup of the current cluster on this node. */
  readonly newest: LocalBackup | undefined
  readonly dueAt: string
  /** Why the last attempt failed or was skipped, followed by the fix. */
  readonly lastError: string | undefined
}

/** Formats the age and the path of the newest backup as one line. */
export function formatBackupStatus ({ newest }: BackupStatus, nowMs: number): string {
  if (newest === undefined) return 'Newest local backup: none yet'
  return `Newest local backup: ${formatAge(newest.createdAt, nowMs)} old (${newest.path})`
}

/** Reports a backup that failed, was skipped or is overdue. */
export function diagnoseBackups (
  status: BackupStatus | undefined, { memberDir, remedies }: Platform, nowMs: number
): Finding[] {
  if (status === undefined) return []
  const { dueAt, lastError } = status
  const retry = `run \`lockkeeper member sync --backup --data-dir ${quoteShellArg(memberDir.path)}\``
  if (lastError !== undefined) {
    const message = `The last backup was not taken: ${lastError}.`
    return [createFinding('BackupFailed', message, `To retry now, ${retry}.`)]
  }
  if (nowMs - Date.parse(dueAt) <= OVERDUE_GRACE_MS) return []
  return [createFinding(
    'BackupOverdue',
    `The scheduled backup is overdue by ${formatAge(dueAt, nowMs)}.`,
    `To take it now, or to see why it fails, ${retry}. To see why it was missed, ${remedies.checkSync}.`
  )]
}

function formatAge (time: string, nowMs: number): string {
  return formatDuration(Math.max(1, Math.round((nowMs - Date.parse(time)) / 60_000)) * 60_000)
}
