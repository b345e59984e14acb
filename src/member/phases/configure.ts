/** The configure phase: builds etcd's final configuration and records that the member is starting. */
import { completeEtcdSettings, pickEtcdSettings } from '../../config/settings.ts'
import type { EtcdBinary } from '../../etcd/process/binary.ts'
import type { MemberTls, PortTls } from '../../etcd/process/flags.ts'
import { readLocalMember } from '../../etcd/storage/local-member.ts'
import type { LocalMember } from '../../etcd/storage/local-member.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import { isRunningAtOldAddress } from '../address-change.ts'
import { readClusterCache, refreshClusterCache, selectSharedFlags } from '../cluster-cache.ts'
import { buildMemberConfig, renderFlags } from '../config.ts'
import type { JoinContext, Membership } from '../context.ts'
import { findEtcdDataDir } from '../directory.ts'
import { MemberUsageError } from '../errors.ts'
import { applyNotice, fencedError, findNotice } from '../fencing/fence.ts'
import { PROBE_TIMEOUT_MS } from '../peers.ts'
import { rejoinHint } from '../remediation.ts'
import type { PreparedMember } from '../runners/runner.ts'
import { isActive, writeMemberFile } from '../state-file.ts'
import type { MemberFile } from '../state-file.ts'
import { withMemberEtcd } from '../sync.ts'

/**
 * Builds the member's configuration and writes its state file. From then on, missing etcd data counts as data loss.
 * @throws MemberUsageError if the data is a copy of a member that is running on another host
 * @throws JoinError if a restored cluster has superseded the member's cluster
 */
export async function configureMember (
  context: JoinContext, membership: Membership, tls: MemberTls | undefined, binary: EtcdBinary
): Promise<PreparedMember> {
  const { dataDir, runner } = context
  const { initialCluster } = membership
  if (initialCluster === undefined) await checkNotFenced(context, membership.member)
  const state = await runner.prepareState(membership.member)
  const stored = await readLocalMember(findEtcdDataDir(dataDir))
  if (stored !== undefined && isActive(state)) await refreshFromOtherMembers(dataDir, state, state.etcd, stored)
  const { settings } = await readClusterCache(dataDir)
  const sharedFlags = selectSharedFlags(state, settings, Object.fromEntries(context.extraFlags.values))
  const config = buildMemberConfig(context, state, tls, { sharedFlags, initialCluster })

  const hasNewPeerUrl = stored !== undefined && !stored.peerUrls.includes(config.peerUrl)
  // A cloned virtual machine looks like an address change, but two processes must never share a member ID.
  if (hasNewPeerUrl && await isRunningAtOldAddress(stored, config.peerTls)) {
    throw new MemberUsageError('DataCloned', `cannot start ${stored.name}: it is already running at ` +
      `${stored.peerUrls.join(', ')}, and the data on this host is a copy. ` +
      rejoinHint(stored.id, runner.rejoinCommand))
  }

  const member = await writeMemberFile(dataDir, {
    ...state,
    previousPeerUrl: hasNewPeerUrl ? stored.peerUrls[0] : undefined,
    phase: state.phase === 'joined' ? 'joined' : 'started',
    runningFlags: completeEtcdSettings(pickEtcdSettings(Object.fromEntries(renderFlags(config)))),
    etcd: {
      endpoint: config.advertiseClientUrls[0] ?? state.clientUrl,
      ca: config.clientTls.ca,
      cert: config.peerTls.cert,
      key: config.peerTls.key
    }
  })
  return { member, config, binary }
}

async function checkNotFenced ({ dataDir, runner }: JoinContext, member: MemberFile): Promise<void> {
  const notice = await findNotice(dataDir, member)
  if (notice === undefined) return
  // Best effort: the member stays stopped even if its disk is full.
  await applyNotice(dataDir, notice).catch(() => undefined)
  throw fencedError(member, notice, runner.rejoinCommand)
}

/** Updates a stopped member's copy of the settings. Best effort: a member must be able to start on its own. */
export async function refreshFromOtherMembers (
  dataDir: string, member: MemberFile, tls: PortTls, stored: LocalMember
): Promise<void> {
  const { protocol, hostname } = new URL(member.peerUrl)
  const endpoints = stored.otherClientUrls.filter(url => {
    return url.startsWith(protocol) && URL.canParse(url) && (!isLoopback(urlHost(url)) || isLoopback(hostname))
  })
  if (endpoints.length === 0) return
  await withMemberEtcd(tls, endpoints, async etcd => refreshClusterCache(dataDir, member, etcd, PROBE_TIMEOUT_MS))
    .catch(() => undefined)
}
