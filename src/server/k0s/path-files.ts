/** Files that hold one path as plain text, so that deploy/systemd/k0s-guard.conf can read them. */
import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import * as durable from '../../lib/durable.ts'
import { readStateFile } from '../../lib/state-file.ts'
import { findRecordFiles } from './record.ts'

/** Returns the path in a file, or undefined if the file is missing, unreadable or damaged. */
export async function readPath (file: string): Promise<string | undefined> {
  const text = await readStateFile(file).catch(() => undefined)
  return text?.startsWith('/') === true ? text.replace(/\n$/, '') : undefined
}

/** Writes a path to a file, unless it is there already. */
export async function savePath (file: string, path: string): Promise<void> {
  if (await readPath(file) === path) return
  await durable.writeFile(file, `${path}\n`, 0o600)
}

/** Returns the two names of a CA key that was renamed, and that has been neither put back nor downloaded again. */
export async function findRenamedCaKey (
  recordDir: string
): Promise<{ readonly path: string, readonly newPath: string } | undefined> {
  const newPath = await readPath(findRecordFiles(recordDir).renamedKey)
  if (newPath === undefined) return undefined
  const path = join(dirname(newPath), 'ca.key')
  return existsSync(newPath) && !existsSync(path) ? { path, newPath } : undefined
}
