/** Checks an etcd data directory for a member, and sets its data aside. */
import { existsSync, readdirSync } from 'node:fs'
import { rename } from 'node:fs/promises'
import { join } from 'node:path'
import { EtcdDataError } from './data-file.ts'

/**
 * Reports whether a WAL exists. As in etcd, a WAL indicates an initialized member. A `snap/db` does not: etcd creates
 * it before it checks the cluster.
 * @throws EtcdDataError if the directory is inaccessible
 */
export function hasWal (etcdDir: string): boolean {
  const directory = join(etcdDir, 'member', 'wal')
  try {
    return readdirSync(directory).some(name => name.endsWith('.wal'))
  } catch (cause) {
    const { code, message } = cause as NodeJS.ErrnoException
    if (code === 'ENOENT' || (code === 'ENOTDIR' && !existsSync(directory))) return false
    throw new EtcdDataError('DataUnavailable', directory, message, { cause })
  }
}

/**
 * Renames a member's data, never deleting any. It stays inside the directory, which may be a mount point.
 * @returns the new path, or undefined when there was no data
 */
export async function moveDataAside (etcdDir: string): Promise<string | undefined> {
  const member = join(etcdDir, 'member')
  if (!existsSync(member)) return undefined
  const aside = `${member}.aside-${new Date().toISOString().replaceAll(':', '')}`
  await rename(member, aside)
  return aside
}
