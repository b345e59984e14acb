/**
 * Copies a member's data, and lets etcd apply its log to the copy. After a crash, the database alone can lack writes
 * that were acknowledged.
 */
import { existsSync } from 'node:fs'
// eslint-disable-next-line no-restricted-imports -- copies the source, which is deleted before the commit
import { cp } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { SETTINGS_KEY } from '../../admission/state/stored-settings.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import * as durable from '../../lib/durable.ts'
import { errorMessage, hasErrorCode, RefusedError } from '../../lib/errors.ts'
import { ok } from '../../lib/etcd.ts'
import { fetchHash } from '../../member/etcd/hash.ts'
import type { HashResponse } from '../../member/etcd/hash.ts'
import { readTrust } from '../../member/state/certificates.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { EtcdDataError, ignoreUnreadableData, listNewestFirst } from '../../member/storage/data-file.ts'
import { readLastRevision } from '../../member/storage/database.ts'
import { databasePath } from '../../member/storage/local-member.ts'
import { commitWholeLog, readLogEnd } from '../../member/storage/wal.ts'
import { createCa } from '../../pki/certificates.ts'
import { readPair } from '../../pki/files.ts'
import { issueCertificates, withStagingEtcd } from '../bootstrap/staging.ts'
import type { StagingEtcd, StagingOptions } from '../bootstrap/staging.ts'
import type { PlanContext } from '../plan/context.ts'
import { requireRoomForCopy } from './disk-space.ts'
import type { RespondingMember } from './survey.ts'
import { REVISION_TIMEOUT_MS } from './survivors.ts'

const REPLAY_FLAGS = ['--force-new-cluster', '--quota-backend-bytes=-1']
/** etcd shares its disk with the copy that has just been written. */
const CALL_OPTIONS = { timeoutMs: 10_000 }

/** What another survivor has applied. It is passed to the staging process as JSON. */
interface AppliedData {
  readonly url: string
  /** Both revisions are in decimal. */
  readonly revision: string
  readonly compactRevision?: string | undefined
  readonly hash: string | undefined
}

/** Whether the copy has the writes of another survivor. If `incomparable`, it is only known to have as many. */
type Match = 'same' | 'incomparable' | 'unmatched'

interface Comparison extends AppliedData {
  readonly match: Match
}

export interface ReplaySpec {
  readonly memberDir: MemberDir
  /** The data directory of an etcd that is stopped. Defaults to that in `memberDir`. */
  readonly sourceDir?: string | undefined
  /** Set if that etcd has a --wal-dir. */
  readonly walDir?: string | undefined
  readonly survivors: readonly AppliedData[]
  /** Only warns if the data lacks the writes of one of them. */
  readonly isForced: boolean
}

/** Lists the survivors that have reported a revision. */
export function listAppliedData (members: readonly RespondingMember[]): AppliedData[] {
  return members.flatMap(({ url, revision, compactRevision, hash }) => {
    if (revision === undefined) return []
    return { url, revision: String(revision), compactRevision: compactRevision?.toString(), hash }
  })
}

/**
 * Copies the local data into a directory, and applies as much of its log as etcd can: all of it, or else the committed
 * entries, or else none.
 * @param etcd how to run etcd in that directory
 * @returns the path of the database
 * @throws RefusedError if another survivor has applied writes that the log lacks
 */
export async function copyLocalData (
  spec: ReplaySpec, directory: MemberDir, etcd: StagingOptions, onEvent: PlanContext['onEvent']
): Promise<string> {
  const original = join(spec.sourceDir ?? spec.memberDir.findEtcdDir(), 'member')
  const database = databasePath(etcd.etcdDir)
  // If another etcd had the whole volume, its `member` directory is ours too, and contains the copy.
  const snapDir = join(original, 'snap')
  const walDir = spec.walDir ?? join(original, 'wal')
  const segments = existsSync(walDir) ? await listNewestFirst(walDir, '.wal') : []
  async function copy (): Promise<void> {
    await durable.removeTree(etcd.etcdDir)
    await durable.mkdir(join(etcd.etcdDir, 'member'), 0o700)
    const options = { recursive: true, dereference: true }
    await cp(snapDir, join(etcd.etcdDir, 'member', 'snap'), options)
    for (const path of segments) await cp(path, join(etcd.etcdDir, 'member', 'wal', basename(path)), options)
  }
  async function recover (error: unknown, consequence: string): Promise<void> {
    if (!(error instanceof EtcdDataError) && !hasErrorCode(error, 'EtcdExited')) throw error
    onEvent({ kind: 'warning', code: 'WalNotReplayed', message: `${consequence}: ${errorMessage(error)}` })
    await copy()
  }

  onEvent({ kind: 'progress', message: 'copying the local data' })
  await requireRoomForCopy([snapDir, ...segments], directory.path)
  await copy()
  if (segments.length === 0) return database
  // The copy still lists the old members, and must never pass for one of them.
  await issueCertificates(directory, etcd.identity, { etcdCa: await createCa('lockkeeper-restore') })
  try {
    const hasCommitted = await commitWholeLog(etcd.etcdDir)
    await warnOfRemoval(etcd.etcdDir, onEvent)
    if (hasCommitted) {
      await replayAndCompare(spec, etcd, onEvent)
      return database
    }
  } catch (error) {
    await recover(error, 'cannot replay the WAL past its commit index, so the last acknowledged writes may be missing')
  }
  try {
    await replay(etcd, [])
  } catch (error) {
    await recover(error, 'cannot replay the WAL, so the latest writes may be missing')
  }
  return database
}

