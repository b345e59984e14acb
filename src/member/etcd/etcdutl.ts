/**
 * Locates and runs `etcdutl`, which checks a snapshot and creates a data directory from it. Lockkeeper reads etcd's
 * files itself in src/member/storage/, and writes to them only there, to commit the log of a copy.
 */
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
// eslint-disable-next-line no-restricted-imports -- the copy is temporary
import { cp, mkdtemp, rm } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { text } from 'node:stream/consumers'
import { formatVersion } from '../../etcd/version.ts'
import { errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { jsonParser, NUMBER } from '../../lib/json.ts'
import { etcdCacheDir, findEtcd, listCachedVersions, listPathDirectories } from './binary.ts'
import { QUERY_TIMEOUT_MS, queryTimeoutError } from './query-timeout.ts'
import { etcdEnvironment } from './spawn.ts'

/** The increment that etcd's recovery guide suggests. */
const MIN_REVISION_BUMP = 1_000_000_000
/** Lua's cjson writes 14 significant digits, so a client such as APISIX rounds a larger revision, and misses writes. */
const REVISION_LIMIT = 10 ** 14
/** Revisions never go down, so no release may lower the rate or move the epoch forward. They last until 2088. */
const REVISION_EPOCH_MS = Date.UTC(2025, 0)
const REVISIONS_PER_MS = 50

const parseStatus = jsonParser({ type: 'object', properties: { revision: NUMBER }, required: ['revision'] })

interface SnapshotRestore {
  readonly snapshotFile: string
  /** False for a database that was copied from a data directory, which has no checksum. */
  readonly hasChecksum: boolean
  /** Must not exist. */
  readonly etcdDir: string
  readonly name: string
  readonly peerUrl: string
}

/**
 * Finds an etcdutl that can bump the revision (3.5.10 or newer): next to etcd, on PATH, or in the cache.
 * @throws JoinError with the code `Timeout`
 */
export async function findEtcdutl (etcdBinary: string, ...otherDirs: string[]): Promise<string | undefined> {
  return findWithOption([dirname(etcdBinary), ...otherDirs], ['snapshot', 'restore'], '--bump-revision')
}

/**
 * Like {@link findEtcdutl}, on a host that may have no etcd.
 * @param installedEtcd the etcd that this host's services run, if any
 */
export async function findHostEtcdutl (installedEtcd: string | undefined): Promise<string | undefined> {
  if (installedEtcd !== undefined) return findEtcdutl(installedEtcd)
  const found = await findEtcd()
  return findWithOption(found.ok ? [dirname(found.etcd.path)] : [], ['snapshot', 'restore'], '--bump-revision')
}

async function findWithOption (
  preferredDirs: readonly string[], command: readonly string[], option: string
): Promise<string | undefined> {
  const onPath = listPathDirectories(process.env)
  const cached = (await listCachedVersions(etcdCacheDir())).map(version => join(etcdCacheDir(), formatVersion(version)))
  for (const directory of [...preferredDirs, ...onPath, ...cached]) {
    const path = resolve(directory, 'etcdutl')
    const timeout = AbortSignal.timeout(QUERY_TIMEOUT_MS)
    const help = await run(path, [...command, '--help'], timeout)
      .catch(() => '') // The candidate is missing, or cannot run on this machine.
    if (help.includes(option)) return path
    if (timeout.aborted) throw queryTimeoutError(path)
  }
  return undefined
}

/**
 * Reports whether a member's v2 store has keys. Changes nothing, so the member may be running.
 * @returns undefined if there is no etcdutl with that check, which only those of 3.5 have
 * @throws LockkeeperError with etcdutl's message
 */
export async function hasV2Data (
  etcdBinary: string, etcdDir: string, signal: AbortSignal
): Promise<boolean | undefined> {
  const command = ['check', 'v2store']
  const etcdutl = await findWithOption([dirname(etcdBinary)], command, '--wal-dir')
  if (etcdutl === undefined) return undefined
  // etcdutl cleans up the directory with the snapshots, so it gets a copy.
  const copyDir = await mkdtemp(join(tmpdir(), 'lockkeeper-v2-'))
  try {
    const snapDir = join(etcdDir, 'member', 'snap')
    const filter = (path: string): boolean => path === snapDir || path.endsWith('.snap')
    await cp(snapDir, join(copyDir, 'member', 'snap'), { recursive: true, filter })
    await run(etcdutl, [...command, `--data-dir=${copyDir}`, `--wal-dir=${join(etcdDir, 'member', 'wal')}`], signal)
    return false
  } catch (error) {
    if (errorMessage(error).includes('detected custom')) return true
    throw error
  } finally {
    await rm(copyDir, { recursive: true, force: true })
  }
}

/**
 * Checks every page of a snapshot's database, and returns its last revision. A restore begins with this.
 * @param snapshot a path, or an open file, which need not have a name
 * @throws LockkeeperError with etcdutl's message
 */
export async function inspectSnapshot (
  etcdutl: string, snapshot: string | FileHandle, signal: AbortSignal
): Promise<number> {
  const [path, stdin] = typeof snapshot === 'string' ? [snapshot, undefined] : ['/proc/self/fd/0', snapshot.fd]
  const status = await run(etcdutl, ['snapshot', 'status', path, '--write-out=json'], signal, stdin)
  const revision = parseStatus(status)?.revision
  if (revision !== undefined) return revision
  throw new LockkeeperError(`cannot parse the output of \`etcdutl snapshot status\`: ${status}`)
}

/**
 * Creates the data directory of a one-member cluster with a new ID. All of the snapshot's revisions are marked as
 * compacted, so that watches fail and clients resync.
 * @returns the snapshot's last revision, and the revision at which the new cluster starts
 * @throws LockkeeperError with etcdutl's message
 */
export async function restoreSnapshot (
  etcdutl: string, { snapshotFile, hasChecksum, etcdDir, name, peerUrl }: SnapshotRestore, signal: AbortSignal
): Promise<{ readonly from: number, readonly to: number }> {
  const from = await inspectSnapshot(etcdutl, snapshotFile, signal)
  const to = chooseRevision(from, Date.now())
  await run(etcdutl, [
    'snapshot', 'restore', snapshotFile, `--skip-hash-check=${String(!hasChecksum)}`, `--data-dir=${etcdDir}`,
    `--name=${name}`, `--initial-advertise-peer-urls=${peerUrl}`, `--initial-cluster=${name}=${peerUrl}`,
    // etcd derives the cluster ID from this token and the peer URL.
    `--initial-cluster-token=lockkeeper-${randomUUID()}`,
    `--bump-revision=${to - from}`, '--mark-compacted'
  ], signal)
  return { from, to }
}

/**
 * Returns the first revision of a restored cluster, which comes from the clock. It exceeds every revision that clients
 * have seen, unless they have averaged 50,000 writes per second since the previous restore. A fixed increment would
 * not, if the same snapshot is restored twice. The increment is only a fallback for a clock that is wrong.
 */
export function chooseRevision (snapshotRevision: number, nowMs: number): number {
  const clockRevision = (nowMs - REVISION_EPOCH_MS) * REVISIONS_PER_MS
  const isUsable = clockRevision > snapshotRevision && clockRevision < REVISION_LIMIT
  return isUsable ? clockRevision : snapshotRevision + MIN_REVISION_BUMP
}

async function run (etcdutl: string, args: readonly string[], signal: AbortSignal, stdin?: number): Promise<string> {
  const failed = `\`etcdutl ${args.slice(0, 2).join(' ')}\` failed`
  const child = spawn(etcdutl, args, { env: etcdEnvironment(), signal, stdio: [stdin ?? 'ignore', 'pipe', 'pipe'] })
  const outputs = [child.stdout, child.stderr].map(async stream => stream === null ? '' : text(stream))
  const [[stdout = '', stderr = '']] = await Promise.all([Promise.all(outputs), once(child, 'close')])
    .catch((cause: unknown) => {
      signal.throwIfAborted()
      throw new LockkeeperError(`${failed}: ${errorMessage(cause)}`, { cause })
    })
  if (child.exitCode === 0) return stdout
  const reported = /^(?:Error|panic|fatal error): (.*)/m.exec(stderr)?.[1]
  // For a bad memory access, Go reports only "fault", and names the signal on another line.
  const fault = reported === 'fault' ? /^\[(signal \w+)/m.exec(stderr)?.[1] : undefined
  const detail = fault ?? reported ?? child.signalCode ?? (stderr.trim() || `exit status ${child.exitCode}`)
  throw new LockkeeperError(`${failed}: ${detail}`)
}
