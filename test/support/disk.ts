/**
 * Simulates disks that lose unflushed writes, as file systems on loop devices. Requires root, e2fsprogs and xfsprogs.
 *
 * The disks of one machine are mounted in a mount namespace of their own. So no other machine inherits them and keeps
 * them busy, and the kernel releases the mounts and the loop devices even if the test process crashes.
 */
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Teardown } from './etcd.ts'
import { until } from './until.ts'

export const FILE_SYSTEMS = ['ext4', 'xfs'] as const
export type FileSystem = typeof FILE_SYSTEMS[number]

export interface PowerCutOptions {
  /**
   * Whether the file system's journal is committed first. New names then survive, but unflushed file data is still
   * lost. Default: everything that is unflushed is lost
   */
  readonly keepsJournal?: boolean
}

export interface DiskOptions {
  readonly fileSystem: FileSystem
  /** One disk is mounted at each of these subdirectories. */
  readonly names: readonly string[]
  /** Makes disks of this size, such as `1G`, and keeps them in memory. Default: large disks, in sparse files */
  readonly size: string | undefined
}

export interface Disks {
  /** The option that makes `nsenter` join the namespace in which the disks are mounted. */
  readonly nsenterOption: string
  /** The directory with the mount points, as seen from outside that namespace. */
  readonly directory: string
  /** Drops all unflushed writes. The disks then fail every access until {@link remount}. */
  shutDown: (options: PowerCutOptions) => Promise<void>
  /** Waits until nothing uses the disks, and mounts them again, which replays their journals. */
  remount: () => Promise<void>
  /** Replaces the disks with empty ones. */
  replace: () => Promise<void>
}

const DEFAULT_SIZE = '16G'
/** `discard` keeps an image sparse. The other options skip the zeroing of an image that is all zeros. */
const COMMANDS = {
  ext4: {
    format: 'mkfs.ext4 -q -m 0 -E lazy_itable_init,lazy_journal_init',
    mount: 'mount -o loop,discard,noinit_itable'
  },
  xfs: { format: 'mkfs.xfs -q', mount: 'mount -o loop,discard' }
}

/** Returns the file system that `TEST_DISK` names. Without it, consecutive indexes alternate. */
export function chooseFileSystem (index: number): FileSystem {
  const requested = process.env['TEST_DISK'] ?? ''
  if (requested === '') return index % 2 === 0 ? 'ext4' : 'xfs'
  const fileSystem = FILE_SYSTEMS.find(name => name === requested)
  if (fileSystem === undefined) throw new Error(`TEST_DISK must be ${FILE_SYSTEMS.join(' or ')}, not ${requested}`)
  return fileSystem
}

/** Creates empty disks and mounts them below the new `directory`. They are released at teardown. */
export async function createDisks (
  t: Teardown, directory: string, { fileSystem, names, size }: DiskOptions
): Promise<Disks> {
  const holderPid = await holdMountNamespace(t)
  const nsenterOption = `--mount=/proc/${holderPid}/ns/mnt`
  const { format, mount } = COMMANDS[fileSystem]

  async function shell (script: string, ...args: readonly string[]): Promise<string> {
    const { stdout } = await promisify(execFile)('nsenter', [nsenterOption, 'sh', '-ec', script, 'sh', ...args])
    return stdout
  }
  /** Runs a script for each disk, with the mount point in `$disk`. */
  async function forEachDisk (script: string): Promise<string> {
    return shell(`for disk; do ${script}; done`, ...names.map(name => join(directory, name)))
  }
  async function create (): Promise<void> {
    await forEachDisk(`mkdir -p "$disk"; rm -f "$disk.img"; truncate --size=${size ?? DEFAULT_SIZE} "$disk.img"`)
    await forEachDisk(`${format} "$disk.img"; ${mount} "$disk.img" "$disk"`)
  }
  async function unmount (): Promise<void> {
    await forEachDisk('umount --lazy "$disk"')
    // A file system lives on until its last user is gone. Until then, `mount` would attach the same instance again.
    await until(`the loop devices of ${directory} are released`, async () =>
      await forEachDisk('losetup --associated "$disk.img"') === '')
  }

  await mkdir(directory)
  if (size !== undefined) await shell('mount -t tmpfs tmpfs "$1"', directory)
  await create()
  return {
    nsenterOption,
    directory: `/proc/${holderPid}/root${directory}`,
    async shutDown ({ keepsJournal = false }) {
      // This is the ioctl FS_IOC_SHUTDOWN, which ext4 supports too.
      await forEachDisk(`xfs_io -x -c "shutdown ${keepsJournal ? '-f' : ''}" "$disk"`)
    },
    async remount () {
      await unmount()
      await forEachDisk(`${mount} "$disk.img" "$disk"`)
    },
    async replace () {
      await unmount()
      await create()
    }
  }
}

/** Starts a process in a new mount namespace, and returns its PID. It exits at teardown, or with the test process. */
async function holdMountNamespace (t: Teardown): Promise<number> {
  const holder = spawn('unshare', ['--mount', 'sh', '-c', 'echo; exec cat'], { stdio: ['pipe', 'pipe', 'inherit'] })
  const exited = once(holder, 'exit')
  const isReady = await Promise.race([once(holder.stdout, 'data').then(() => true), exited.then(() => false)])
  if (!isReady || holder.pid === undefined) throw new Error('cannot create a mount namespace')
  t.teardown(async () => {
    holder.stdin.end()
    await exited
  })
  return holder.pid
}
