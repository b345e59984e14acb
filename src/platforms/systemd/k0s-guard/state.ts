/** The start guard's files in the server's data directory. */
import { mkdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import { recordPath } from '../../../k0s/record.ts'
import { readStateFile } from '../../../lib/state-file.ts'

/** Each of these holds one path, as plain text, so that deploy/systemd/k0s-guard.conf can read it. */
export interface PathFiles {
  /** Where etcd would have looked for its WAL at the last start, even if that start was refused. */
  readonly walDir: string
  /** Where etcd kept its WAL when k0s last ran. */
  readonly usedWalDir: string
  /** The new name of the CA key that was last renamed. */
  readonly renamedKey: string
}

/** Returns the locations of the files that hold a path. */
export function findPathFiles (serverDir: string): PathFiles {
  return {
    walDir: join(serverDir, 'k0s-wal-dir'),
    usedWalDir: join(serverDir, 'k0s-used-wal-dir'),
    renamedKey: join(serverDir, 'k0s-renamed-key')
  }
}

/** Returns all of the guard's files, including the record of the cluster. */
export function listGuardFiles (serverDir: string): string[] {
  const { walDir, usedWalDir, renamedKey } = findPathFiles(serverDir)
  return [walDir, usedWalDir, renamedKey, recordPath(serverDir)]
}

/** Returns the path in a file, or undefined if the file is missing, unreadable or damaged. */
export async function readPath (file: string): Promise<string | undefined> {
  const text = await readStateFile(file).catch(() => undefined)
  return text?.startsWith('/') === true ? text.trimEnd() : undefined
}

/** Writes a path to a file, creating the data directory if necessary. */
export async function savePath (file: string, path: string): Promise<void> {
  await mkdir(dirname(file), { recursive: true, mode: 0o700 })
  await writeFileAtomic(file, `${path}\n`, { mode: 0o600 })
}
