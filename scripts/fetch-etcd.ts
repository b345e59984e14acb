/** Puts an etcd into the user's cache, where `findEtcd` looks for it. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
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
import { etcdCacheDir, readBinaryVersion } from '../src/etcd/process/binary.ts'
import { formatVersion } from '../src/etcd/version.ts'

/** The download is executed, so it has to match one of these SHA-256 sums. */
export const RELEASE = {
  version: '3.6.14',
  baseUrl: 'https://github.com/etcd-io/etcd/releases/download',
  sha256: {
    'linux-x64': 'ffe840ff9295808e88cce2794a18a5ac87f12a5203c8314d0bf6aa119b41bac5',
    'linux-arm64': 'fa1b80565ee6fc2df1ae6f57a508b221f3ecc7d591c317c581cd8281b0842b3e'
  } as Readonly<Record<string, string>>
}

/** The package lists of a suite are about 10 MB; a mirror that needs longer for them is of no use. */
const APT_TIMEOUT_MS = 120_000

/** Fetches the release archive into `cache`. @returns the binary's path @throws when it cannot be fetched */
export async function fetchRelease (cache: string, release = RELEASE): Promise<string> {
  const platform = `${process.platform}-${process.arch}`
  const sum = release.sha256[platform]
  if (sum === undefined) throw new Error(`no release archive is known for ${platform}`)
  const name = `etcd-v${release.version}-${platform.replace('x64', 'amd64')}`
  const url = `${release.baseUrl}/v${release.version}/${name}.tar.gz`
  const response = await fetch(url)
  if (!response.ok) throw new Error(`${url}: status ${response.status}`)
  const archive = Buffer.from(await response.arrayBuffer())
  const received = createHash('sha256').update(archive).digest('hex')
  if (received !== sum) throw new Error(`${url} has the SHA-256 ${received}, not ${sum}`)
  return await withDirectory(async directory => {
    execFileSync('tar', ['-xzf', '-', '-C', directory, `${name}/etcd`], { input: archive, stdio: 'pipe' })
    return await keep(cache, join(directory, name, 'etcd'))
  })
}

/**
 * Fetches the etcd of a Debian suite into `cache`, from the mirror that this Debian uses. apt checks the package with
 * Debian's keys, but works in a temporary directory, and installs nothing.
 *
 * @returns the binary's path
 * @throws when it cannot be fetched
 */
export async function fetchDebian (cache: string, suite: string): Promise<string> {
  const directories = ['/etc/apt', '/etc/apt/sources.list.d']
  const sources = directories.flatMap(directory => readdirSync(directory).map(name => join(directory, name)))
    .filter(file => /\.(list|sources)$/.test(file)).map(file => readFileSync(file, 'utf8')).join('\n')
  const archive = /\bhttps?:\S+\/debian\/?(?=\s)/.exec(sources)?.[0]
  if (archive === undefined) throw new Error('apt has no source of Debian\'s own archive')
  return await withDirectory(async directory => {
    const apt = (...args: string[]): void => {
      const options = { cwd: directory, stdio: 'pipe', timeout: APT_TIMEOUT_MS } as const
      execFileSync('apt-get', ['-c', 'apt.conf', '-qq', ...args], options)
    }
    const list = join(directory, 'sources.list')
    const keyring = '/usr/share/keyrings/debian-archive-keyring.gpg'
    writeFileSync(list, `deb [signed-by=${keyring}] ${archive} ${suite} main\n`)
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
    return await keep(cache, join(directory, 'unpacked/usr/bin/etcd'))
  })
}

/** Runs `work` with a temporary directory, which is removed afterwards. */
export async function withDirectory<T> (work: (directory: string) => Promise<T>): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'lockkeeper-etcd-'))
  try {
    return await work(directory)
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

/** Copies a binary to `<cache>/<version>/etcd`, atomically. @throws when it does not run on this machine */
export async function keep (cache: string, binary: string): Promise<string> {
  const version = await readBinaryVersion(binary)
  if (version === undefined) throw new Error('the etcd that was fetched does not run on this machine')
  const directory = join(cache, formatVersion(version))
  const path = join(directory, 'etcd')
  mkdirSync(directory, { recursive: true })
  copyFileSync(binary, `${path}.${process.pid}`)
  renameSync(`${path}.${process.pid}`, path)
  return path
}

/** Reports each step, because a download takes a while. @returns false when no source has one */
export async function fetchEtcd (): Promise<boolean> {
  const cache = etcdCacheDir()
  // Debian's unstable suite gets etcd's fixes at once, but may need newer libraries than this machine has.
  const sources = {
    'the release archive': () => fetchRelease(cache),
    'Debian sid': () => fetchDebian(cache, 'sid'),
    'Debian trixie': () => fetchDebian(cache, 'trixie')
  }
  for (const [name, fetchIt] of Object.entries(sources)) {
    console.error(`setup: Fetching etcd from ${name}`)
    try {
      console.error(`setup: It is in ${await fetchIt()}`)
      return true
    } catch (error) {
      if (!(error instanceof Error)) throw error
      console.error(`setup: That did not work: ${error.cause instanceof Error ? error.cause.message : error.message}`)
    }
  }
  return false
}
