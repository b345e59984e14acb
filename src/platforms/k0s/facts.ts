/** Collects the facts from which the start guard decides. Changes nothing. */
import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { quorum } from '../../admission/rules/quorum.ts'
import type { PortTls } from '../../etcd/flags.ts'
import { errorMessage } from '../../lib/errors.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { formatUrl, urlHost } from '../../lib/net.ts'
import type { Result } from '../../lib/result.ts'
import { findRunningClusters, listOrigins } from '../../member/etcd/clusters.ts'
import { withPeerClient } from '../../member/etcd/peers.ts'
import { findRemovalEvidenceFor } from '../../member/leave/removal.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { EtcdDataError, ignoreUnreadableData } from '../../member/storage/data-file.ts'
import { databasePath, isDatabaseEmpty, mayHaveVoted, readOtherVoterUrls } from '../../member/storage/local-member.ts'
import { readWalMetadata } from '../../member/storage/wal.ts'
import type { MemberIds } from '../../member/storage/wal.ts'
import { hasK0sAccount } from '../../server/k0s/account.ts'
import { isJoinApiEnabled, listStorageFlags } from '../../server/k0s/command.ts'
import { DEFAULT_DATA_DIR } from '../../server/k0s/config.ts'
import {
  defaultEtcdDir, listEtcdDirs, predictDataPaths, readJoinToken, TOKEN_VARIABLE_SOURCE
} from '../../server/k0s/launch.ts'
import type { DataPaths, Invocation } from '../../server/k0s/launch.ts'
import { readPath } from '../../server/k0s/path-files.ts'
import { findRecordFiles } from '../../server/k0s/record.ts'
import type { Installation, JoinTokenState, StartRecord } from '../../server/k0s/record-rules.ts'
import { runSystemTool } from '../systemd/systemctl.ts'
import type { Membership } from './install-rules.ts'
import type { EtcdData, K0sStartFacts } from './rules.ts'

const DEFAULT_WAL_DIR = `${DEFAULT_DATA_DIR}/etcd/member/wal`

/** A start of k0s that has yet to happen. */
export interface PendingStart extends Invocation {
  readonly installation: Installation | undefined
}

/** How k0s is about to start. */
interface Launch {
  /** Undefined if k0s runs no etcd. */
  readonly paths: DataPaths | undefined
  readonly token: JoinTokenState
}

interface InspectedStart {
  readonly facts: K0sStartFacts
  /** Undefined if k0s runs no etcd, or if its configuration cannot be interpreted. */
  readonly paths: DataPaths | undefined
  /** k0s's data directory, or the default if that is unknown. */
  readonly k0sDir: string
}

/** Collects the facts for a start of k0s. */
export async function inspectStart (
  start: PendingStart, record: StartRecord | undefined, recordDir: string
): Promise<InspectedStart> {
  const launch = await predictLaunch(start)
  const paths = launch.ok ? launch.paths : undefined
  const k0sDir = paths?.k0sDir ?? DEFAULT_DATA_DIR
  const facts: K0sStartFacts = {
    data: launch.ok ? await inspectData(launch, record?.walDir) : await inspectLastWalDir(recordDir, launch.message),
    token: launch.ok ? launch.token : { kind: 'none' },
    installation: start.installation,
    storageFlags: listStorageFlags(start.command),
    hasAccount: await hasK0sAccount(),
    hasBuiltInApi: isJoinApiEnabled(start.command),
    hasCa: hasCa(k0sDir),
    record
  }
  return { facts, paths, k0sDir }
}

/** Looks for the WAL where the last start did. The drop-in makes the same test if Lockkeeper fails. */
async function inspectLastWalDir (recordDir: string, message: string): Promise<EtcdData> {
  const walDir = await readPath(findRecordFiles(recordDir).walDir) ?? DEFAULT_WAL_DIR
  return containsWal(walDir) ? { kind: 'member' } : { kind: 'unknown', message }
}

/** Predicts how k0s starts. The message of a failure includes its remedy. */
async function predictLaunch (invocation: Invocation): Promise<Result<Launch>> {
  const prediction = await predictDataPaths(invocation)
  if (!prediction.ok) return prediction
  const token = await readJoinToken(invocation)
  const isInVariable = 'source' in token && token.source === TOKEN_VARIABLE_SOURCE
  const isIgnored = isInVariable && !await readsTokenVariable(invocation)
  return { ok: true, paths: prediction.paths, token: isIgnored ? { kind: 'ignored' } : token }
}

/** The versions of k0s that read K0S_TOKEN say so in their help. */
async function readsTokenVariable (invocation: Invocation): Promise<boolean> {
  return (await runK0s(invocation, 'controller', '--help')).includes('K0S_TOKEN')
}

/** Returns the version of the k0s that is about to start, or an empty string if it does not report one. */
export async function readK0sVersion (invocation: Invocation): Promise<string> {
  return runK0s(invocation, 'version').catch(() => '')
}

