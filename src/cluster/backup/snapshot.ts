/** Streams a member's database with etcd's Snapshot call, which needs no quorum. */
import { addAbortSignal } from 'node:stream'
import type { ISnapshotResponse } from 'etcd3'
import type { Endpoint } from '../../etcd/client/endpoint.ts'
import { errorMessage, LockkeeperError } from '../../lib/errors.ts'

/** etcd follows the database with its SHA-256 digest, which `remaining_bytes` does not count (etcd 3.4 to 3.6). */
const CHECKSUM_BYTES = 32
const STALL_TIMEOUT_MS = 30_000

export interface Snapshot {
  /** The total length of `chunks`, including the checksum. */
  readonly sizeBytes: number
  /** etcd sends no faster than these are consumed. */
  readonly chunks: AsyncIterable<Buffer>
}

/**
 * Opens a snapshot, runs `consume`, and closes the call. There is no overall deadline, because databases vary in size.
 * @param stallTimeoutMs limits each wait for etcd. Time spent in the consumer does not count.
 * @throws LockkeeperError with the code `SnapshotFailed` if the call fails, stalls or is aborted. So does `chunks`.
 */
export async function withSnapshot<T> (
  endpoint: Endpoint, signal: AbortSignal, consume: (snapshot: Snapshot) => Promise<T>,
  stallTimeoutMs = STALL_TIMEOUT_MS
): Promise<T> {
  const failure = (reason: string, cause?: unknown): Error => new LockkeeperError(`the snapshot from ${endpoint.url} ` +
    `failed: ${reason}`, { code: 'SnapshotFailed', cause, hint: 'Check that etcd is running, or use another node' })
  const opened = await endpoint.download('Maintenance', 'Snapshot')
  if (!opened.ok) throw failure(opened.failure.message)
  // Canceling the call emits an error, possibly after the iterator has stopped listening.
  const call = opened.value.on('error', () => undefined)
  const replies = call[Symbol.asyncIterator]() as AsyncIterator<ISnapshotResponse, undefined>
  const next = async (): Promise<ISnapshotResponse | undefined> => {
    const timer = setTimeout(() => call.destroy(new Error(`no data for ${stallTimeoutMs / 1_000} s`)), stallTimeoutMs)
    try {
      return (await replies.next()).value
    } catch (error) {
      throw failure(errorMessage(error), error)
    } finally {
      clearTimeout(timer)
    }
  }
  async function * readChunks (first: ISnapshotResponse): AsyncGenerator<Buffer> {
    for (let reply: typeof first | undefined = first; reply !== undefined; reply = await next()) yield reply.blob
  }
  try {
    addAbortSignal(signal, call)
    const first = await next()
    if (first === undefined) throw failure('the response is empty')
    const sizeBytes = first.blob.length + Number(first.remaining_bytes) + CHECKSUM_BYTES
    return await consume({ sizeBytes, chunks: readChunks(first) })
  } finally {
    // An open snapshot holds a read transaction, which blocks defragmentation.
    call.cancel()
    call.destroy()
  }
}
