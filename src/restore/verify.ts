/** Verifies a backup as a restore does, but needs no cluster, and writes nothing. */
import { open } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { readArchive } from '../backup/archive.ts'
import type { Backup, ReadOptions } from '../backup/archive.ts'
import { CHUNK_BYTES } from '../backup/chunks.ts'
import { listContentWarnings, summarizeBackup, UNKNOWN_CONTENT } from '../backup/summary.ts'
import type { BackupSummary, BackupWarning } from '../backup/summary.ts'
import { errorMessage, LockkeeperError, UsageError } from '../lib/errors.ts'
import { findCaProblem } from '../trust/validation.ts'
import { describePath, detectFormat, HEADER_BYTES, isArchive, requirePipedStdin } from './formats.ts'
import { openSnapshot } from './source.ts'

export interface VerifiedBackup extends BackupSummary {
  readonly warnings: readonly BackupWarning[]
}

/**
 * Reads a whole archive or etcd snapshot, and checks its checksums.
 * @param path a file, or `-` for stdin
 * @throws UsageError with the code `BackupInvalid` or `FileUnreadable`
 */
export async function verifyBackup (path: string, options: ReadOptions): Promise<VerifiedBackup> {
  let file: FileHandle | undefined
  try {
    file = path === '-' ? undefined : await open(path)
    const source = file?.createReadStream({ highWaterMark: CHUNK_BYTES, autoClose: false }) ?? requirePipedStdin()
    const { header, chunks, countBytes } = await peekHeader(source)
    if (!isArchive(header)) return await verifySnapshot(path, file, options)
    const backup = await readArchive(Readable.from(chunks, { objectMode: false }), options)
    return { ...summarizeBackup(path, countBytes(), backup), warnings: listWarnings(backup) }
  } catch (cause) {
    if (cause instanceof LockkeeperError) throw cause
    throw new UsageError(`cannot read ${describePath(path)}: ${errorMessage(cause)}`, { code: 'FileUnreadable', cause })
  } finally {
    await file?.close()
  }
}

interface PeekedStream {
  readonly header: Buffer
  /** The whole stream, including the header. */
  readonly chunks: AsyncIterable<Buffer>
  /** Returns the number of bytes that `chunks` has yielded. */
  readonly countBytes: () => number
}

/** A pipe can be read only once, and a copy of it would put the CA keys on this host's disk. */
async function peekHeader (source: Readable): Promise<PeekedStream> {
  const rest = source.iterator({ destroyOnReturn: false }) as AsyncIterableIterator<Buffer>
  let start = Buffer.alloc(0)
  while (start.length < HEADER_BYTES) {
    const next = await rest.next()
    if (next.done === true) break
    start = Buffer.concat([start, next.value])
  }
  let bytes = start.length
  async function * readChunks (): AsyncGenerator<Buffer> {
    yield start
    for await (const chunk of rest) {
      bytes += chunk.length
      yield chunk
    }
  }
  return { header: start.subarray(0, HEADER_BYTES), chunks: readChunks(), countBytes: () => bytes }
}

function listWarnings ({ manifest, cas }: Backup): BackupWarning[] {
  const warnings = listContentWarnings(manifest, cas)
  const problem = manifest.standalone ? findCaProblem(cas) : undefined
  if (problem === undefined) return warnings
  return [...warnings, { code: 'CaUnusable', message: `a restore needs --pki-dir or --new-ca, because ${problem}` }]
}

async function verifySnapshot (
  path: string, file: FileHandle | undefined, options: ReadOptions
): Promise<VerifiedBackup> {
  const stats = await file?.stat()
  if (file === undefined || stats?.isFile() !== true) {
    throw new UsageError('cannot verify a plain etcd snapshot from a pipe',
      { code: 'FileUnreadable', hint: 'Save it to a file first' })
  }
  if (await detectFormat(file) === 'database') {
    throw new UsageError(`cannot verify ${path}: it is a copy of etcd's database, which has no checksum`,
      { code: 'BackupInvalid', hint: 'To test it, restore it on a spare host with --no-fence' })
  }
  const { revision, etcdVersion = null } = await openSnapshot(file, 'snapshot', options)
  const message = 'a plain etcd snapshot has no CAs, so restoring it requires --pki-dir or --new-ca'
  const content = { ...UNKNOWN_CONTENT, revision: revision?.toString() ?? null, etcdVersion }
  return { path, sizeBytes: stats.size, ...content, warnings: [{ code: 'CaKeysMissing', message }] }
}
