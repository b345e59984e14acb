/**
 * Compresses on several threads, as pigz does. Each block is deflated by itself and ends on a byte boundary, so the
 * blocks join into one gzip member (RFC 1952). With a member for each block, a truncated file could pass `gzip -t`.
 */
import { promisify } from 'node:util'
import { constants, crc32, deflateRaw } from 'node:zlib'
import { CHUNK_BYTES } from './chunks.ts'

/** Node has four threads for zlib, files and DNS, and a server that takes a backup needs one for the others. */
const THREADS = 3
/** The magic number and the method, then no flags and no time, the fastest level, and Unix. */
const HEADER = Buffer.from([0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 4, 3])
/** An empty deflate block that is marked as the last (RFC 1951). */
const LAST_BLOCK = Buffer.from([3, 0])
const DEFLATE_OPTIONS = { level: constants.Z_BEST_SPEED, finishFlush: constants.Z_SYNC_FLUSH, chunkSize: CHUNK_BYTES }

const deflate = promisify(deflateRaw)

/** Yields `chunks` in the gzip format, in bounded memory. If `chunks` fails, the output lacks gzip's trailer. */
export async function * gzip (chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  const running: Array<Promise<Buffer>> = []
  let checksum = 0
  let sizeBytes = 0
  yield HEADER
  for await (const block of joinIntoBlocks(chunks)) {
    const deflated = deflate(block, DEFLATE_OPTIONS)
    deflated.catch(() => undefined) // The error is thrown in its turn.
    running.push(deflated)
    checksum = crc32(block, checksum)
    sizeBytes += block.length
    if (running.length === THREADS) yield * running.splice(0, 1)
  }
  yield * running
  const trailer = Buffer.alloc(8)
  trailer.writeUInt32LE(checksum, 0)
  trailer.writeUInt32LE(sizeBytes % 2 ** 32, 4)
  yield Buffer.concat([LAST_BLOCK, trailer])
}

async function * joinIntoBlocks (chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  const parts: Buffer[] = []
  let bytes = 0
  for await (const chunk of chunks) {
    parts.push(chunk)
    bytes += chunk.length
    if (bytes < CHUNK_BYTES) continue
    yield Buffer.concat(parts.splice(0))
    bytes = 0
  }
  if (bytes > 0) yield Buffer.concat(parts)
}
