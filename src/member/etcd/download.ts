import { createHash } from 'node:crypto'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { gunzipSync } from 'node:zlib'
import * as durable from '../../lib/durable.ts'
import { errorMessage, LockkeeperError } from '../../lib/errors.ts'

/** The environment variable that replaces {@link EtcdRelease.baseUrl}. The checksum is verified regardless. */
export const ETCD_MIRROR_VARIABLE = 'LOCKKEEPER_ETCD_MIRROR'

/** The programs in a release besides etcd itself. */
export const ETCD_TOOLS = ['etcdctl', 'etcdutl']

export interface EtcdRelease {
  readonly version: string
  readonly baseUrl: string
  /** The checksum of each archive, by `<platform>-<arch>` as Node names them. */
  readonly sha256: Readonly<Record<string, string>>
}

export const PINNED_RELEASE: EtcdRelease = {
  version: '3.6.18',
  baseUrl: 'https://github.com/etcd-io/etcd/releases/download',
  sha256: {
    'linux-x64': '3482439e0971c6f538b477356fc86825c3a792d2a8d5e67b15550b552e35f3cb',
    'linux-arm64': '99804bec39d07ab315e28e37c0428d6da995908d81b8a21a5cfd91b2f3a5c577'
  }
}

/**
 * Downloads a release, verifies its checksum, and unpacks etcd and its tools into `<cacheDir>/<version>/`.
 * @returns the path of etcd
 * @throws LockkeeperError with the code `ChecksumMismatch`, or `DownloadFailed` for any other failure
 */
export async function downloadRelease (
  cacheDir: string, signal?: AbortSignal, release = PINNED_RELEASE
): Promise<string> {
  const platform = `${process.platform}-${process.arch}`
  const name = `etcd-v${release.version}-${platform.replace('x64', 'amd64')}`
  const baseUrl = (process.env[ETCD_MIRROR_VARIABLE] ?? release.baseUrl).replace(/\/$/, '')
  const url = `${baseUrl}/v${release.version}/${name}.tar.gz`
  try {
    const expected = release.sha256[platform]
    if (expected === undefined) throw new Error(`no release archive is known for ${platform}`)
    const { fetchFile } = await import('./fetch-file.ts')
    const archive = await fetchFile(url, signal)
    const actual = createHash('sha256').update(archive).digest('hex')
    if (actual !== expected) {
      throw new LockkeeperError(`checksum mismatch: expected ${expected}, got ${actual}`, { code: 'ChecksumMismatch' })
    }
    await unpack(archive, name, join(cacheDir, release.version))
    return join(cacheDir, release.version, 'etcd')
  } catch (cause) {
    const code = cause instanceof LockkeeperError ? cause.code : 'DownloadFailed'
    throw new LockkeeperError(`cannot download ${url}: ${errorMessage(cause)}`, { code, cause })
  }
}

async function unpack (archive: Buffer, name: string, directory: string): Promise<void> {
  const files = await readTarFiles(gunzipSync(archive))
  await durable.mkdir(directory, 0o755)
  // etcd is written last, because its presence marks the directory as complete.
  for (const program of [...ETCD_TOOLS, 'etcd']) {
    const content = files.get(`${name}/${program}`)
    if (content === undefined) throw new Error(`the archive has no ${program}`)
    await durable.writeFile(join(directory, program), content, 0o755)
  }
}

/** Returns the content of each entry, by its path. */
async function readTarFiles (tarball: Buffer): Promise<Map<string, Buffer>> {
  const { extract } = await import('tar-stream')
  const entries = extract()
  entries.end(tarball)
  const files = new Map<string, Buffer>()
  for await (const entry of entries) files.set(entry.header.name, await buffer(entry as AsyncIterable<Buffer>))
  return files
}
