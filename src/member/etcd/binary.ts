/** Locates the etcd binary. */
import { execFile } from 'node:child_process'
import { constants } from 'node:fs'
import { access, readdir, stat } from 'node:fs/promises'
import { homedir } from 'node:os'
import { delimiter, join, resolve } from 'node:path'
import {
  formatMinorVersion, formatVersion, MIN_ETCD_VERSION, parseVersion, parseVersionOutput
} from '../../etcd/version.ts'
import type { EtcdVersion } from '../../etcd/version.ts'
import type { Result } from '../../lib/result.ts'
import { JoinError } from '../errors.ts'
import { ETCD_BINARY_VARIABLE } from '../state/env-file.ts'
import { QUERY_TIMEOUT_MS, queryTimeoutError } from './query-timeout.ts'
import { etcdEnvironment } from './spawn.ts'

export interface EtcdBinary {
  /** An absolute path. */
  readonly path: string
  readonly version: EtcdVersion
  readonly source: 'environment' | 'path' | 'cache'
}

export type FindEtcdResult = Result<{ etcd: EtcdBinary }>

interface FindEtcdOptions {
  /** Defaults to `process.env`. */
  readonly env?: NodeJS.ProcessEnv
  /** Defaults to {@link readBinaryVersion}. */
  readonly readVersion?: typeof readBinaryVersion
  /** The minor version to prefer, such as `3.5`. Pass that of the existing data, since upgrades are hard to undo. */
  readonly preferredVersion?: string | undefined
  /** Takes the place of LOCKKEEPER_ETCD_BINARY. */
  readonly path?: string | undefined
  /** Binaries to try before those on PATH. */
  readonly preferredPaths?: readonly string[]
}

/**
 * Finds etcd 3.4 or newer. If LOCKKEEPER_ETCD_BINARY is set, only that binary is considered. Otherwise searches PATH
 * and then the cache (newest version first).
 * @returns the binary, or an error message that lists the operator's options
 * @throws JoinError with the code `Timeout`
 */
export async function findEtcd (options: FindEtcdOptions = {}): Promise<FindEtcdResult> {
  const { env = process.env, readVersion = readBinaryVersion, preferredVersion, preferredPaths = [] } = options

  const override = options.path ?? env[ETCD_BINARY_VARIABLE] ?? ''
  if (override !== '') {
    const path = resolve(override)
    const version = await isExecutable(path) ? await readVersion(path) : undefined
    if (version === undefined) {
      return { ok: false, message: `${ETCD_BINARY_VARIABLE}: ${override} is not a working etcd binary` }
    }
    if (isTooOld(version)) {
      const message = `${ETCD_BINARY_VARIABLE}: ${override} is etcd ${formatVersion(version)}, but 3.4+ is required`
      return { ok: false, message }
    }
    return { ok: true, etcd: { path, version, source: 'environment' } }
  }

  let first: EtcdBinary | undefined
  for await (const etcd of findCandidates(env, preferredPaths, readVersion)) {
    const isPreferred = preferredVersion === undefined || preferredVersion === formatMinorVersion(etcd.version)
    if (isPreferred) return { ok: true, etcd }
    first ??= etcd
  }
  return first === undefined ? { ok: false, message: formatNotFound(etcdCacheDir(env)) } : { ok: true, etcd: first }
}

/** Yields the supported binaries on PATH and in the cache, in order of preference. */
async function * findCandidates (
  env: NodeJS.ProcessEnv, preferredPaths: readonly string[], readVersion: typeof readBinaryVersion
): AsyncGenerator<EtcdBinary> {
  const onPath = listPathDirectories(env).map(directory => resolve(directory, 'etcd'))
  for (const path of new Set([...preferredPaths, ...onPath])) {
    if (!await isExecutable(path)) continue
    const version = await readVersion(path)
    if (version !== undefined && !isTooOld(version)) yield { path, version, source: 'path' }
  }
  const cacheDir = etcdCacheDir(env)
  for (const version of await listCachedVersions(cacheDir)) {
    const path = join(cacheDir, formatVersion(version), 'etcd')
    if (await isExecutable(path)) yield { path, version, source: 'cache' }
  }
}

/**
 * Returns the per-user directory that holds downloaded binaries as `<version>/etcd`.
 *
 * Only the setup script's default version belongs here. The test matrix uses `../versions`, so that running it does not
 * change which etcd `npm start` runs.
 */
export function etcdCacheDir (env: NodeJS.ProcessEnv = process.env): string {
  return join(cacheRoot(env), 'etcd')
}

/** Returns Lockkeeper's cache directory. A relative XDG_CACHE_HOME is ignored, as the XDG specification requires. */
export function cacheRoot (env = process.env): string {
  const xdg = env['XDG_CACHE_HOME'] ?? ''
  if (xdg.startsWith('/')) return join(xdg, 'lockkeeper')
  const home = env['HOME'] ?? ''
  const homeDir = home === '' ? homedir() : home
  return join(homeDir, '.cache', 'lockkeeper')
}

function formatNotFound (cacheDir: string): string {
  return [
    'cannot find etcd 3.4 or newer. Do one of the following:',
    `  - set ${ETCD_BINARY_VARIABLE} to the path of an etcd binary`,
    '  - install etcd so that `etcd` is on PATH (Debian and Ubuntu: etcd-server)',
    `  - put a binary at ${join(cacheDir, '<version>', 'etcd')}`
  ].join('\n')
}

function isTooOld (version: EtcdVersion): boolean {
  return version.compare(MIN_ETCD_VERSION) < 0
}

/** Lists the directories on PATH. Skips empty entries, which would run a binary from the current directory. */
export function listPathDirectories (env: NodeJS.ProcessEnv): string[] {
  return (env['PATH'] ?? '').split(delimiter).filter(directory => directory !== '')
}

/** Lists the supported versions in the cache, newest first. Skips other entries, such as unfinished downloads. */
export async function listCachedVersions (cacheDir: string): Promise<EtcdVersion[]> {
  // The cache is optional, so a missing or unreadable one counts as empty.
  const names = await readdir(cacheDir).catch(() => [])
  return names
    .map(name => parseVersion(name))
    .filter(version => version !== undefined)
    .filter(version => !isTooOld(version))
    .sort((a, b) => b.compare(a))
}

async function isExecutable (path: string): Promise<boolean> {
  try {
    await access(path, constants.X_OK)
    return (await stat(path)).isFile()
  } catch {
    return false // Like a shell, skip candidates that are missing or inaccessible.
  }
}

/**
 * Runs a binary with `--version`. Returns undefined if it is not etcd or cannot run on this machine.
 * @throws JoinError with the code `Timeout`
 */
export function readBinaryVersion (path: string, timeoutMs = QUERY_TIMEOUT_MS): Promise<EtcdVersion | undefined> {
  return new Promise((resolve, reject) => {
    execFile(path, ['--version'], { timeout: timeoutMs, env: etcdEnvironment() }, (error, stdout) => {
      if (error?.killed === true) reject(queryTimeoutError(path, timeoutMs))
      else resolve(error === null ? parseVersionOutput(stdout) : undefined)
    })
  })
}

/**
 * Finds an etcd binary, preferably of the minor version `dataVersion`. Only etcd judges whether it fits the data.
 * @throws JoinError with the code `EtcdNotFound` or `Timeout`
 */
export async function selectBinary (path: string | undefined, dataVersion?: string): Promise<EtcdBinary> {
  const result = await findEtcd({ path, preferredVersion: dataVersion })
  if (!result.ok) throw new JoinError('EtcdNotFound', result.message)
  return result.etcd
}