/** Runs the unit's k0s with other arguments. */
async function runK0s ({ command }: Invocation, ...args: readonly string[]): Promise<string> {
  const [program = '', ...globalArgs] = command.slice(0, command.indexOf('controller'))
  return runSystemTool(program, ...globalArgs, ...args)
}

/**
 * Returns the state of the data that k0s's etcd would start with.
 * @param usedWalDir where the last run kept its WAL, if there was one
 */
export async function inspectData ({ paths, token }: Launch, usedWalDir?: string): Promise<EtcdData> {
  if (paths === undefined) return { kind: 'unused' }
  try {
    if (hasWal(paths.etcdDir, paths.walDir)) return await inspectMemberWithWal(paths, token)
    if (usedWalDir !== undefined && containsWal(usedWalDir)) return { kind: 'elsewhere', path: usedWalDir }
    return await inspectDatabases(paths)
  } catch (error) {
    if (error instanceof EtcdDataError) return { kind: 'unknown', message: `Fix this error: ${errorMessage(error)}.` }
    throw error
  }
}

/**
 * Reports whether a directory has WAL segments.
 * @throws EtcdDataError
 */
function containsWal (walDir: string): boolean {
  return hasWal(dirname(walDir), walDir)
}

/** Reports whether k0s's data directory has a CA certificate. */
function hasCa (k0sDir: string): boolean {
  return existsSync(join(k0sDir, 'pki', 'ca.crt'))
}

async function inspectDatabases (paths: DataPaths): Promise<EtcdData> {
  for (const etcdDir of listEtcdDirs(paths)) {
    const isEmpty = await isDatabaseEmpty(etcdDir).catch(ignoreUnreadableData)
    if (isEmpty !== true) return { kind: 'database-only', path: join(etcdDir, 'member') }
  }
  return { kind: 'none' }
}

async function inspectMemberWithWal (paths: DataPaths, token: JoinTokenState): Promise<EtcdData> {
  // With this layout, k0s would ask to join or generate new CAs, although the missing disk may only be late.
  const isWalOutside = paths.walDir !== join(defaultEtcdDir(paths), 'member', 'wal')
  const isComplete = hasCa(paths.k0sDir) && existsSync(databasePath(paths.etcdDir))
  if (isWalOutside && !isComplete) return { kind: 'wal-only', path: paths.walDir }
  // Unreadable data or certificates prove nothing, and only etcd may reject them.
  const isEvicted = token.kind === 'usable' && await isEvictedLearner(paths, token.server).catch(() => false)
  return isEvicted ? { kind: 'evicted' } : { kind: 'member' }
}

/** @param joinServer stands in for the peers, which a learner does not know until it has received the log */
async function isEvictedLearner (paths: DataPaths, joinServer: string): Promise<boolean> {
  const { etcdDir, walDir } = paths
  // With any other layout, the join would move files that were not inspected, or leave the WAL behind.
  const hasDefaultLayout = etcdDir === defaultEtcdDir(paths) && walDir === join(etcdDir, 'member', 'wal')
  if (!hasDefaultLayout) return false
  const ids = await readWalMetadata(walDir)
  if (await mayHaveVoted(etcdDir, ids.memberId)) return false
  // k0s has no setting for this port.
  const peerUrl = formatUrl('https', urlHost(joinServer), PEER_PORT)
  return isVerifiablyRemoved(paths, ids, [peerUrl])
}

/** Reports whether the member's own database or an authenticated peer confirms that it was removed. */
export async function isVerifiablyRemoved (
  { k0sDir, etcdDir, walDir }: DataPaths, ids: MemberIds, extraPeerUrls: readonly string[] = []
): Promise<boolean> {
  return await findRemovalEvidenceFor(etcdDir, ids, findPeerTls(k0sDir), extraPeerUrls, walDir) === 'verified'
}

/**
 * Asks the peers in a member's data whether it could serve if it were started.
 * @throws if the data or the certificates are unreadable
 */
export async function inspectMembership (paths: DataPaths): Promise<Membership> {
  const ids = await readWalMetadata(paths.walDir)
  if (await isVerifiablyRemoved(paths, ids)) return { kind: 'removed', memberId: ids.memberId }
  const voters = await readOtherVoterUrls(paths.etcdDir, ids.memberId, paths.walDir)
  const peerTls = findPeerTls(paths.k0sDir)
  const clusters = await withPeerClient(peerTls, async client => findRunningClusters(client, voters.flat()))
  const responses = clusters.find(({ clusterId }) => clusterId === ids.clusterId)?.responses ?? []
  const absent = voters.filter(urls => !responses.some(({ url }) => urls.includes(url)))
  const voterCount = voters.length + 1
  const hasMajority = voterCount - absent.length >= quorum(voterCount)
  return hasMajority ? { kind: 'viable' } : { kind: 'minority', absentUrls: listOrigins(absent.flat()) }
}

/** Returns the files with which k0s's etcd connects to its peers. */
export function findPeerTls (k0sDir: string): PortTls {
  const certDir = join(k0sDir, 'pki', 'etcd')
  return { ca: join(certDir, 'ca.crt'), cert: join(certDir, 'peer.crt'), key: join(certDir, 'peer.key') }
}
