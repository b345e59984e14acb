/**
 * The copy of the database that etcd writes during a defragmentation. If that runs out of space, etcd leaves the copy
 * until its next start (seen on 3.6.17).
 */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import * as durable from '../../lib/durable.ts'

/** Relative to etcd's data directory. */
const SNAP_DIR = join('member', 'snap')
const COPY_NAME = /\bdb\.tmp\.\d{1,20}\b/

/** Returns the path of the copy that an error of etcd names, relative to etcd's data directory. */
export function findNamedCopy (error: string): string | undefined {
  const [name] = COPY_NAME.exec(error) ?? []
  return name === undefined ? undefined : join(SNAP_DIR, name)
}

/** Returns the paths of the copies in a data directory, relative to it. One may be in use. Never rejects. */
export async function listDefragCopies (etcdDir: string): Promise<string[]> {
  const names = await readdir(join(etcdDir, SNAP_DIR)).catch(() => [])
  return names.flatMap(name => findNamedCopy(name) ?? [])
}

/**
 * Deletes a copy that etcd has given up. Its name is random, so only the member that wrote it has it.
 * @param copy the result of {@link findNamedCopy}
 * @returns whether the copy was in this data directory, and is gone
 */
export async function deleteDefragCopy (etcdDir: string, copy: string): Promise<boolean> {
  const path = join(etcdDir, copy)
  if (!existsSync(path)) return false
  await durable.remove(path)
  return true
}
