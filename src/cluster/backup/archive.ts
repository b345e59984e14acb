/**
 * The backup format: an ordinary .tar.gz, so that `tar` and `etcdutl` can restore it without Lockkeeper. It contains
 * `manifest.json`, the CAs in the layout of a member directory, and `snapshot.db` exactly as etcd sent it.
 * gzip's CRC covers the whole archive, and etcd's SHA-256 trailer covers the snapshot.
 */
import { createHash } from 'node:crypto'
import { posix } from 'node:path'
import { Readable, Writable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { createGunzip } from 'node:zlib'
import * as tar from 'tar-stream'
import { TOKEN_ID } from '../../api/tokens/record.ts'
import { filterSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { errorMessage, UsageError } from '../../lib/errors.ts'
import { BOOLEAN, HEX_ID, jsonParser, NUMBER, STRING, STRINGS, TEXTS, UINT64 } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import { FENCE_NOTICE } from '../../member/fencing/notice.ts'
import { CA_ENTRY_NAMES, fromBackupEntries, toBackupEntries } from '../../pki/trust/backup.ts'
import type { Trust } from '../../pki/trust/trust.ts'
import { CHUNK_BYTES } from './chunks.ts'
import type { ChunkWriter } from './disk-guard.ts'
import { gzip } from './gzip.ts'

const BACKUP_MANIFEST = {
  type: 'object',
  properties: {
    createdAt: { type: 'string', format: 'date-time' },
    node: STRING,
    clusterId: HEX_ID,
    /** At most the snapshot's revision, because it is read just before the snapshot. */
    revision: UINT64,
    /** Such as `3.6.17`. */
    etcdVersion: STRING,
    standalone: BOOLEAN,
    members: {
      type: 'array',
      items: { type: 'object', properties: { name: STRING, peerUrls: STRINGS }, required: ['name', 'peerUrls'] }
    },
    /** The URLs of the join API. */
    servers: STRINGS,
    /** The notices that the cluster publishes. They show a restore which clusters are related to this one. */
    notices: { type: 'array', items: FENCE_NOTICE },
    /** During a rotation of the CAs, the clients that still depend on the old one. */
    unrotatedClients: TEXTS,
    /** The IDs of the valid viewer tokens, so that the plan of a restore can name them. */
    viewerTokenIds: { type: 'array', items: TOKEN_ID },
    /** As stored in etcd, without defaults. Invalid ones are dropped when they are read. */
    settings: { type: 'object' },
    /** The size of `snapshot.db`, including its checksum. */
    snapshotBytes: NUMBER
  },
  required: [
    'createdAt', 'node', 'clusterId', 'revision', 'etcdVersion', 'standalone', 'members', 'servers', 'settings',
    'snapshotBytes'
  ]
} as const

export interface BackupManifest extends FromSchema<typeof BACKUP_MANIFEST> {
  readonly settings: Settings
}

export interface Backup {
  readonly manifest: BackupManifest
  readonly cas: Trust
}

export interface ReadOptions {
  /** Receives `snapshot.db`, and is then ended. Its content is unverified until {@link readArchive} resolves. */
  readonly snapshot?: Writable | undefined
  /** Receives the same bytes as `snapshot`. */
  readonly copy?: ChunkWriter | undefined
  readonly signal?: AbortSignal | undefined
  /** Called with the number of snapshot bytes that have been read so far. */
  readonly onProgress?: ((bytes: number, totalBytes: number) => void) | undefined
}

/** Increment this for a change that older versions would misread. They ignore unknown fields and entries. */
const FORMAT_VERSION = 1
const MANIFEST = 'manifest.json'
const SNAPSHOT = 'snapshot.db'
const TEXT_ENTRIES: readonly string[] = [MANIFEST, ...CA_ENTRY_NAMES]
export const MAX_TEXT_BYTES = 1024 ** 2
const CHECKSUM_BYTES = 32
/** An archive that `tar` has repacked can have its entries in any order. */
const HEAD_HINT = 'To read all of it, run `lockkeeper backup verify` with that file'

const parseFormatVersion = jsonParser({
  type: 'object', properties: { formatVersion: NUMBER }, required: ['formatVersion']
})
const parseFields = jsonParser(BACKUP_MANIFEST)

/**
 * Streams an archive to `destination`, and ends it. Memory use does not depend on the size of the snapshot.
 * @param snapshot must yield exactly `manifest.snapshotBytes` bytes
 * @throws UsageError with the code `BackupInvalid` if the snapshot does not match its checksum
 * @throws the error of `snapshot` or `destination`, or an AbortError
 */
export async function writeArchive (
  destination: Writable, { manifest, cas }: Backup, snapshot: AsyncIterable<Buffer>,
  signal?: AbortSignal
): Promise<void> {
  const pack = tar.pack()
  const header = { mode: 0o600, mtime: new Date(manifest.createdAt) }
  pack.entry({ ...header, name: MANIFEST },
    `${JSON.stringify({ formatVersion: FORMAT_VERSION, ...manifest }, undefined, 2)}\n`)
  for (const [name, text] of toBackupEntries(cas)) pack.entry({ ...header, name }, text)
  const entry = pack.entry({ ...header, name: SNAPSHOT, size: manifest.snapshotBytes })
  pack.finalize()
  // This stream handles the errors of `pack` even if `gzip` never starts.
  const tarball = Readable.from(pack, { objectMode: false })
  await Promise.all([
    pipeline(Readable.from(gzip(tarball), { objectMode: false }), destination, { signal }),
    pipeline(verifySnapshot(snapshot, manifest.snapshotBytes, {}), entry as unknown as Writable)
  ]).catch((error: unknown) => {
    // A failure of the destination aborts the second pipeline, which can reject first.
    throw destination.errored ?? error
  })
}

/**
 * Reads and verifies a whole archive. Never writes to a path that the archive names.
 * @throws UsageError with the code `BackupInvalid` if it is damaged, truncated or not a backup
 * @throws the error of `source` or `options.snapshot`, or an AbortError
 */
export async function readArchive (source: Readable, options: ReadOptions = {}): Promise<Backup> {
  const texts = new Map<string, string>()
  let snapshotBytes: number | undefined
  try {
    for await (const { name, size, chunks } of readEntries(source, options.signal)) {
      if (texts.has(name) || (name === SNAPSHOT && snapshotBytes !== undefined)) throw invalid(`${name} appears twice`)
      if (name === SNAPSHOT) {
        snapshotBytes = size
        const sink = options.snapshot ?? discard()
        await pipeline(verifySnapshot(chunks, size, options), sink, { signal: options.signal })
      } else if (TEXT_ENTRIES.includes(name)) {
        texts.set(name, await readText(name, size, chunks))
        // Reject an unsupported format before reading gigabytes.
        if (name === MANIFEST) parseManifest(texts.get(name))
      } else {
        await pipeline(chunks, discard())
      }
    }
    const manifest = parseManifest(texts.get(MANIFEST))
    if (snapshotBytes !== manifest.snapshotBytes) throw invalid(`${SNAPSHOT} is missing or has the wrong size`)
    return { manifest, cas: fromBackupEntries(texts) }
  } catch (error) {
    options.snapshot?.destroy()
    throw error
  }
}

/**
 * Reads the manifest and the CAs, and destroys `source`. It stops at the snapshot, which {@link writeArchive} puts
 * last, so it verifies no checksum.
 * @throws the same errors as {@link readArchive}
 */
export async function readHead (source: Readable): Promise<Backup> {
  const texts = new Map<string, string>()
  try {
    for await (const { name, size, chunks } of readEntries(source, undefined)) {
      if (name === SNAPSHOT || (texts.size === 0 && name !== MANIFEST)) break
      if (TEXT_ENTRIES.includes(name)) texts.set(name, await readText(name, size, chunks))
      else await pipeline(chunks, discard())
    }
    if (!texts.has(MANIFEST)) throw invalid(`it does not begin with ${MANIFEST}`, undefined, HEAD_HINT)
    return { manifest: parseManifest(texts.get(MANIFEST)), cas: fromBackupEntries(texts) }
  } finally {
    source.destroy()
  }
}

interface Entry {
  readonly name: string
  readonly size: number
  /** Must be consumed before the next entry is requested. */
  readonly chunks: AsyncIterable<Buffer>
}

/** Creates a parser of tar. A directory has no content, but tar-stream 3.3 would wait for as much as its size says. */
export function createExtract (): tar.Extract {
  return tar.extract().on('entry', header => {
    if (header.type === 'directory') header.size = 0
  })
}

/** Yields the entries of a .tar.gz, and completes only after gzip has checked its CRC. */
export async function * readEntries (source: Readable, signal: AbortSignal | undefined): AsyncGenerator<Entry> {
  // A pipeline destroys all of its streams with the same error, so record whether it began in the source.
  let sourceError: Error | undefined
  const gunzip = createGunzip({ chunkSize: CHUNK_BYTES })
  const extract = createExtract()
  source.once('error', error => { if (!gunzip.destroyed && !extract.destroying) sourceError = error })
  const rethrow = (cause: unknown): never => {
    signal?.throwIfAborted()
    throw sourceError ?? invalid(`it is damaged, truncated or not a .tar.gz file (${errorMessage(cause)})`, cause)
  }
  async function * classify<T> (items: AsyncIterable<T>): AsyncGenerator<T> {
    try {
      for await (const item of items) yield item
    } catch (error) {
      rethrow(error)
    }
  }
  const piped = pipeline(source, gunzip, extract as unknown as Writable, { signal })
  piped.catch(() => undefined) // The iterators report the same error first.
  for await (const entry of classify(extract)) {
    const { name, size } = entry.header
    yield { name: posix.normalize(name), size, chunks: classify(entry as AsyncIterable<Buffer>) }
  }
  await piped.catch(rethrow)
}

/**
 * Reads a plain snapshot or database.
 * @param hasChecksum false for a database, which cannot be verified
 * @returns the hexadecimal SHA-256 digest of the whole file
 * @throws the same errors as {@link readArchive}
 */
export async function readSnapshot (
  source: Readable, size: number, hasChecksum: boolean, options: ReadOptions
): Promise<string> {
  const hash = createHash('sha256')
  const chunks = hasChecksum ? verifySnapshot(source, size, options) : source
  for await (const chunk of chunks) {
    options.signal?.throwIfAborted()
    hash.update(chunk as Buffer)
  }
  return hash.digest('hex')
}

/** Passes a snapshot through, and checks the SHA-256 digest that etcd appends to it. */
async function * verifySnapshot (
  chunks: AsyncIterable<Buffer>, size: number, { copy, onProgress }: ReadOptions
): AsyncGenerator<Buffer> {
  const hash = createHash('sha256')
  const trailer: Buffer[] = []
  let offset = 0
  for await (const chunk of chunks) {
    const dataBytes = Math.max(0, size - CHECKSUM_BYTES - offset)
    hash.update(chunk.subarray(0, dataBytes))
    if (dataBytes < chunk.length) trailer.push(chunk.subarray(dataBytes))
    offset += chunk.length
    await copy?.(chunk)
    yield chunk
    onProgress?.(offset, size)
  }
  if (!hash.digest().equals(Buffer.concat(trailer))) throw invalid('the snapshot does not match its SHA-256 checksum')
}

async function readText (name: string, size: number, chunks: AsyncIterable<Buffer>): Promise<string> {
  if (size > MAX_TEXT_BYTES) throw invalid(`${name} is too large`)
  return (await buffer(chunks)).toString()
}

function parseManifest (text: string | undefined): BackupManifest {
  if (text === undefined) {
    throw new UsageError(`cannot read the backup: it has no ${MANIFEST}, so \`lockkeeper backup\` did not create it`, {
      code: 'BackupInvalid',
      hint: 'If it contains an etcd snapshot, as an archive from `k0s backup` does, extract that with `tar` and ' +
        'restore it'
    })
  }
  const version = parseFormatVersion(text)?.formatVersion
  if (version !== undefined && version !== FORMAT_VERSION) {
    throw new UsageError(`cannot read the backup: its format version is ${version}, and this version of Lockkeeper ` +
      `supports only ${FORMAT_VERSION}`, { code: 'BackupInvalid', hint: 'Upgrade Lockkeeper' })
  }
  const fields = parseFields(text)
  if (version === undefined || fields === undefined) throw invalid(`${MANIFEST} is malformed`)
  Reflect.deleteProperty(fields, 'formatVersion')
  return { ...fields, settings: filterSettings({ ...fields.settings }) }
}

function discard (): Writable {
  return new Writable({ write (_chunk, _encoding, done) { done() } })
}

function invalid (reason: string, cause?: unknown, hint = 'Use another backup'): UsageError {
  return new UsageError(`cannot read the backup: ${reason}`, { code: 'BackupInvalid', cause, hint })
}
