/**
 * Copies a member's data, and lets etcd apply its log to the copy. After a crash, the database alone can lack writes
 * that were acknowledged.
 */
import { existsSync } from 'node:fs'
// eslint-disable-next-line no-restricted-imports -- copies the source, which is deleted before the commit
import { cp } from 'node:fs/promises'
import { join } from 'node:path'
import { SETTINGS_KEY } from '../../admission/state/stored-settings.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import * as durable from '../../lib/durable.ts'
import { errorMessage, hasErrorCode, RefusedError } from '../../lib/errors.ts'
import { ok } from '../../lib/etcd.ts'
import { fetchHash } from '../../member/etcd/hash.ts'
import { readTrust } from '../../member/state/certificates.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { EtcdDataError, ignoreUnreadableData } from '../../member/storage/data-file.ts'
import { readLastRevision } from '../../member/storage/database.ts'
import { databasePath } from '../../member/storage/local-member.ts'
import { commitWholeLog } from '../../member/storage/wal.ts'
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
  /** In decimal. */
  readonly revision: string
  readonly hash: string | undefined
}

export interface ReplaySpec {
  readonly memberDir: MemberDir
  /** The data directory of an etcd that is stopped. Defaults to that in `memberDir`. */
  readonly sourceDir?: string | undefined
  readonly survivors: readonly AppliedData[]
  /** Only warns if the data lacks the writes of one of them. */
  readonly isForced: boolean
}

/** Lists the survivors that have reported a revision. */
export function listAppliedData (members: readonly RespondingMember[]): AppliedData[] {
  return members.flatMap(({ url, revision, hash }) =>
    revision === undefined ? [] : [{ url, revision: String(revision), hash }])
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
  const names = ['snap', 'wal'].filter(name => existsSync(join(original, name)))
  async function copy (): Promise<void> {
    await durable.removeTree(etcd.etcdDir)
    for (const name of names) {
      await cp(join(original, name), join(etcd.etcdDir, 'member', name), { recursive: true, dereference: true })
    }
  }
  async function recover (error: unknown, consequence: string): Promise<void> {
    if (!(error instanceof EtcdDataError) && !hasErrorCode(error, 'EtcdExited')) throw error
    onEvent({ kind: 'warning', code: 'WalNotReplayed', message: `${consequence}: ${errorMessage(error)}` })
    await copy()
  }

  onEvent({ kind: 'progress', message: 'copying the local data' })
  await requireRoomForCopy(names.map(name => join(original, name)), directory.path)
  await copy()
  if (!names.includes('wal')) return database
  // The copy still lists the old members, and must never pass for one of them.
  await issueCertificates(directory, etcd.identity, { etcdCa: await createCa('lockkeeper-restore') })
  try {
    if (await commitWholeLog(etcd.etcdDir)) {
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

/**
 * A leader that was cut off has entries that the others have since replaced. Once those are applied, a revision that is
 * as high as another survivor's does not show that the data has that survivor's writes. Only their hashes do.
 */
async function replayAndCompare (
  { survivors, isForced }: ReplaySpec, etcd: StagingOptions, onEvent: PlanContext['onEvent']
): Promise<void> {
  const appliedRevision = await readLastRevision(databasePath(etcd.etcdDir)).catch(ignoreUnreadableData) ?? 1n
  const ahead = survivors.filter(({ revision }) => BigInt(revision) > appliedRevision)
  for (const { url, revision } of await replay(etcd, ahead)) {
    const code = 'NewerMemberExists'
    const message = `the member at ${url} has applied writes up to revision ${revision}, and the data here was not ` +
      'seen to have them all'
    if (!isForced) throw new RefusedError(`refusing to restore: ${message}`, { code, hint: 'Run this command there' })
    onEvent({ kind: 'warning', code, message })
  }
}

/** Has etcd apply the committed entries, and returns the survivors whose data it is not seen to have. */
async function replay (options: StagingOptions, survivors: readonly AppliedData[]): Promise<AppliedData[]> {
  return withStagingEtcd({ ...options, args: [...options.args, ...REPLAY_FLAGS] }, async etcd => {
    // A linearizable read completes only after etcd has applied its whole log. So does a permission check.
    const read = await etcd.store.txn({ compare: [], success: [{ op: 'get', key: SETTINGS_KEY }] }, CALL_OPTIONS)
    if (!read.ok && !['auth', 'corrupt'].includes(read.failure.kind)) return read
    return ok(await selectUnmatched(survivors, etcd, options.certsFrom))
  })
}

async function selectUnmatched (
  survivors: readonly AppliedData[], { peerEndpoint: peerUrl, ids: { clusterId } }: StagingEtcd, certsFrom: MemberDir
): Promise<AppliedData[]> {
  const { ca } = await readTrust(certsFrom)
  const client = createEtcdHttpClient({ ca: ca?.cert, ...await readPair(certsFrom.leafFiles()) })
  const unmatched = await Promise.all(survivors.map(async survivor => {
    const revision = BigInt(survivor.revision)
    const own = await fetchHash(client, { peerUrl, clusterId, revision, timeoutMs: REVISION_TIMEOUT_MS })
    return own.kind === 'hash' && own.hash === survivor.hash ? [] : [survivor]
  })).finally(client.close)
  return unmatched.flat()
}
