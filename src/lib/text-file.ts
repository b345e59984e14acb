/** The one reader for the files that people give us: tokens, passwords, configuration and PEM. */
import { createReadStream } from 'node:fs'
import { legacyHookDecode } from '@exodus/bytes/encoding-lite.js'
import { LockkeeperError } from './errors.ts'

/** The largest of these files, a system's bundle of CAs, has a quarter of this size. */
const MAX_BYTES = 1024 * 1024

/** Reads a file or a pipe as text; see {@link readText}. */
export async function readTextFile (path: string): Promise<string> {
  return readText(createReadStream(path), path)
}

/**
 * Reads a stream as UTF-8, or as UTF-16 if its byte order mark says so. The mark is dropped.
 * @param name names the source in an error
 * @throws LockkeeperError as soon as the stream exceeds 1 MiB
 */
export async function readText (stream: AsyncIterable<Buffer>, name: string): Promise<string> {
  const chunks: Buffer[] = []
  let size = 0
  for await (const chunk of stream) {
    size += chunk.length
    if (size > MAX_BYTES) {
      throw new LockkeeperError(`${name} is larger than 1 MiB`, { hint: 'Check that it is the right file' })
    }
    chunks.push(chunk)
  }
  return legacyHookDecode(Buffer.concat(chunks))
}
