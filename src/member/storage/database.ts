/**
 * Reads etcd's bbolt database, even while etcd is running. bbolt defines the page layout in internal/common/page.go.
 * Only meta pages have a checksum, so other pages are validated by their structure.
 */
import type { FileHandle } from 'node:fs/promises'
import { EtcdDataError, FormatError, readAt, withFile } from './data-file.ts'

const PAGE_HEADER_BYTES = 16
const BUCKET_HEADER_BYTES = 16
const ELEMENT_BYTES = 16
const BRANCH_PAGE = 0x01
const LEAF_PAGE = 0x02
const META_MAGIC = 0xed0cdaed
const META_BYTES = 64
/** bbolt uses the page size of the host that created the file. */
const PAGE_SIZES = [4_096, 8_192, 16_384, 32_768, 65_536]
/** Only membership buckets are read. This is enough for several hundred thousand removed members. */
const MAX_BUCKET_BYTES = 32 * 2 ** 20
const RETRY_TIMEOUT_MS = 5_000

interface Meta {
  readonly pageSize: number
  readonly root: bigint
  readonly pageCount: bigint
  readonly txId: bigint
}

type Items = ReadonlyMap<string, Buffer>
/** With `last-leaf`, the keys are in hexadecimal. */
type Extent = 'all' | 'last-leaf'
type PageReader = (id: bigint) => Promise<Buffer>

/**
 * Reads all keys and values of a bucket. A missing bucket is treated as empty.
 * @throws EtcdDataError if the file is missing, corrupt or inaccessible
 */
export async function readBucket (path: string, name: string): Promise<Items> {
  return readItems(path, name, 'all')
}

/**
 * Returns the revision of the last change in a database, or undefined if it has no keys. Reads only a few pages.
 * @throws EtcdDataError
 */
export async function readLastRevision (path: string): Promise<bigint | undefined> {
  // Each key begins with its revision, in big-endian order.
  const key = [...(await readItems(path, 'key', 'last-leaf')).keys()].at(-1)
  return key === undefined ? undefined : BigInt(`0x${key.slice(0, 16)}`)
}

async function readItems (path: string, name: string, extent: Extent): Promise<Items> {
  return withFile(path, async (file, size) => {
    if (size === 0) throw new FormatError('file is empty')
    const deadlineMs = performance.now() + RETRY_TIMEOUT_MS
    do {
      const meta = await readNewestMeta(file)
      const items = await readBucketItems(name, file, meta, extent).catch((error: unknown) => error as Error)
      // Retry if etcd committed during the read, because bbolt can reuse a page two transactions later.
      if ((await readNewestMeta(file)).txId !== meta.txId) continue
      if (items instanceof Error) throw items
      return items
    } while (performance.now() < deadlineMs)
    throw new EtcdDataError('DataUnavailable', path, 'file changed during every read. An etcd is using it. Retry')
  })
}

/**
 * Returns the size in bytes that etcd compares with its quota. The file is larger, because bbolt preallocates space.
 * @throws EtcdDataError
 */
export async function readDatabaseSize (path: string): Promise<number> {
  const { pageCount, pageSize } = await withFile(path, readNewestMeta)
  return Number(pageCount) * pageSize
}

async function readNewestMeta (file: FileHandle): Promise<Meta> {
  const first = parseMeta(await readAt(file, PAGE_HEADER_BYTES, META_BYTES))
  let second: Meta | undefined
  for (const pageSize of first === undefined ? PAGE_SIZES : [first.pageSize]) {
    second ??= parseMeta(await readAt(file, pageSize + PAGE_HEADER_BYTES, META_BYTES))
  }
  // bbolt alternates between the two meta pages, so one of them is always intact.
  const meta = first === undefined || (second !== undefined && second.txId > first.txId) ? second : first
  if (meta === undefined) throw new FormatError('no valid meta page')
  return meta
}

