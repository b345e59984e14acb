/** Finds the etcd to run. */
import { execFile } from 'node:child_process'
import { constants } from 'node:fs'
import { access, readdir, stat } from 'node:fs/promises'
import { homedir } from 'node:os'
import { delimiter, join, resolve } from 'node:path'
import { etcdEnvironment } from './spawn.ts'
import {
  compareVersions, formatMinorVersion, formatVersion, isNewerMinorVersion, MIN_ETCD_VERSION, parseVersion,
  parseVersionOutput
} from '../version.ts'
import type { EtcdVersion } from '../version.ts'

/** `etcd --version` answers within milliseconds; anything slower is not etcd, or its disk hangs. */
const VERSION_TIMEOUT_MS = 5000

/** The environment variable that names the etcd to run. It takes precedence over all other places. */
export const ETCD_BINARY_VARIABLE = 'LOCKKEEPER_ETCD_BINARY'

export interface EtcdBinary {
  /** Absolute. */
  readonly path: string
  readonly version: EtcdVersion
  readonly source: 'environment' | 'path' | 'cache'
}

export type FindEtcdResult =
  | { readonly ok: true; readonly etcd: EtcdBinary }
  | { readonly ok: false; readonly message: string }

type Environment = Readonly<Record<string, string | undefined>>

export interface FindEtcdOptions {
  /** Defaults to `process.env`. */
  readonly env?: Environment
  /** Returns the version of an executable, or undefined when it is not etcd. Defaults to {@link readBinaryVersion}. */
  readonly readVersion?: typeof readBinaryVersion
  /**
   * The minor version, such as `3.5`, that last ran on the existing data. Another one would be an upgrade, perhaps with
   * no way back, so an operator has to ask for it by naming the binary.
   */
  readonly dataVersion?: string | undefined
}

/**
 * Looks for etcd 3.4 or newer: the binary that LOCKKEEPER_ETCD_BINARY names, then `etcd` on PATH, then the newest in
 * the cache. A named binary that is unusable ends the search, for whoever names one wants no other. Where there is
 * data, binaries of another minor version are skipped.
 *
 * @returns the etcd, or a message that says why none was found and what the choices are. Never rejects.
 */
export async function findEtcd (options: FindEtcdOptions = {}): Promise<FindEtcdResult> {
  const { env = process.env, readVersion: askVersion = readBinaryVersion, dataVersion: ranBefore } = options

  const named = env[ETCD_BINARY_VARIABLE] ?? ''
  if (named !== '') {
    const path = resolve(named)
    const version = await executable(path) ? await askVersion(path) : undefined
    if (version === undefined) {
      return { ok: false, message: `${ETCD_BINARY_VARIABLE}: ${named} is not an etcd that runs here` }
    }
    if (isTooOld(version)) {
      const why = `${ETCD_BINARY_VARIABLE}: ${named} is etcd ${formatVersion(version)}; 3.4 or newer is needed`
      return { ok: false, message: why }
    }
    return { ok: true, etcd: { path, version, source: 'environment' } }
  }

  let other: EtcdBinary | undefined
  for await (const etcd of candidates(env, askVersion)) {
    if (ranBefore === undefined || ranBefore === formatMinorVersion(etcd.version)) return { ok: true, etcd }
    other ??= etcd
  }
  const cache = etcdCacheDir(env)
  if (ranBefore === undefined || other === undefined) return { ok: false, message: noEtcdMessage(cache) }
  return { ok: false, message: otherMinorMessage(ranBefore, other, cache) }
}

/** In order of preference. */
async function * candidates (env: Environment, askVersion: typeof readBinaryVersion): AsyncGenerator<EtcdBinary> {
  for (const path of pathCandidates(env['PATH'] ?? '')) {
    if (!await executable(path)) continue
    const version = await askVersion(path)
    if (version !== undefined && !isTooOld(version)) yield { path, version, source: 'path' }
  }
  const cache = etcdCacheDir(env)
  for (const version of await cachedVersions(cache)) {
    const path = join(cache, formatVersion(version), 'etcd')
    if (await executable(path)) yield { path, version, source: 'cache' }
  }
}

