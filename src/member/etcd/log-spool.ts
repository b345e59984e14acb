/**
 * Buffers a child's output in an unlinked file. etcd logs synchronously, so it would block on a pipe if the parent
 * stopped reading. Writes to a file never wait for the reader, and the kernel frees the file when both processes have
 * exited.
 */
import { randomUUID } from 'node:crypto'
// eslint-disable-next-line no-restricted-imports -- the spool is deleted as soon as it is open
import { closeSync, ftruncateSync, openSync, readSync, statfsSync, unlinkSync } from 'node:fs'
import { join } from 'node:path'
import { StringDecoder } from 'node:string_decoder'
import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import { LockkeeperError } from '../../lib/errors.ts'

const POLL_INTERVAL_MS = 200
const CHUNK_BYTES = 64 * 1_024
const TRUNCATE_AFTER_BYTES = 2 ** 20
const MIN_FREE_BYTES = 4 * TRUNCATE_AFTER_BYTES
/** Longer lines are split, so that output without newlines cannot exhaust memory. */
const MAX_LINE_LENGTH = 2 ** 20

/**
 * Creates a spool file in the first writable directory, preferring directories with free space.
 * @returns a file descriptor in append mode, to pass to the child and to {@link followSpool}
 * @throws LockkeeperError if no directory is writable
 */
export function openSpool (directories: readonly string[]): number {
  let cause: unknown
  for (const directory of [...directories.filter(hasFreeSpace), ...directories]) {
    const path = join(directory, `lockkeeper-${randomUUID()}.log`)
    try {
      // eslint-disable-next-line no-restricted-syntax -- see the import of `unlinkSync`
      const fd = openSync(path, 'ax+', 0o600)
      unlinkSync(path)
      return fd
    } catch (error) {
      cause = error
    }
  }
  throw new LockkeeperError(`cannot create a buffer for etcd's log: none of ${directories.join(', ')} is writable`,
    { code: 'NoWritableTempDir', cause, hint: 'Set TMPDIR to a writable directory' })
}

function hasFreeSpace (directory: string): boolean {
  try {
    const { bavail, bsize } = statfsSync(directory)
    return bavail * bsize >= MIN_FREE_BYTES
  } catch {
    return false // This only ranks the directories. openSpool reports the error if none is usable.
  }
}

/** Passes each line of a spool to `onLine` until `exited` has settled and the spool is drained, then closes it. */
export async function followSpool (
  fd: number, exited: Promise<unknown>, onLine: (line: string) => void
): Promise<void> {
  const decoder = new StringDecoder()
  let partial = ''
  try {
    for await (const chunk of readChunks(fd, exited)) {
      const lines = (partial + decoder.write(chunk)).split('\n')
      partial = lines.pop() ?? ''
      if (partial.length >= MAX_LINE_LENGTH) {
        lines.push(partial)
        partial = ''
      }
      for (const line of lines) onLine(line)
    }
    if (partial !== '') onLine(partial)
  } finally {
    closeSync(fd)
  }
}

/** Yields new output as it arrives. The buffer is reused, so each chunk is valid only until the next is requested. */
async function * readChunks (fd: number, exited: Promise<unknown>): AsyncGenerator<Buffer> {
  const state = { hasExited: false, wake: (): void => undefined }
  void Promise.allSettled([exited]).then(() => {
    state.hasExited = true
    state.wake()
  })
  const buffer = Buffer.alloc(CHUNK_BYTES)
  for (let position = 0; ;) {
    const length = readSync(fd, buffer, 0, CHUNK_BYTES, position)
    if (length > 0) {
      position += length
      yield buffer.subarray(0, length)
      await yieldToEventLoop()
      continue
    }
    if (state.hasExited) return
    // As with logrotate's copytruncate, a write between the last read and the truncation is lost. Both calls are
    // synchronous to keep that window to microseconds.
    if (position >= TRUNCATE_AFTER_BYTES) {
      ftruncateSync(fd)
      position = 0
    }
    await new Promise<void>(resolve => {
      state.wake = resolve
      setTimeout(resolve, POLL_INTERVAL_MS).unref()
    })
  }
}