/** What is still uncommitted begins with the member's own removal. */
async function warnOfRemoval (etcdDir: string, onEvent: PlanContext['onEvent']): Promise<void> {
  if ((await readLogEnd(etcdDir)).uncommitted <= 1n) return
  const message = 'the WAL has the removal of this member, so the writes after that are missing'
  onEvent({ kind: 'warning', code: 'WalNotReplayed', message })
}

/**
 * A leader that was cut off has entries that the others have since replaced. Once those are applied, a revision that is
 * as high as another survivor's does not show that the data has that survivor's writes. Only their hashes do.
 */
async function replayAndCompare (
  { survivors, isForced }: ReplaySpec, etcd: StagingOptions, onEvent: PlanContext['onEvent']
): Promise<void> {
  const appliedRevision = await readLastRevision(databasePath(etcd.etcdDir)).catch(ignoreUnreadableData) ?? 1n
  const ahead = survivors.filter(({ revision }) => BigInt(revision) > appliedRevision)
  for (const { url, revision, match } of await replay(etcd, ahead)) {
    if (match === 'incomparable') {
      const message = `the data here has reached the revision of the member at ${url}, but cannot be compared with ` +
        'it, because it was compacted later. Keep that member\'s data until you have checked that no write is missing'
      onEvent({ kind: 'warning', code: 'SurvivorNotCompared', message })
    }
    if (match !== 'unmatched') continue
    const code = 'NewerMemberExists'
    const message = `the member at ${url} has applied writes up to revision ${revision}, and the data here was not ` +
      'seen to have them all'
    if (!isForced) throw new RefusedError(`refusing to restore: ${message}`, { code, hint: 'Run this command there' })
    onEvent({ kind: 'warning', code, message })
  }
}

/** Has etcd apply the committed entries, and compares the result with the survivors' data. */
async function replay (options: StagingOptions, survivors: readonly AppliedData[]): Promise<Comparison[]> {
  return withStagingEtcd({ ...options, args: [...options.args, ...REPLAY_FLAGS] }, async etcd => {
    // A linearizable read completes only after etcd has applied its whole log. So does a permission check.
    const read = await etcd.store.txn({ compare: [], success: [{ op: 'get', key: SETTINGS_KEY }] }, CALL_OPTIONS)
    if (!read.ok && !['auth', 'corrupt'].includes(read.failure.kind)) return read
    return ok(await compare(survivors, etcd, options.certsFrom))
  })
}

async function compare (
  survivors: readonly AppliedData[], { peerEndpoint: peerUrl, ids: { clusterId } }: StagingEtcd, certsFrom: MemberDir
): Promise<Comparison[]> {
  const { ca } = await readTrust(certsFrom)
  const client = createEtcdHttpClient({ ca: ca?.cert, ...await readPair(certsFrom.leafFiles()) })
  return Promise.all(survivors.map(async survivor => {
    const revision = BigInt(survivor.revision)
    const own = await fetchHash(client, { peerUrl, clusterId, revision, timeoutMs: REVISION_TIMEOUT_MS })
    return { ...survivor, match: matchHashes(own, survivor) }
  })).finally(client.close)
}

/** Judges the copy's hash at the revision of another survivor. */
export function matchHashes (own: HashResponse, { hash, compactRevision }: AppliedData): Match {
  if (own.kind === 'compacted') return 'incomparable'
  if (own.kind !== 'hash' || hash === undefined) return 'unmatched'
  if (own.hash === hash) return 'same'
  // If only the survivor has a compaction, the copy lacks a committed entry, and so every later one.
  const isCompactedLater = compactRevision !== undefined && own.compactRevision > BigInt(compactRevision)
  return isCompactedLater ? 'incomparable' : 'unmatched'
}
