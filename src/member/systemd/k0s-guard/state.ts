/**
 * The start guard's files in the server's data directory. Apart from the record of the cluster, each holds one path,
 * for the shell commands in deploy/systemd/k0s-guard.conf.
 */
import { mkdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import { recordPath } from '../../../k0s/record.ts'
import { readStateFile } from '../../../lib/state-file.ts'

const DEFAULT_WAL_DIR = '/var/lib/k0s/etcd/member/wal'

/** Returns the paths of all these files. */
export function listGuardFiles (serverDir: string): string[] {
  return [walDirFilePath(serverDir), renamedKeyFilePath(serverDir), recordPath(serverDir)]
}

/** Returns the file that says where etcd would have looked for its WAL at the last start. */
export function walDirFilePath (serverDir: string): string {
  return join(serverDir, 'k0s-wal-dir')
}

/** Returns the directory that {@link saveWalDir} saved, or else k0s's default. */
export async function readWalDir (serverDir: string): Promise<string> {
  const saved = await readStateFile(walDirFilePath(serverDir)) ?? ''
  return saved.startsWith('/') ? saved.trimEnd() : DEFAULT_WAL_DIR
}

/** Saves where etcd looks for its WAL. */
export async function saveWalDir (serverDir: string, walDir: string): Promise<void> {
  await savePath(walDirFilePath(serverDir), walDir)
}

/** Saves the new path of a CA key that is about to be renamed. */
export async function saveRenamedKey (serverDir: string, newPath: string): Promise<void> {
  await savePath(renamedKeyFilePath(serverDir), newPath)
}

function renamedKeyFilePath (serverDir: string): string {
  return join(serverDir, 'k0s-renamed-key')
}

async function savePath (file: string, path: string): Promise<void> {
  await mkdir(dirname(file), { recursive: true, mode: 0o700 })
  await writeFileAtomic(file, `${path}\n`, { mode: 0o600 })
}
