/** Bounded, non-blocking access to the files in an etcd data directory, which may be corrupt or hostile. */
import { constants } from 'node:fs'
import { open, readdir, stat } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { hasErrorCode, LockkeeperError } from '../../lib/errors.ts'

/** etcd cuts WAL segments at 64 MB, but a segment also holds the rest of the batch that crossed the limit. */
const MAX_FILE_BYTES = 512 * 2 ** 20

/** `DataUnavailable` means that the content may be intact, for example after EACCES. */
type DataErrorCode = 'DataCorrupt' | 'DataUnavailable'

/** A file in an etcd data directory cannot be read. Callers must not treat this as an absence of data. */
export class EtcdDataError extends LockkeeperError {
  override readonly name = 'EtcdDataError'
  override readonly code: DataErrorCode
  readonly path: string

  constructor (code: DataErrorCode, path: string, detail: string, options?: ErrorOptions) {
    super(`cannot read etcd data ${path}: ${detail}`, options)
    this.code = code
    this.path = path
  }
}

/** A parser found malformed content. {@link withFile} converts it into an {@link EtcdDataError}. */
export class FormatError extends Error {
  override readonly name = 'FormatError'
}

/** A rejection handler for reads that are optional, such as those before a start: only etcd may reject its data. */
export function ignoreUnreadableData (error: unknown): undefined {
  if (error instanceof EtcdDataError) return undefined
  throw error
}

/** Adds a hint to an error that reports corrupt data. Returns any other error unchanged. */
export function withRemediation (error: unknown, hint: string): unknown {
  if (!(error instanceof EtcdDataError) || error.code !== 'DataCorrupt') return error
  const evidence = ['The data is corrupt and was left untouched']
  return new LockkeeperError(error.message, { code: error.code, cause: error, evidence, hint })
}

/**
 * Opens a regular file for the duration of `read`, which also receives its size in bytes.
 * @throws EtcdDataError if the path is not a regular file, an I/O call fails, or `read` throws a FormatError
 */
export async function withFile<T> (path: string, read: (file: FileHandle, size: number) => Promise<T>): Promise<T> {
  let file: FileHandle | undefined
  try {
    // Opening a device can have side effects, so check the type first. The open flags and the second check guard
    // against the file being replaced in between.
    if (!(await stat(path)).isFile()) throw new FormatError('not a regular file')
    file = await open(path, constants.O_RDONLY | constants.O_NONBLOCK | constants.O_NOCTTY)
    const stats = await file.stat()
    if (!stats.isFile()) throw new FormatError('not a regular file')
    return await read(file, stats.size)
  } catch (error) {
    throw toDataError(path, error)
  } finally {
    await file?.close()
  }
}

/**
 * Reads a whole WAL segment or snapshot and passes it to `parse`.
 * @throws EtcdDataError if {@link withFile} fails or the file is implausibly large
 */
export async function parseFile<T> (path: string, parse: (content: Buffer) => T): Promise<T> {
  return withFile(path, async (file, size) => {
    if (size > MAX_FILE_BYTES) throw new FormatError(`file is larger than ${MAX_FILE_BYTES} bytes`)
    return parse(await readAt(file, 0, size))
  })
}

/** Reads `length` bytes at `position`, or fewer at the end of the file. */
export async function readAt (file: FileHandle, position: number, length: number): Promise<Buffer> {
  const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, position)
  return buffer.subarray(0, bytesRead)
}

/**
 * Lists the paths of the WAL segments or snapshots in a directory, newest first.
 * @throws EtcdDataError
 */
export async function listNewestFirst (directory: string, extension: '.wal' | '.snap'): Promise<string[]> {
  const names = await readdir(directory).catch((error: unknown) => { throw toDataError(directory, error) })
  return names.filter(name => name.endsWith(extension)).sort().reverse().map(name => join(directory, name))
}

function toDataError (path: string, cause: unknown): unknown {
  if (cause instanceof FormatError) return new EtcdDataError('DataCorrupt', path, cause.message, { cause })
  const { syscall, message } = cause as NodeJS.ErrnoException
  if (syscall === undefined) return cause
  const isLost = hasErrorCode(cause, 'ENOENT', 'ENOTDIR', 'EIO')
  return new EtcdDataError(isLost ? 'DataCorrupt' : 'DataUnavailable', path, message, { cause })
}
