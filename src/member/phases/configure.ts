/** The configure phase: builds etcd's final configuration and records that the member is starting. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { fallbackValue } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import type { EtcdBinary } from '../../etcd/process/binary.ts'
import { formatFlags } from '../../etcd/process/flags.ts'
import type { EtcdFlags, MemberTls } from '../../etcd/process/flags.ts'
import { ignoreUnreadableData } from '../../etcd/storage/data-file.ts'
import { readDatabaseSize } from '../../etcd/storage/database.ts'
import { hasErrorCode } from '../../lib/errors.ts'
import { readClusterCache, selectSharedFlags } from '../cluster-cache.ts'
import { buildMemberConfig, renderFlags, selectSettings } from '../config.ts'
import type { MemberConfig } from '../config.ts'
import type { JoinContext, Membership } from '../context.ts'
import { findEtcdDataDir } from '../directory.ts'
import { diffFlags, lastGoodPath, readEnvFile } from '../env-file.ts'
import { discardStaleFence } from '../fencing/fence.ts'
import type { PreparedMember } from '../runners/runner.ts'
import { isActive, writeMemberFile } from '../state-file.ts'
import type { MemberFile } from '../state-file.ts'
import { requestSync } from '../sync.ts'

/** Builds the member's configuration and writes its state file. From then on, missing etcd data counts as data loss. */
export async function configureMember (
  context: JoinContext, membership: Membership, tls: MemberTls | undefined, binary: EtcdBinary
): Promise<PreparedMember> {
  const { dataDir, extraFlags, runner } = context
  const state = await runner.prepareState(membership.member)
  const { settings } = await readClusterCache(dataDir)
  const requested = selectSharedFlags(state, settings, Object.fromEntries(extraFlags.values))
  const sharedFlags = await keepSufficientQuota(context, state, requested)
  const desired = buildMemberConfig(context, state, tls, { sharedFlags, initialCluster: membership.initialCluster })
  const lastGood = await findFallback(dataDir, state, desired)
  const config = lastGood === undefined ? desired : buildFallbackConfig(dataDir, state, lastGood)

  const endpoint = config.advertiseClientUrls[0] ?? state.clientUrl
  const member: MemberFile = {
    ...state,
    peerUrl: config.peerUrl,
    clientUrl: config.peerUrl === state.peerUrl ? state.clientUrl : endpoint,
    phase: state.phase === 'joined' ? 'joined' : 'started',
    runningFlags: selectSettings(renderFlags(config)),
    failedFlags: lastGood === undefined ? undefined : state.failedFlags,
    hasFallenBack: lastGood === undefined ? undefined : true,
    etcd: { endpoint, ca: config.clientTls.ca, cert: config.peerTls.cert, key: config.peerTls.key }
  }
  await writeMemberFile(dataDir, member).catch((error: unknown) => {
    // etcd preallocates its files, so an existing member may run on a full disk.
    if (!isActive(state) || !hasErrorCode(error, 'ENOSPC', 'EDQUOT')) throw error
  })
  await discardStaleFence(dataDir, member)
  await requestSync(dataDir) // The certificate may have been reissued, or may be waiting for a server.
  return { member, config, binary }
}

/**
 * Keeps the previous quota if a lower one is too small for the database. The resulting NOSPACE alarm would block all
 * writes in the cluster, including the one that corrects the setting.
 */
async function keepSufficientQuota (
  { dataDir, onEvent }: JoinContext, { runningFlags, databaseBytes = 0 }: MemberFile, flags: Settings
): Promise<Settings> {
  const name = 'quota-backend-bytes'
  const previous = runningFlags?.[name] ?? fallbackValue(name) ?? ''
  const quotaBytes = Number(flags[name] ?? fallbackValue(name))
  const path = join(findEtcdDataDir(dataDir), 'member', 'snap', 'db')
  const sizeBytes = await readDatabaseSize(path).catch(ignoreUnreadableData) ?? databaseBytes
  // A negative quota is unlimited.
  const isLower = quotaBytes > 0 && (Number(previous) < 0 || quotaBytes < Number(previous))
  if (!isLower || quotaBytes > sizeBytes) return flags
  const message = `ignoring ${name}=${quotaBytes}, which the database exceeds. Change it with \`lockkeeper settings\``
  onEvent({ kind: 'warning', code: 'OptionIgnored', message })
  return { ...flags, [name]: previous }
}

/**
 * Returns the last flags that worked, if the previous start failed with the desired ones. The start after that tries
 * them again, because the failure may have had another cause.
 */
async function findFallback (
  dataDir: string, { failedFlags, hasFallenBack, peerUrl, previousPeerUrl }: MemberFile, desired: MemberConfig
): Promise<EtcdFlags | undefined> {
  if (failedFlags === undefined || hasFallenBack === true) return undefined
  const lastGood = await readEnvFile(lastGoodPath(dataDir))
  // After `etcdctl member update`, the peers no longer dial the old URL.
  const isRegistered = lastGood?.get('initial-advertise-peer-urls') === (previousPeerUrl ?? peerUrl)
  if (lastGood === undefined || !isRegistered) return undefined
  return isDeepStrictEqual(diffFlags(lastGood, renderFlags(desired)), failedFlags) ? lastGood : undefined
}

function buildFallbackConfig (dataDir: string, member: MemberFile, lastGood: EtcdFlags): MemberConfig {
  const peerUrl = lastGood.get('initial-advertise-peer-urls') ?? member.peerUrl
  const extraFlags = { args: formatFlags(lastGood), values: lastGood }
  return buildMemberConfig({ dataDir, extraFlags }, { ...member, peerUrl }, undefined)
}
