/** Observes the files that a machine has written. */
import { hash } from 'node:crypto'
import { setMaxListeners } from 'node:events'
import { lstatSync, readdirSync, readFileSync, readlinkSync, watch } from 'node:fs'
import { join } from 'node:path'
import { hasErrorCode } from '../../../src/lib/errors.ts'
import type { Machine } from '../../support/machines.ts'

const ROOTS = ['/etc', '/opt', '/root', '/usr/local/bin', '/var/lib', '/var/tmp']
/** The files of etcd, k0s and systemd, whose tools begin temporary names with `.#`, and locks. */
const FOREIGN = /\/(wal|snap)\/.|\/wal\.tmp\b|^\/var\/lib\/(k0s|systemd)|\/(systemd-private-|\.#|\.lock-|\.pwd\.lock)/
/** What the services write on their own schedule, and so may be writing when a command exits. */
const PERIODIC = /\/(next-sync|served\.json|cluster\.json|backups)\b/
/** Our temporary files and staging directory, and the temporary files of systemd's tools. */
const TEMPORARY = /\.lockkeeper-(new|old)|\.(new|tmp|\d{6,})$|\/etcd\/restore$/
/** Larger files are programs. Hashing them would delay the power cut. */
const MAX_HASHED_BYTES = 1e6

/** Maps each path to a description of its type, mode, owner and content. */
export type Listing = ReadonlyMap<string, string>

/** Lists what the machine has written. Also works while it is off, so that no service can repair anything first. */
export function listFiles (machine: Machine): Listing {
  const listing = new Map<string, string>()
  for (const path of ROOTS.flatMap(root => walk(machine, root))) {
    unlessRemoved(() => listing.set(path, describe(machine.toDiskPath(path))))
  }
  return listing
}

export function listTemporaryFiles (listing: Listing): string[] {
  return [...listing.keys()].filter(path => TEMPORARY.test(path))
}

/** Describes the differences between two listings, except in what the services may have been writing. */
export function compareListings (before: Listing, after: Listing): string[] {
  const paths = new Set([...before.keys(), ...after.keys()])
  return [...paths]
    .filter(path => before.get(path) !== after.get(path) && !PERIODIC.test(path) && !TEMPORARY.test(path))
    .map(path => `${path}: was ${before.get(path) ?? 'missing'}, is ${after.get(path) ?? 'missing'}`)
}

/** Reports each file that any process of the machine creates, renames or removes, until the signal is aborted. */
export function watchFiles (machine: Machine, signal: AbortSignal, onChange: (path: string) => void): void {
  function watchTree (root: string): void {
    // After the abort, the disks may be shutting down.
    if (signal.aborted) return
    for (const path of walk(machine, root)) unlessRemoved(() => { watchIfDirectory(path) })
  }
  function watchIfDirectory (directory: string): void {
    const diskPath = machine.toDiskPath(directory)
    if (!lstatSync(diskPath).isDirectory()) return
    watch(diskPath, { signal }, (event, name) => {
      const path = join(directory, name ?? '')
      if (event !== 'rename' || FOREIGN.test(path) || signal.aborted) return
      onChange(path)
      watchTree(path)
    })
  }
  setMaxListeners(Infinity, signal)
  for (const root of ROOTS) watchTree(root)
}

/** Lists a path and everything below it. */
function walk (machine: Machine, path: string): string[] {
  const diskPath = machine.toDiskPath(path)
  if (FOREIGN.test(path)) return []
  const names = unlessRemoved(() => lstatSync(diskPath).isDirectory() ? readdirSync(diskPath) : [])
  return names === undefined ? [] : [path, ...names.flatMap(name => walk(machine, join(path, name)))]
}

function describe (diskPath: string): string {
  const stats = lstatSync(diskPath)
  const attributes = `${stats.mode.toString(8)} ${stats.uid}:${stats.gid}`
  if (stats.isSymbolicLink()) return `${attributes} -> ${readlinkSync(diskPath)}`
  if (!stats.isFile()) return attributes
  const digest = stats.size > MAX_HASHED_BYTES ? '' : hash('sha256', readFileSync(diskPath)).slice(0, 8)
  return `${attributes} ${stats.size} bytes ${digest}`
}

/** The machine keeps running, so any file can disappear at any time. */
function unlessRemoved<T> (read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    if (hasErrorCode(error, 'ENOENT')) return undefined
    throw error
  }
}
