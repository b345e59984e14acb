/** Downloads etcd into the user's cache directory, which `findEtcd` searches. */
import { execFileSync } from 'node:child_process'
import {
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { formatVersion } from '../src/etcd/version.ts'
import { hasErrorCode } from '../src/lib/errors.ts'
import { etcdCacheDir, readBinaryVersion } from '../src/member/etcd/binary.ts'
import { downloadRelease } from '../src/member/etcd/download.ts'

/** Long enough to download the package index of a suite (about 10 MB) from any usable mirror. */
const APT_TIMEOUT_MS = 120_000

/**
 * Downloads etcd from a Debian suite through the host's mirror, and returns the path of the binary in `cache`. apt
 * verifies the package against Debian's keys. It runs in a temporary directory and installs nothing.
 */
export async function fetchDebian (cache: string, suite: string): Promise<string> {
  const directories = ['/etc/apt', '/etc/apt/sources.list.d']
  const sources = directories.flatMap(directory => readdirSync(directory).map(name => join(directory, name)))
    .filter(file => /\.(list|sources)$/.test(file)).map(file => readFileSync(file, 'utf8')).join('\n')
  const mirrorUrl = /\bhttps?:\S+\/debian\/?(?=\s)/.exec(sources)?.[0]
  if (mirrorUrl === undefined) throw new Error('no Debian mirror is configured for apt')
  return await withTempDir(async directory => {
    const apt = (...args: string[]): void => {
      const options = { cwd: directory, stdio: 'pipe', timeout: APT_TIMEOUT_MS } as const
      execFileSync('apt-get', ['-c', 'apt.conf', '-qq', ...args], options)
    }
    const list = join(directory, 'sources.list')
    const keyring = '/usr/share/keyrings/debian-archive-keyring.gpg'
    writeFileSync(list, `deb [signed-by=${keyring}] ${mirrorUrl} ${suite} main\n`)
    writeFileSync(join(directory, 'apt.conf'), `
      Dir { State "${directory}"; Cache "${directory}"; Etc { SourceList "${list}"; SourceParts "/dev/null"; } }
      APT::Sandbox::User "root"; Acquire { Languages "none"; http::Timeout "5"; https::Timeout "5"; }
      #clear APT::Update::Post-Invoke;
      #clear APT::Update::Post-Invoke-Success;
    `)
    mkdirSync(join(directory, 'lists', 'partial'), { recursive: true })
    mkdirSync(join(directory, 'archives', 'partial'), { recursive: true })
    apt('update')
    apt('download', 'etcd-server')
    const archives = readdirSync(directory).filter(name => name.endsWith('.deb'))
    execFileSync('dpkg-deb', ['-x', ...archives, 'unpacked'], { cwd: directory, stdio: 'pipe' })
    return await addToCache(cache, join(directory, 'unpacked/usr/bin/etcd'))
  })
}

/** Runs `work` with a temporary directory, which is removed afterwards. */
export async function withTempDir<T> (work: (directory: string) => Promise<T>): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'lockkeeper-etcd-'))
  try {
    return await work(directory)
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

/** Atomically copies a binary to `<cache>/<version>/etcd`. Throws if the binary does not run on this host. */
export async function addToCache (cache: string, binary: string): Promise<string> {
  const version = await readBinaryVersion(binary)
  if (version === undefined) throw new Error('the downloaded etcd does not run on this host')
  const directory = join(cache, formatVersion(version))
  const path = join(directory, 'etcd')
  mkdirSync(directory, { recursive: true })
  copyFileSync(binary, `${path}.${process.pid}`)
  renameSync(`${path}.${process.pid}`, path)
  return path
}

/**
 * Tries each download source in turn, printing progress. Returns false if all of them fail, or as soon as a checksum
 * does not match: that may be tampering, which a fallback would hide.
 */
export async function fetchEtcd (): Promise<boolean> {
  const cache = etcdCacheDir()
  // Debian sid has the most recent etcd, but may require newer libraries than this host has.
  const sources = {
    'the release archive': () => downloadRelease(cache),
    'Debian sid': () => fetchDebian(cache, 'sid'),
    'Debian trixie': () => fetchDebian(cache, 'trixie')
  }
  for (const [name, download] of Object.entries(sources)) {
    console.error(`setup: Fetching etcd from ${name}`)
    try {
      console.error(`setup: Saved etcd to ${await download()}`)
      return true
    } catch (error) {
      if (!(error instanceof Error)) throw error
      console.error(`setup: Download failed: ${error.message}`)
      if (hasErrorCode(error, 'ChecksumMismatch')) return false
    }
  }
  return false
}
