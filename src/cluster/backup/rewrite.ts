/** Removes keys from a backup. Works on tar entries, so it also keeps those that this version does not know. */
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { Readable } from 'node:stream'
import type { Writable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { isDeepStrictEqual } from 'node:util'
import { createGunzip } from 'node:zlib'
import * as tar from 'tar-stream'
import * as durable from '../../lib/durable.ts'
import { ignoreCodes, LockkeeperError } from '../../lib/errors.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { createExtract, MAX_TEXT_BYTES, readEntries } from './archive.ts'
import { CHUNK_BYTES, readFromStart } from './chunks.ts'
import { createGuardedStream } from './disk-guard.ts'
import { gzip } from './gzip.ts'

export interface ArchiveEntry {
  readonly name: string
  /** The SHA-256 digest of the content. */
  readonly digest: string
  /** The content of an entry named `*.key`. It is empty if that is too large for a key. */
  readonly key: string | undefined
}

/**
 * Reads a whole archive in bounded memory, and lists its entries in order.
 * @throws UsageError with the code `BackupInvalid` if it is damaged or truncated
 */
export async function listEntries (path: string): Promise<ArchiveEntry[]> {
  return digestEntries(openArchive(path))
}

/**
 * Replaces an archive atomically with one that has only some of its entries. Hold the lock of its directory.
 * @param entries from {@link listEntries}
 * @throws Error if the copy cannot be written, or differs when it is read back. The archive is then unchanged.
 */
export async function rewriteArchive (
  path: string, entries: readonly ArchiveEntry[], isKept: (entry: ArchiveEntry) => boolean, memberDir: MemberDir
): Promise<void> {
  await durable.streamFile(path, async file => {
    const destination = createGuardedStream(file, memberDir, 'the disk has no room for a second copy')
    await copyArchive(path, destination, entries.map(isKept))
    const written = await digestEntries(readFromStart(file.fd)).catch(ignoreCodes('BackupInvalid'))
    if (isDeepStrictEqual(written, entries.filter(isKept))) return
    throw new LockkeeperError('its copy failed verification', { code: 'VerificationFailed' })
  })
}

function openArchive (path: string): Readable {
  return createReadStream(path, { highWaterMark: CHUNK_BYTES })
}

async function digestEntries (source: Readable): Promise<ArchiveEntry[]> {
  const entries: ArchiveEntry[] = []
  for await (const { name, size, chunks } of readEntries(source, undefined)) {
    const isKey = name.endsWith('.key')
    const hash = createHash('sha256')
    const content: Buffer[] = []
    for await (const chunk of chunks) {
      hash.update(chunk)
      if (isKey && size <= MAX_TEXT_BYTES) content.push(chunk)
    }
    entries.push({ name, digest: hash.digest('hex'), key: isKey ? Buffer.concat(content).toString() : undefined })
  }
  return entries
}

/** @param selection says for each entry, in order, whether to copy it */
async function copyArchive (path: string, destination: Writable, selection: readonly boolean[]): Promise<void> {
  const extract = createExtract()
  const pack = tar.pack()
  const copyEntries = async (): Promise<void> => {
    let index = 0
    for await (const entry of extract) {
      if (selection[index++] === false) entry.resume()
      else await pipeline(entry as AsyncIterable<Buffer>, pack.entry(entry.header) as unknown as Writable)
    }
    pack.finalize()
  }
  const tarball = Readable.from(pack, { objectMode: false })
  try {
    await Promise.all([
      pipeline(openArchive(path), createGunzip({ chunkSize: CHUNK_BYTES }), extract as unknown as Writable),
      copyEntries(),
      pipeline(Readable.from(gzip(tarball), { objectMode: false }), destination)
    ])
  } catch (error) {
    // A failure of the destination aborts the other pipelines, which can reject first.
    const cause = destination.errored ?? error
    extract.destroy()
    destination.destroy()
    throw cause
  }
}
