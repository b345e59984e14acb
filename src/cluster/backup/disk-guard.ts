/** Writes large files beside a serving member, without stalling it or filling its disk. */
import { randomUUID } from 'node:crypto'
// eslint-disable-next-line no-restricted-imports -- a scratch file is deleted as soon as it is open
import { open, rm } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { Writable } from 'node:stream'
import { LockkeeperError } from '../../lib/errors.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { findExistingAncestor, MIN_FREE_BYTES, readFreeSpace } from '../../member/storage/disk.ts'

/** Flushing gigabytes at once would stall etcd's own fsync calls on the same disk, and could cause an election. */
const FLUSH_BYTES = 8 * 1024 ** 2

/** Appends to a file. Calls must not overlap. */
export type ChunkWriter = (chunk: Buffer) => Promise<void>

/**
 * Returns a stream that appends to `file`, and leaves it open. The stream fails with the code `InsufficientDiskSpace`
 * before the file fills the member's file system, because etcd exits if it cannot write.
 * @param refusal the message of that error
 */
export function createGuardedStream (file: FileHandle, memberDir: MemberDir | undefined, refusal: string): Writable {
  const isFilling = async (): Promise<boolean> => memberDir !== undefined && isFillingMemberDisk(file, memberDir)
  const append = createGuardedWriter(file, isFilling, refusal)
  return new Writable({
    highWaterMark: FLUSH_BYTES, // The source keeps working during a flush.
    write (chunk: Buffer, _encoding, done) { append(chunk).then(() => done(), done) }
  })
}

/** Creates a file that has no name, so that not even a crash leaves its content behind. */
export async function openScratchFile (directory: string): Promise<FileHandle> {
  const path = join(directory, `lockkeeper-${randomUUID()}`)
  // eslint-disable-next-line no-restricted-syntax -- see the import of `rm`
  const file = await open(path, 'wx+', 0o600)
  await rm(path)
  return file
}

/** Like {@link createGuardedStream}, but fills no file system, because any may be etcd's. */
export function createScratchWriter (file: FileHandle): ChunkWriter {
  return createGuardedWriter(file, async () => isAlmostFull(`/proc/self/fd/${file.fd}`), 'the disk is almost full')
}

function createGuardedWriter (file: FileHandle, isFilling: () => Promise<boolean>, refusal: string): ChunkWriter {
  let unflushedBytes = 0
  return async chunk => {
    await file.appendFile(chunk)
    unflushedBytes += chunk.length
    if (unflushedBytes < FLUSH_BYTES) return
    unflushedBytes = 0
    await file.datasync()
    if (await isFilling()) throw new LockkeeperError(refusal, { code: 'InsufficientDiskSpace' })
  }
}

/** Compares free space, not device numbers, which differ within one Btrfs or overlay file system. */
async function isFillingMemberDisk (file: FileHandle, memberDir: MemberDir): Promise<boolean> {
  // etcd's directory may be a mount point.
  const etcdDir = findExistingAncestor(memberDir.join('etcd'))
  return await isAlmostFull(etcdDir) && await isAlmostFull(`/proc/self/fd/${file.fd}`)
}

async function isAlmostFull (path: string): Promise<boolean> {
  return (await readFreeSpace(path)).freeBytes < MIN_FREE_BYTES
}