/**
 * Where downloaded binaries are kept, as `<version>/etcd`; shared by all clones of one user.
 *
 * Only the setup script's default version belongs here. Those of the test matrix are in `../versions`, so that running
 * the matrix does not change which etcd `serve` starts.
 */
export function etcdCacheDir (env: Environment = process.env): string {
  return join(cacheRoot(env), 'etcd')
}

/** Lockkeeper's cache, by the XDG base directory specification, which ignores a relative XDG_CACHE_HOME. */
export function cacheRoot (env: Environment = process.env): string {
  const xdg = env['XDG_CACHE_HOME'] ?? ''
  const home = env['HOME'] ?? ''
  const base = xdg.startsWith('/') ? xdg : join(home === '' ? homedir() : home, '.cache')
  return join(base, 'lockkeeper')
}

function noEtcdMessage (cache: string): string {
  return [
    'No etcd (3.4 or newer) was found. Do one of these:',
    `  - set ${ETCD_BINARY_VARIABLE} to the path of an etcd binary`,
    '  - install etcd so that `etcd` is on PATH (Debian and Ubuntu: etcd-server; Homebrew: etcd)',
    `  - put a binary at ${join(cache, '<version>', 'etcd')}`,
    '  - serve an existing cluster: --etcd-endpoints'
  ].join('\n')
}

function otherMinorMessage (ranBefore: string, { path, version }: EtcdBinary, cache: string): string {
  const isNewer = isNewerMinorVersion(formatMinorVersion(version), ranBefore)
  const upgrade = `  - to upgrade to ${formatMinorVersion(version)}, start once with ${ETCD_BINARY_VARIABLE}=${path}; ` +
    'first read https://etcd.io/docs/latest/upgrades/'
  return [
    `The data is of etcd ${ranBefore}, but the etcd found here is ${formatVersion(version)} (${path}). ` +
    'Lockkeeper does not upgrade data by itself.',
    `  - to stay on ${ranBefore}, put its binary at ${join(cache, `${ranBefore}.N`, 'etcd')}, ` +
    'where N is the patch version (https://github.com/etcd-io/etcd/releases)',
    isNewer ? upgrade : `  - etcd ${formatMinorVersion(version)} cannot read newer data`
  ].join('\n')
}

function isTooOld (version: EtcdVersion): boolean {
  return compareVersions(version, MIN_ETCD_VERSION) < 0
}

/** Leaves out empty entries of PATH: they mean the current directory, from which nothing should be run by accident. */
function pathCandidates (path: string): string[] {
  return path.split(delimiter).filter(directory => directory !== '').map(directory => resolve(directory, 'etcd'))
}

/** Newest first. Skips names that are no version, such as an unfinished download. */
async function cachedVersions (cache: string): Promise<EtcdVersion[]> {
  let names: string[]
  try {
    names = await readdir(cache)
  } catch {
    return [] // No cache yet, or an unreadable one.
  }
  return names
    .map(name => parseVersion(name))
    .filter(version => version !== undefined)
    .filter(version => !isTooOld(version))
    .sort((a, b) => compareVersions(b, a))
}

async function executable (path: string): Promise<boolean> {
  try {
    await access(path, constants.X_OK)
    return (await stat(path)).isFile()
  } catch {
    return false
  }
}

/** Asks an executable for its version. @returns undefined when it is not etcd, or does not run on this machine */
export function readBinaryVersion (path: string): Promise<EtcdVersion | undefined> {
  return new Promise(resolve => {
    execFile(path, ['--version'], { timeout: VERSION_TIMEOUT_MS, env: etcdEnvironment() }, (error, stdout) => {
      resolve(error === null ? parseVersionOutput(stdout) : undefined)
    })
  })
}