async function readBucketItems (
  name: string, file: FileHandle, { pageSize, root }: Meta, extent: Extent
): Promise<Items> {
  const readPage = createPageReader(file, pageSize)
  const bucket = (await collectItems(await readPage(root), readPage, 'all')).get(name)
  if (bucket === undefined) return new Map()
  if (bucket.length < BUCKET_HEADER_BYTES) throw new FormatError(`bucket ${name} is truncated`)
  const bucketRoot = bucket.readBigUInt64LE(0)
  // A small bucket is stored inline, in its parent.
  const page = bucketRoot === 0n ? bucket.subarray(BUCKET_HEADER_BYTES) : await readPage(bucketRoot)
  return collectItems(page, readPage, extent)
}

/** Creates a reader for one traversal, which may read each page once and at most MAX_BUCKET_BYTES in total. */
function createPageReader (file: FileHandle, pageSize: number): PageReader {
  const visited = new Set<bigint>()
  let totalBytes = 0
  return async id => {
    if (visited.has(id)) throw new FormatError(`page ${id} is referenced more than once`)
    visited.add(id)
    const start = Number(id) * pageSize
    const read = async (length: number): Promise<Buffer> => {
      const bytes = Number.isSafeInteger(start) ? await readAt(file, start, length) : undefined
      if (bytes?.length !== length) throw new FormatError(`page ${id} extends past the end of the file`)
      return bytes
    }
    const page = await read(pageSize)
    if (page.readBigUInt64LE(0) !== id) throw new FormatError(`page ${id} has an invalid header`)
    const length = (page.readUInt32LE(12) + 1) * pageSize
    totalBytes += length
    if (totalBytes > MAX_BUCKET_BYTES) throw new FormatError(`page ${id} exceeds the bucket size limit`)
    return length === pageSize ? page : read(length)
  }
}

function parseMeta (meta: Buffer): Meta | undefined {
  if (meta.length < META_BYTES || meta.readUInt32LE(0) !== META_MAGIC) return undefined
  const pageSize = meta.readUInt32LE(8)
  if (meta.readBigUInt64LE(56) !== fnv1a(meta.subarray(0, 56)) || !PAGE_SIZES.includes(pageSize)) return undefined
  return {
    pageSize, root: meta.readBigUInt64LE(16), pageCount: meta.readBigUInt64LE(40), txId: meta.readBigUInt64LE(48)
  }
}

function fnv1a (bytes: Buffer): bigint {
  let hash = 0xcbf29ce484222325n
  for (const byte of bytes) hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n)
  return hash
}

/** Collects the keys and values of the tree below a page. */
async function collectItems (
  page: Buffer, readPage: PageReader, extent: Extent, items = new Map<string, Buffer>()
): Promise<Items> {
  if (page.length < PAGE_HEADER_BYTES) throw new FormatError('inline page is truncated')
  const id = page.readBigUInt64LE(0)
  const type = page.readUInt16LE(8)
  const count = page.readUInt16LE(10)
  const label = id === 0n ? 'inline page' : `page ${id}`
  const elementsEnd = PAGE_HEADER_BYTES + count * ELEMENT_BYTES
  const isBranch = type === BRANCH_PAGE && count > 0
  if ((!isBranch && type !== LEAF_PAGE) || elementsEnd > page.length) {
    throw new FormatError(`${label} has an invalid header`)
  }
  let dataEnd = elementsEnd
  for (let offset = PAGE_HEADER_BYTES; offset < elementsEnd; offset += ELEMENT_BYTES) {
    if (isBranch) {
      const isWanted = extent === 'all' || offset + ELEMENT_BYTES === elementsEnd
      if (isWanted) await collectItems(await readPage(page.readBigUInt64LE(offset + 8)), readPage, extent, items)
      continue
    }
    const keyStart = offset + page.readUInt32LE(offset + 4)
    const keyEnd = keyStart + page.readUInt32LE(offset + 8)
    const valueEnd = keyEnd + page.readUInt32LE(offset + 12)
    // bbolt packs keys and values back to back. Overlapping keys could multiply the memory that a page needs.
    if (keyStart !== dataEnd || keyEnd === keyStart || valueEnd > page.length) {
      throw new FormatError(`${label} has an invalid element`)
    }
    items.set(page.toString(extent === 'all' ? 'utf8' : 'hex', keyStart, keyEnd), page.subarray(keyEnd, valueEnd))
    dataEnd = valueEnd
  }
  return items
}
