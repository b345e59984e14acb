/** Collects the facts from which the start guard decides. Changes nothing. */
import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { findWalDir, readStartupConfig } from '../../../k0s/config.ts'
import type { K0sConfig } from '../../../k0s/config.ts'
import type { EtcdData, JoinTokenState } from '../../../k0s/start-rules.ts'
import { expandVariables, isControllerCommand, K0S_SERVICE, listFlagValues } from '../../../k0s/unit.ts'
import { errorMessage, UsageError } from '../../../lib/errors.ts'
import { formatUrl, urlHost } from '../../../lib/net.ts'
import type { Result } from '../../../lib/result.ts'
import { findRemovalEvidenceFor } from '../../../member/join/removal.ts'
import { hasWal } from '../../../member/storage/data-dir.ts'
import { EtcdDataError, ignoreUnreadableData } from '../../../member/storage/data-file.ts'
import { isDatabaseEmpty, isListedAsVoter } from '../../../member/storage/local-member.ts'
import { readWalMetadata, wasNeverPromoted } from '../../../member/storage/wal.ts'
import { decodeJoinToken } from '../../../tokens/join-token.ts'
import { runSystemTool } from '../systemctl.ts'

/** k0s has no setting for this port. */
const PEER_PORT = 2380

export interface DataPaths {
  /** k0s's data directory. */
  readonly k0sDir: string
  readonly etcdDir: string
  readonly walDir: string
}

/** How k0s is about to start. */
export interface Launch {
  /** Undefined if k0s runs no etcd. */
  readonly paths: DataPaths | undefined
  readonly token: JoinTokenState
}

/**
 * Predicts how k0s starts from the command of its unit. The message of a failure includes its remedy.
 * @param environment the one that the unit gives to k0s
 */
export async function predictLaunch (
  unitCommand: readonly string[], environment: NodeJS.ProcessEnv
): Promise<Result<Launch>> {
  const command = expandVariables(unitCommand, environment)
  if (!isControllerCommand(command)) {
    return { ok: false, message: `Make ExecStart= in ${K0S_SERVICE}.service run \`k0s controller\` without a script.` }
  }
  try {
    const config = await readStartupConfig(command)
    return { ok: true, paths: findDataPaths(config, environment), token: await readTokenState(command, environment) }
  } catch (error) {
    if (error instanceof UsageError) return { ok: false, message: `Fix this error: ${error.message}.` }
    throw error
  }
}

/** Returns where k0s keeps its data, or undefined if it runs no etcd. */
export function findDataPaths ({ dataDir, etcd }: K0sConfig, environment: NodeJS.ProcessEnv): DataPaths | undefined {
  return etcd && { k0sDir: dataDir, etcdDir: etcd.dataDir, walDir: findWalDir(etcd, environment) }
}

/** Returns the directory in which k0s looks for etcd's database, even if etcd is configured with another. */
export function defaultEtcdDir ({ k0sDir }: DataPaths): string {
  return join(k0sDir, 'etcd')
}

/** Returns the directories whose data affects the start: etcd's own, and k0s's default if it differs. */
export function listEtcdDirs (paths: DataPaths): string[] {
  return [...new Set([paths.etcdDir, defaultEtcdDir(paths)])]
}

/** Follows `GetTokenData` in k0s's cmd/internal. */
async function readTokenState (command: readonly string[], environment: NodeJS.ProcessEnv): Promise<JoinTokenState> {
  const file = listFlagValues(command, '--token-file').at(-1)
  if (file) return toTokenState(await readFile(file, 'utf8').catch(() => ''), file)
  // Which flags take a value differs between k0s versions, so a token argument is recognized by its content.
  const argument = command.map(arg => toTokenState(arg, 'the command')).find(({ kind }) => kind === 'usable')
  if (argument !== undefined) return argument
  const variable = environment['K0S_TOKEN']
  if (!variable) return { kind: 'none' }
  return await readsTokenVariable(command) ? toTokenState(variable, 'the variable K0S_TOKEN') : { kind: 'ignored' }
}

/** The versions of k0s that read K0S_TOKEN say so in their help. */
async function readsTokenVariable (command: readonly string[]): Promise<boolean> {
  const [program = '', ...args] = command.slice(0, command.indexOf('controller') + 1)
  return (await runSystemTool(program, ...args, '--help')).includes('K0S_TOKEN')
}

function toTokenState (text: string, source: string): JoinTokenState {
  const decoded = decodeJoinToken(text)
  return decoded.ok ? { kind: 'usable', server: decoded.token.server } : { kind: 'unusable', source }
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
export function containsWal (walDir: string): boolean {
  return hasWal(dirname(walDir), walDir)
}

async function inspectDatabases (paths: DataPaths): Promise<EtcdData> {
  for (const etcdDir of listEtcdDirs(paths)) {
    const isEmpty = await isDatabaseEmpty(etcdDir).catch(ignoreUnreadableData)
    if (isEmpty !== true) return { kind: 'database-only', path: join(etcdDir, 'member') }
  }
  return { kind: 'none' }
}

async function inspectMemberWithWal (paths: DataPaths, token: JoinTokenState): Promise<EtcdData> {
  // Unreadable data or certificates prove nothing, and only etcd may reject them.
  const isEvicted = token.kind === 'usable' && await isEvictedLearner(paths, token.server).catch(() => false)
  return isEvicted ? { kind: 'evicted' } : { kind: 'member' }
}

/** @param joinServer stands in for the peers, which a learner does not know until it has received the log */
async function isEvictedLearner (paths: DataPaths, joinServer: string): Promise<boolean> {
  const { k0sDir, etcdDir, walDir } = paths
  // With any other layout, the join would move files that were not inspected, or leave the WAL behind.
  const hasDefaultLayout = etcdDir === defaultEtcdDir(paths) && walDir === join(etcdDir, 'member', 'wal')
  if (!hasDefaultLayout) return false
  const ids = await readWalMetadata(walDir)
  // This spares a voter the requests to its peers.
  if (await isListedAsVoter(etcdDir, ids.memberId)) return false
  const certDir = join(k0sDir, 'pki', 'etcd')
  const peerTls = { ca: join(certDir, 'ca.crt'), cert: join(certDir, 'peer.crt'), key: join(certDir, 'peer.key') }
  const peerUrl = formatUrl('https', urlHost(joinServer), PEER_PORT)
  const evidence = await findRemovalEvidenceFor(etcdDir, ids, peerTls, [peerUrl])
  return evidence === 'verified' && await wasNeverPromoted(etcdDir, ids.memberId)
}
