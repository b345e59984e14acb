/** Locates the etcd binary. */
import { execFile } from 'node:child_process'
import { constants } from 'node:fs'
import { access, readdir, stat } from 'node:fs/promises'
import { homedir } from 'node:os'
import { delimiter, join, resolve } from 'node:path'
import type { Result } from '../../lib/result.ts'
import {
  compareVersions, formatMinorVersion, formatVersion, isNewerMinorVersion, MIN_ETCD_VERSION, parseVersion,
  parseVersionOutput
} from '../version.ts'
import type { EtcdVersion } from '../version.ts'
import { etcdEnvironment } from './spawn.ts'

/** `etcd --version` normally returns within milliseconds. A timeout indicates the wrong binary or a hung disk. */
const VERSION_TIMEOUT_MS = 5000

/** The environment variable that selects the etcd binary. It overrides PATH and the cache. */
export const ETCD_BINARY_VARIABLE = 'LOCKKEEPER_ETCD_BINARY'

export interface EtcdBinary {
  /** An absolute path. */
  readonly path: string
  readonly version: EtcdVersion
  readonly source: 'environment' | 'path' | 'cache'
}

export type FindEtcdResult = Result<{ etcd: EtcdBinary }>

type Environment = Readonly<Record<string, string | undefined>>

export interface FindEtcdOptions {
  /** Defaults to `process.env`. */
  readonly env?: Environment
  /** Defaults to {@link readBinaryVersion}. */
  readonly readVersion?: typeof readBinaryVersion
  /**
   * The minor version that last ran on the existing data, such as `3.5`. Upgrades can be irreversible, so a different
   * minor version is used only if the operator selects its binary explicitly.
   */
  readonly dataVersion?: string | undefined
}

/**
 * Finds etcd 3.4 or newer. If LOCKKEEPER_ETCD_BINARY is set, only that binary is considered. Otherwise searches PATH
 * and then the cache (newest version first), skipping binaries that do not match `dataVersion`. Never rejects.
 * @returns the binary, or an error message that lists the operator's options
 */
export async function findEtcd (options: FindEtcdOptions = {}): Promise<FindEtcdResult> {
  const { env = process.env, readVersion = readBinaryVersion, dataVersion } = options

  const override = env[ETCD_BINARY_VARIABLE] ?? ''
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

  let mismatched: EtcdBinary | undefined
  for await (const etcd of findCandidates(env, readVersion)) {
    if (dataVersion === undefined || dataVersion === formatMinorVersion(etcd.version)) return { ok: true, etcd }
    mismatched ??= etcd
  }
  const cacheDir = etcdCacheDir(env)
  if (dataVersion === undefined || mismatched === undefined) return { ok: false, message: formatNotFound(cacheDir) }
  return { ok: false, message: formatVersionMismatch(dataVersion, mismatched, cacheDir) }
}

/** Yields the supported binaries on PATH and in the cache, in order of preference. */
async function * findCandidates (env: Environment, readVersion: typeof readBinaryVersion): AsyncGenerator<EtcdBinary> {
  for (const path of listPathCandidates(env['PATH'] ?? '')) {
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
 * change which etcd `serve` starts.
 */
export function etcdCacheDir (env: Environment = process.env): string {
  return join(cacheRoot(env), 'etcd')
}

/** Returns Lockkeeper's cache directory. A relative XDG_CACHE_HOME is ignored, as the XDG specification requires. */
export function cacheRoot (env: Environment = process.env): string {
  const xdg = env['XDG_CACHE_HOME'] ?? ''
  const home = env['HOME'] ?? ''
  const base = xdg.startsWith('/') ? xdg : join(home === '' ? homedir() : home, '.cache')
  return join(base, 'lockkeeper')
}

function formatNotFound (cacheDir: string): string {
  return [
    'cannot find etcd 3.4 or newer. Do one of the following:',
    `  - set ${ETCD_BINARY_VARIABLE} to the path of an etcd binary`,
    '  - install etcd so that `etcd` is on PATH (Debian and Ubuntu: etcd-server; Homebrew: etcd)',
    `  - put a binary at ${join(cacheDir, '<version>', 'etcd')}`,
    '  - serve an existing cluster with --etcd-endpoints'
  ].join('\n')
}

function formatVersionMismatch (dataVersion: string, { path, version }: EtcdBinary, cacheDir: string): string {
  const isNewer = isNewerMinorVersion(formatMinorVersion(version), dataVersion)
  const upgradeHint = `  - to upgrade to ${formatMinorVersion(version)}, read https://etcd.io/docs/latest/upgrades/, ` +
    `then start once with ${ETCD_BINARY_VARIABLE}=${path}`
  return [
    `the data was written by etcd ${dataVersion}, but the available binary is ${formatVersion(version)} (${path}). ` +
    'Lockkeeper does not upgrade data automatically.',
    `  - to stay on ${dataVersion}, put its binary at ${join(cacheDir, `${dataVersion}.N`, 'etcd')}, ` +
    'where N is the patch version (https://github.com/etcd-io/etcd/releases)',
    isNewer ? upgradeHint : `  - etcd ${formatMinorVersion(version)} cannot read newer data`
  ].join('\n')
}

function isTooOld (version: EtcdVersion): boolean {
  return compareVersions(version, MIN_ETCD_VERSION) < 0
}

/** Skips empty PATH entries, which would run a binary from the current directory. */
function listPathCandidates (path: string): string[] {
  return path.split(delimiter).filter(directory => directory !== '').map(directory => resolve(directory, 'etcd'))
}

/** Lists the supported versions in the cache, newest first. Skips other entries, such as unfinished downloads. */
async function listCachedVersions (cacheDir: string): Promise<EtcdVersion[]> {
  let names: string[]
  try {
    names = await readdir(cacheDir)
  } catch {
    return [] // The cache is optional, so a missing or unreadable one counts as empty.
  }
  return names
    .map(name => parseVersion(name))
    .filter(version => version !== undefined)
    .filter(version => !isTooOld(version))
    .sort((a, b) => compareVersions(b, a))
}

async function isExecutable (path: string): Promise<boolean> {
  try {
    await access(path, constants.X_OK)
    return (await stat(path)).isFile()
  } catch {
    return false // Like a shell, skip candidates that are missing or inaccessible.
  }
}

/** Runs a binary with `--version`. Returns undefined if it is not etcd or cannot run on this machine. */
export function readBinaryVersion (path: string): Promise<EtcdVersion | undefined> {
  return new Promise(resolve => {
    execFile(path, ['--version'], { timeout: VERSION_TIMEOUT_MS, env: etcdEnvironment() }, (error, stdout) => {
      resolve(error === null ? parseVersionOutput(stdout) : undefined)
    })
  })
}
