/** The configure phase: builds etcd's final configuration and records that the member is starting. */
import { isDeepStrictEqual } from 'node:util'
import type { EtcdBinary } from '../../etcd/process/binary.ts'
import { formatFlags } from '../../etcd/process/flags.ts'
import type { MemberTls } from '../../etcd/process/flags.ts'
import { hasErrorCode } from '../../lib/errors.ts'
import { readClusterCache, selectSharedFlags } from '../cluster-cache.ts'
import { buildMemberConfig, parseExtraFlags, renderFlags, selectSettings } from '../config.ts'
import type { MemberConfig } from '../config.ts'
import type { JoinContext, Membership } from '../context.ts'
import { lastGoodPath, readEnvFile } from '../env-file.ts'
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
  const sharedFlags = selectSharedFlags(state, settings, Object.fromEntries(extraFlags.values))
  const desired = buildMemberConfig(context, state, tls, { sharedFlags, initialCluster: membership.initialCluster })
  const fallback = await findFallback(dataDir, state, desired)
  const config = fallback ?? desired

  const member: MemberFile = {
    ...state,
    peerUrlOption: context.peerUrl === state.peerUrl ? context.peerUrl : state.peerUrlOption,
    phase: state.phase === 'joined' ? 'joined' : 'started',
    runningFlags: selectSettings(renderFlags(config)),
    failedFlags: fallback === undefined ? undefined : state.failedFlags,
    etcd: {
      endpoint: config.advertiseClientUrls[0] ?? state.clientUrl,
      ca: config.clientTls.ca,
      cert: config.peerTls.cert,
      key: config.peerTls.key
    }
  }
  await writeMemberFile(dataDir, member).catch((error: unknown) => {
    // etcd preallocates its files, so an existing member may run on a full disk.
    if (!isActive(state) || !hasErrorCode(error, 'ENOSPC', 'EDQUOT')) throw error
  })
  await requestSync(dataDir) // The certificate may have been reissued, or may be waiting for a server.
  return { member, config, binary }
}

/**
 * Returns `desired` with the last settings that worked, if the previous start failed with the desired ones. The start
 * after that tries them again, because the failure may have had another cause.
 */
async function findFallback (
  dataDir: string, { runningFlags, failedFlags }: MemberFile, desired: MemberConfig
): Promise<MemberConfig | undefined> {
  const settings = selectSettings(renderFlags(desired))
  if (!isDeepStrictEqual(failedFlags, settings) || !isDeepStrictEqual(runningFlags, settings)) return undefined
  const lastGood = await readEnvFile(lastGoodPath(dataDir))
  if (lastGood === undefined) return undefined
  const overrides = formatFlags(new Map(Object.entries(selectSettings(lastGood))))
  return { ...desired, extraFlags: parseExtraFlags([...desired.extraFlags.args, ...overrides]) }
}
