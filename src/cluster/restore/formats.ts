/** Opens the file that a restore starts from, and determines its format from its content. */
import { createReadStream } from 'node:fs'
import { open, stat } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import type { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { constants, gunzipSync } from 'node:zlib'
import * as durable from '../../lib/durable.ts'
import { errorMessage, hasErrorCode, UsageError } from '../../lib/errors.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { readAt } from '../../member/storage/data-file.ts'
import { createGuardedStream, openScratchFile } from '../backup/disk-guard.ts'

/**
 * - archive: from `lockkeeper backup`.
 * - snapshot: from `etcdctl snapshot save`, which is a database followed by its SHA-256 digest.
 * - database: the file `member/snap/db` from a data directory.
 */
export type BackupFormat = 'archive' | 'snapshot' | 'database'

export const HEADER_BYTES = 4_096
const CHECKSUM_BYTES = 32
/** A database consists of whole pages, whose size is a multiple of this. etcdutl applies the same test. */
const SECTOR_BYTES = 512

/** The patterns match the start of a file, decoded as Latin-1. */
const BBOLT = /^.{16}\xed\xda\x0c\xed/s
const GZIP = /^\x1f\x8b/
const OTHER_FORMATS: ReadonlyArray<readonly [pattern: RegExp, description: string]> = [
  [/^$/, 'it is empty. Use another backup'],
  [/^PK\x03\x04/, 'it is a zip archive, as k3s and RKE2 create. Extract it with `unzip`, and restore the snapshot'],
  [/^(age-encryption\.org\/|-----BEGIN AGE)/, 'it is encrypted with age. Pipe it through `age --decrypt`'],
  [/^(-----BEGIN PGP|[\x84\x85\x8c\xc1\xc3])/, 'it is encrypted with OpenPGP. Pipe it through `gpg --decrypt`'],
  [/^\x28\xb5\x2f\xfd/, 'it is compressed with zstd. Pipe it through `zstdcat`'],
  [/^\xfd7zXZ/, 'it is compressed with xz. Pipe it through `xzcat`'],
  [/^BZh/, 'it is compressed with bzip2. Pipe it through `bzcat`'],
  [/^.{257}ustar/s, 'it is an uncompressed tar archive. Extract it with `tar`, and restore the snapshot'],
  [/^SQLite format 3/, 'it is an SQLite database, which etcd cannot read']
]

export interface BackupInput {
  /** A file, or `-` for stdin. */
  readonly path: string
  /** That file, if this process may not be allowed to open it again. */
  readonly openedFile: FileHandle | undefined
  /** Where to put a temporary copy, unless TMPDIR is set. */
  readonly spoolDir: string
  /** The member whose disk that copy must not fill. */
  readonly memberDir: MemberDir
}

/**
 * Opens a backup for repeated reading. What can be read only once is first copied to a file that has no name.
 * @throws UsageError with the code `FileUnreadable`
 * @throws LockkeeperError with the code `InsufficientDiskSpace` if the copy would fill the member's disk
 */
export async function openBackupFile (input: BackupInput, signal: AbortSignal): Promise<FileHandle> {
  const { path, openedFile } = input
  try {
    if (openedFile !== undefined) return await spool(openedFile.createReadStream(), input, signal)
    if (path === '-') return await spool(requirePipedStdin(), input, signal)
    const stats = await stat(path)
    if (stats.isFIFO()) return await spool(createReadStream(path), input, signal)
    if (stats.isDirectory()) throw new Error('it is a directory. If it is etcd\'s, restore its file member/snap/db')
    if (!stats.isFile()) throw new Error('it is not a regular file')
    // A rerun after a power failure needs it. Best effort, because it may be on a disk that has just failed.
    await durable.flush(path).catch(() => undefined)
    return await open(path)
  } catch (cause) {
    signal.throwIfAborted()
    if (hasErrorCode(cause, 'InsufficientDiskSpace')) throw cause
    throw new UsageError(`cannot read ${describePath(path)}: ${errorMessage(cause)}`, { code: 'FileUnreadable', cause })
  }
}

/**
 * Returns stdin.
 * @throws Error if it is a terminal
 */
export function requirePipedStdin (): Readable {
  if (process.stdin.isTTY) throw new Error('it is a terminal. Pipe a backup into this command')
  return process.stdin
}

async function spool (source: Readable, input: BackupInput, signal: AbortSignal): Promise<FileHandle> {
  const directory = process.env['TMPDIR'] ?? input.spoolDir
  const file = await openScratchFile(directory)
  const refusal = `cannot restore: a temporary copy of the backup in ${directory} would fill etcd's disk. ` +
    'Free up disk space'
  try {
    await pipeline(source, createGuardedStream(file, input.memberDir, refusal), { signal })
    return file
  } catch (error) {
    await file.close() // This frees the space.
    throw error
  }
}

/** Returns the name of a backup for messages. */
export function describePath (path: string): string {
  return path === '-' ? 'stdin' : path
}

/**
 * Determines the format of a backup, without verifying it.
 * @throws UsageError with the code `BackupInvalid`, which names any other format that it recognizes
 */
export async function detectFormat (file: FileHandle): Promise<BackupFormat> {
  if (isArchive(await readAt(file, 0, HEADER_BYTES))) return 'archive'
  const trailerBytes = (await file.stat()).size % SECTOR_BYTES
  if (trailerBytes === 0) return 'database'
  if (trailerBytes === CHECKSUM_BYTES) return 'snapshot'
  throw invalidBackup('the snapshot is truncated. Use another backup')
}

/**
 * Tells an archive from a snapshot or a database, by its first {@link HEADER_BYTES}.
 * @throws the errors of {@link detectFormat}, if it is none of those
 */
export function isArchive (header: Buffer): boolean {
  const text = header.toString('latin1')
  if (GZIP.test(text)) {
    if (!BBOLT.test(peekGzip(header))) return true
    throw invalidBackup('it is a snapshot that is compressed with gzip. Pipe it through `zcat`')
  }
  if (BBOLT.test(text)) return false
  const [, description] = OTHER_FORMATS.find(([pattern]) => pattern.test(text)) ?? []
  throw invalidBackup(description ??
    'it is neither from `lockkeeper backup` nor from `etcdctl snapshot save`, or it is damaged. Use another backup')
}

function peekGzip (header: Buffer): string {
  try {
    return gunzipSync(header, { finishFlush: constants.Z_SYNC_FLUSH }).toString('latin1')
  } catch {
    return '' // Reading the archive reports the damage.
  }
}

/** Returns the error for a file that cannot be restored. */
export function invalidBackup (reason: string, cause?: unknown): UsageError {
  return new UsageError(`cannot read the backup: ${reason}`, { code: 'BackupInvalid', cause })
}
