/** Reads backups in chunks that are large enough to keep Node's threads busy. */
import { createReadStream, read } from 'node:fs'
import type { Readable } from 'node:stream'

/** Each chunk is a round trip to another thread. Larger ones pile up between garbage collections. */
export const CHUNK_BYTES = 512 * 1024

/** Even with `autoClose: false`, a stream that is destroyed would close the descriptor behind its owner's back. */
const WITHOUT_CLOSE = { read, close: (_fd: number, done: () => void) => { done() } }

/** Streams an open file from its start, and leaves it open. */
export function readFromStart (fd: number): Readable {
  return createReadStream('', { fd, start: 0, highWaterMark: CHUNK_BYTES, fs: WITHOUT_CLOSE })
}
