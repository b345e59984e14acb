/** Predicts the next start of k0s from its command: which data it will use, and which join token. */
import { createHash } from 'node:crypto'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { decodeJoinToken } from '../../api/tokens/join-token.ts'
import { isTrue } from '../../etcd/flags.ts'
import { UsageError } from '../../lib/errors.ts'
import type { Result } from '../../lib/result.ts'
import { readStateFile } from '../../lib/state-file.ts'
import { isControllerCommand, parseControllerFlags } from './command.ts'
import { findWalDir, readStartupConfig } from './config.ts'
import type { K0sConfig } from './config.ts'
import type { JoinTokenState } from './record-rules.ts'
import { K0S_SERVICE } from './unit.ts'

export const TOKEN_VARIABLE_SOURCE = 'the variable K0S_TOKEN'

export interface DataPaths {
  /** k0s's data directory. */
  readonly k0sDir: string
  readonly etcdDir: string
  readonly walDir: string
}

/** A command with its variables expanded, and the environment that it runs in. */
export interface Invocation {
  readonly command: readonly string[]
  readonly environment: NodeJS.ProcessEnv
}

/**
 * Predicts where k0s will keep its data. The message of a failure includes its remedy.
 * @returns `paths`, which is undefined if k0s will run no etcd, and the configuration that they follow from
 */
export async function predictDataPaths (
  { command, environment }: Invocation
): Promise<Result<{ paths: DataPaths | undefined, config: K0sConfig }>> {
  if (!isControllerCommand(command)) {
    return { ok: false, message: `Make ExecStart= in ${K0S_SERVICE}.service run \`k0s controller\` without a script.` }
  }
  try {
    const config = await readStartupConfig(command)
    const usesEtcdConfigFile = config.etcd?.hasConfigFile === true || Boolean(environment['ETCD_CONFIG_FILE'])
    if (usesEtcdConfigFile) {
      return { ok: false, message: 'Configure etcd under spec.storage.etcd.extraArgs, without its config-file flag.' }
    }
    return { ok: true, paths: findDataPaths(config, environment), config }
  } catch (error) {
    if (error instanceof UsageError) return { ok: false, message: `Fix this error: ${error.message}.` }
    throw error
  }
}

/** What the next start of etcd will do. It is `unknown` unless it demonstrably uses the current data. */
export type NextStart = 'same-data' | 'forces-new-cluster' | 'unknown'

/** Tests a prediction against the running k0s, which exposes a wrapper that adds flags, or a misread unit. */
export async function assessNextStart (invocation: Invocation, running: K0sConfig): Promise<NextStart> {
  const { environment } = invocation
  const next = await predictDataPaths(invocation)
  // A running k0s restarts etcd with the flags that it began with.
  const configs = next.ok ? [running, next.config] : [running]
  const isForcedByFlag = configs.some(({ etcd }) => etcd?.forcesNewCluster === true)
  if (isForcedByFlag || isTrue(environment['ETCD_FORCE_NEW_CLUSTER'] ?? '')) return 'forces-new-cluster'
  return next.ok && isDeepStrictEqual(next.paths, findDataPaths(running, environment)) ? 'same-data' : 'unknown'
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

/** Returns the join token that k0s is given. Follows `GetTokenData` in k0s's cmd/internal. */
export async function readJoinToken ({ command, environment }: Invocation): Promise<JoinTokenState> {
  const { tokenFile, positionals } = parseControllerFlags(command)
  if (tokenFile !== undefined) {
    const text = await readStateFile(tokenFile).catch(() => undefined)
    return toTokenState(text ?? '', tokenFile)
  }
  const candidates = positionals.map(arg => toTokenState(arg, `the command of ${K0S_SERVICE}.service`))
  const argument = candidates.find(({ kind }) => kind === 'usable')
  if (argument !== undefined) return argument
  const variable = environment['K0S_TOKEN']
  return variable ? toTokenState(variable, TOKEN_VARIABLE_SOURCE) : { kind: 'none' }
}

function toTokenState (text: string, source: string): JoinTokenState {
  const decoded = decodeJoinToken(text)
  if (!decoded.ok) return { kind: 'unusable', source }
  const { server, ca, bearer } = decoded.token
  return { kind: 'usable', source, server, ca, hash: createHash('sha256').update(bearer).digest('hex') }
}
