/** Collects the facts for a restore of a k0s controller from its own data. Changes nothing. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { withPeerRevision } from '../../cluster/restore/survivors.ts'
import { UsageError } from '../../lib/errors.ts'
import { jsonParser, STRING, TEXTS } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import { readJsonFile } from '../../lib/state-file.ts'
import { findEtcd } from '../../member/etcd/binary.ts'
import { findRunningClusters, hasMajority, listOrigins } from '../../member/etcd/clusters.ts'
import { withPeerClient } from '../../member/etcd/peers.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { databasePath, mayHaveVoted, readOtherVoterUrls, readOwnPeerUrls } from '../../member/storage/local-member.ts'
import { readWalMetadata } from '../../member/storage/wal.ts'
import { readK0sConfig } from '../../server/k0s/config.ts'
import type { DataPaths, Invocation } from '../../server/k0s/launch.ts'
import { QUORUM_RUNBOOK } from '../../server/k0s/runbooks.ts'
import { checkK0sUsable } from '../systemd/steps/k0s.ts'
import { findPeerTls, isVerifiablyRemoved } from './facts.ts'
import { findCopy, findStagingDir } from './restore-data.ts'
import { choosePhase } from './restore-rules.ts'
import type { K0sRestoreFacts } from './restore-rules.ts'

/** The membership in the old data. It is stored just before that data is renamed, so that a rerun can finish. */
const RECORD = {
  type: 'object',
  properties: { clusterId: STRING, ownUrls: TEXTS, voters: { type: 'array', items: TEXTS } },
  required: ['clusterId', 'ownUrls', 'voters']
} as const

export interface Survivor extends Pick<K0sRestoreFacts, 'phase' | 'role'> {
  readonly paths: DataPaths
  readonly record: FromSchema<typeof RECORD>
}

/** Returns the path of {@link Survivor.record}. */
export function findRecordFile (paths: DataPaths): string {
  return findStagingDir(paths).join('k0s-restore.json')
}

/**
 * Reads the local member from its data, or from the record of an interrupted run.
 * @throws LockkeeperError if the data is missing or unreadable
 */
export async function readSurvivor (paths: DataPaths): Promise<Survivor> {
  const { etcdDir, walDir } = paths
  const stored = await readJsonFile(findRecordFile(paths), jsonParser(RECORD))
  const hasDatabase = existsSync(databasePath(etcdDir))
  const ids = hasDatabase && hasWal(etcdDir, walDir) ? await readWalMetadata(walDir) : undefined
  const voters = ids === undefined ? [] : await readOtherVoterUrls(etcdDir, ids.memberId, walDir)
  const progress = { hasRecord: stored !== undefined, hasCopy: existsSync(findCopy(paths)), hasDatabase }
  const phase = choosePhase({ ...progress, hasOtherVoters: voters.length > 0 })
  if (phase !== 'stage' && stored !== undefined) return { paths, phase, role: 'voter', record: stored }
  if (ids === undefined) {
    throw new UsageError(`cannot restore from local data: ${etcdDir} lacks etcd's database or WAL`,
      { code: 'MemberNotFound', hint: 'Mount its disk, or run this command on a survivor', runbook: QUORUM_RUNBOOK })
  }
  const record = { clusterId: ids.clusterId, ownUrls: await readOwnPeerUrls(etcdDir, ids.memberId, walDir), voters }
  if (await isVerifiablyRemoved(paths, ids)) return { paths, phase, role: 'removed', record }
  return { paths, phase, role: await mayHaveVoted(etcdDir, ids.memberId, walDir) ? 'voter' : 'learner', record }
}

/** Asks Kubernetes, and the other voters' peer ports, which respond even without quorum. */
export async function gatherRestoreFacts ({ paths, phase, role, record }: Survivor): Promise<K0sRestoreFacts> {
  const { clusterId, ownUrls, voters } = record
  const { ok: isServing } = await checkK0sUsable({ ...await readK0sConfig(), statusSocket: undefined })
  return withPeerClient(findPeerTls(paths.k0sDir), async client => {
    const clusters = (await findRunningClusters(client, listOrigins(voters.flat())))
      .map(cluster => ({ ...cluster, responses: cluster.responses.filter(({ url }) => !ownUrls.includes(url)) }))
    const majorityUrls = clusters.filter(hasMajority).flatMap(({ responses }) => responses.map(({ url }) => url))
    const responses = clusters.find(cluster => cluster.clusterId === clusterId)?.responses ?? []
    const members = responses.map(({ url }) => ({ url, revision: undefined, isLeaderless: false }))
    // Hashing stalls a member, so a cluster that may be serving is spared.
    const survivors = isServing || majorityUrls.length > 0
      ? members
      : await Promise.all(members.map(async member => withPeerRevision(client, clusterId, member)))
    return { phase, role, voters, isServing, majorityUrls, survivors }
  })
}

/**
 * Finds the etcd that k0s runs, because another version could upgrade the copy. Follows k0s's `StageExecutable`.
 * @throws UsageError if there is none
 */
export async function findK0sEtcd ({ k0sDir }: DataPaths, { environment }: Invocation): Promise<string> {
  const staged = join(k0sDir, 'bin', 'etcd')
  const found = await findEtcd({ env: { PATH: environment['PATH'] ?? process.env['PATH'] }, preferredPaths: [staged] })
  if (found.ok && found.etcd.source === 'path') return found.etcd.path
  throw new UsageError(`cannot restore: there is no etcd at ${staged}, or on the PATH`,
    { code: 'EtcdNotFound', hint: 'Start k0s once, which unpacks it' })
}
