/** Verifies a backup as a restore does, but needs no cluster, and writes only temporary copies of the database. */
import { open } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { addAbortSignal, Readable } from 'node:stream'
import { errorMessage, LockkeeperError, UsageError } from '../../lib/errors.ts'
import { selectBinary } from '../../member/etcd/binary.ts'
import { readSnapshotCluster } from '../../member/storage/local-member.ts'
import { findCaProblem } from '../../pki/trust/validation.ts'
import { readArchive } from '../backup/archive.ts'
import type { Backup, ReadOptions } from '../backup/archive.ts'
import { checkDatabase, withDatabaseCheck } from '../backup/check.ts'
import type { CheckOptions } from '../backup/check.ts'
import { CHUNK_BYTES } from '../backup/chunks.ts'
import { createScratchWriter, openScratchFile } from '../backup/disk-guard.ts'
import { listContentWarnings, summarizeBackup, UNKNOWN_CONTENT } from '../backup/summary.ts'
import type { BackupSummary, BackupWarning } from '../backup/summary.ts'
import { withTrialDir } from '../bootstrap/trial.ts'
import { describePath, detectFormat, HEADER_BYTES, invalidBackup, isArchive, requirePipedStdin } from './formats.ts'
import { openSnapshot } from './source.ts'
import { rehearseRestore } from './stage.ts'

export interface VerifyOptions extends CheckOptions, Pick<ReadOptions, 'onProgress'> {
  /** The etcd that this host's services run, if any. */
  readonly installedEtcd?: string | undefined
}

export interface VerifiedBackup extends BackupSummary {
  readonly warnings: readonly BackupWarning[]
}

/**
 * Reads a whole archive or etcd snapshot, and checks its checksums and its database, and starts etcd on that.
 * @param path a file, or `-` for stdin
 * @throws UsageError with the code `BackupInvalid` or `FileUnreadable`
 */
export async function verifyBackup (path: string, given: VerifyOptions): Promise<VerifiedBackup> {
  const options: VerifyOptions = { ...given, rehearse: async (file, etcdutl) => rehearse(file, etcdutl, given) }
  let file: FileHandle | undefined
  try {
    file = path === '-' ? undefined : await open(path)
    const source = file?.createReadStream({ highWaterMark: CHUNK_BYTES, autoClose: false }) ?? requirePipedStdin()
    const { header, chunks, countBytes } = await peekHeader(addAbortSignal(given.signal, source))
    if (!isArchive(header)) {
      if (file !== undefined && (await file.stat()).isFile()) return await verifySnapshot(path, file, options)
      return await verifyPipedSnapshot(path, chunks, options)
    }
    const [backup, warnings] = await withDatabaseCheck(options, async copy =>
      readArchive(Readable.from(chunks, { objectMode: false }), { ...options, copy }))
    if (backup.manifest.standalone && backup.cas.ca === undefined) {
      throw invalidBackup('it lacks the certificate of the etcd CA. Extract snapshot.db with `tar`, and restore that')
    }
    return { ...summarizeBackup(path, countBytes(), backup), warnings: [...warnings, ...listWarnings(backup)] }
  } catch (cause) {
    given.signal.throwIfAborted()
    if (cause instanceof LockkeeperError) throw cause
    throw new UsageError(`cannot read ${describePath(path)}: ${errorMessage(cause)}`, { code: 'FileUnreadable', cause })
  } finally {
    await file?.close()
  }
}

async function rehearse (
  { fd }: FileHandle, etcdutl: string, { installedEtcd, scratchDir, signal }: VerifyOptions
): Promise<void> {
  // The file may have no name.
  const path = `/proc/${process.pid}/fd/${fd}`
  const { path: etcdBinary } = await selectBinary(installedEtcd, (await readSnapshotCluster(path)).version)
  await withTrialDir(scratchDir, async directory => rehearseRestore(path, { etcdBinary, etcdutl }, directory, signal))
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

async function verifyPipedSnapshot (
  path: string, chunks: AsyncIterable<Buffer>, options: VerifyOptions
): Promise<VerifiedBackup> {
  let file: FileHandle | undefined
  const rethrow = (cause: unknown): never => {
    throw new UsageError(`cannot copy the snapshot to ${options.scratchDir}: ${errorMessage(cause)}`,
      { code: 'FileUnreadable', cause, hint: 'Set TMPDIR to a writable directory with room for it' })
  }
  try {
    file = await openScratchFile(options.scratchDir).catch(rethrow)
    const append = createScratchWriter(file)
    for await (const chunk of chunks) await append(chunk).catch(rethrow)
    return await verifySnapshot(path, file, options)
  } finally {
    await file?.close()
  }
}

async function verifySnapshot (path: string, file: FileHandle, options: VerifyOptions): Promise<VerifiedBackup> {
  if (await detectFormat(file) === 'database') {
    throw new UsageError(`cannot verify ${describePath(path)}: it is a copy of etcd's database, which has no checksum`,
      { code: 'BackupInvalid', hint: 'To test it, restore it on a spare host with --no-fence' })
  }
  const { revision, etcdVersion = null } = await openSnapshot(file, 'snapshot', options)
  const message = 'a plain etcd snapshot has no CAs, so restoring it requires --pki-dir or --new-ca'
  const content = { ...UNKNOWN_CONTENT, revision: revision?.toString() ?? null, etcdVersion }
  const warnings = [...await checkDatabase(file, options), { code: 'CaKeysMissing', message }]
  return { path, sizeBytes: (await file.stat()).size, ...content, warnings }
}
