/** Lists the backups in a directory. It reads only the start of each, so the time does not depend on their size. */
import { createReadStream } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { isTempFile } from '../../lib/durable.ts'
import { errorMessage, hasErrorCode } from '../../lib/errors.ts'
import { readHead } from './archive.ts'
import { ERROR_FILE } from './schedule.ts'
import { summarizeBackup, UNKNOWN_CONTENT } from './summary.ts'
import type { BackupSummary } from './summary.ts'

const ARCHIVE_NAME = /\.(tar\.gz|tgz)$/
/** Enough for the manifest and the CAs of most backups. A larger chunk would be decompressed in vain. */
const HEAD_CHUNK_BYTES = 16 * 1024

export interface ListedBackup extends BackupSummary {
  /** Why the file cannot be read. */
  readonly error?: string
}

/**
 * Describes the files that `lockkeeper backup` has written, whatever their names. Any other file appears, with its
 * error, only if it is named like an archive.
 * @param onOmitted receives the name of each other entry, except for the schedule's own files
 * @throws Error if the directory cannot be read
 */
export async function readBackupDirectory (
  directory: string, onOmitted: (name: string) => void
): Promise<ListedBackup[]> {
  const backups: ListedBackup[] = []
  for (const entry of await readdir(directory, { withFileTypes: true })) {
    const { name } = entry
    const backup = isTempFile(name) ? undefined : await describeFile(join(directory, name))
    if (backup !== undefined) backups.push(backup)
    else if (name !== ERROR_FILE && !entry.isSocket()) onOmitted(name)
  }
  return backups
}

async function describeFile (path: string): Promise<ListedBackup | undefined> {
  let sizeBytes = 0
  try {
    const stats = await stat(path)
    if (!stats.isFile()) return undefined
    sizeBytes = stats.size
    return summarizeBackup(path, sizeBytes, await readHead(createReadStream(path, { highWaterMark: HEAD_CHUNK_BYTES })))
  } catch (error) {
    // The schedule may have deleted it just now.
    if (hasErrorCode(error, 'ENOENT') || !ARCHIVE_NAME.test(path)) return undefined
    return { path, sizeBytes, ...UNKNOWN_CONTENT, error: errorMessage(error) }
  }
}

/** Sorts backups by their time, newest first. Unreadable ones come last. */
export function sortNewestFirst (backups: readonly ListedBackup[]): ListedBackup[] {
  const timeOf = ({ createdAt }: ListedBackup): number => createdAt === null ? 0 : Date.parse(createdAt)
  return backups.toSorted((a, b) => timeOf(b) - timeOf(a) || a.path.localeCompare(b.path))
}
