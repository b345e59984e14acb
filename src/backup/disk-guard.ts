/** Writes large files beside a serving member, without stalling it or filling its disk. */
import type { FileHandle } from 'node:fs/promises'
import { Writable } from 'node:stream'
import { LockkeeperError } from '../lib/errors.ts'
import type { MemberDir } from '../member/state/directory.ts'
import { findExistingAncestor, MIN_FREE_BYTES, readFreeSpace } from '../member/storage/disk.ts'

/** Flushing gigabytes at once would stall etcd's own fsync calls on the same disk, and could cause an election. */
const FLUSH_BYTES = 8 * 1024 ** 2

/**
 * Returns a stream that appends to `file`, and leaves it open. The stream fails with the code `InsufficientDiskSpace`
 * before the file fills the member's file system, because etcd exits if it cannot write.
 * @param refusal the message of that error
 */
export function createGuardedStream (file: FileHandle, memberDir: MemberDir | undefined, refusal: string): Writable {
  let unflushedBytes = 0
  const append = async (chunk: Buffer): Promise<void> => {
    await file.appendFile(chunk)
    unflushedBytes += chunk.length
    if (unflushedBytes < FLUSH_BYTES) return
    unflushedBytes = 0
    await file.datasync()
    if (memberDir !== undefined && await isFillingMemberDisk(file, memberDir)) {
      throw new LockkeeperError(refusal, { code: 'InsufficientDiskSpace' })
    }
  }
  return new Writable({
    highWaterMark: FLUSH_BYTES, // The source keeps working during a flush.
    write (chunk: Buffer, _encoding, done) { append(chunk).then(() => done(), done) }
  })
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
