/**
 * The resume phase, which replaces the preflight and request phases if the member has data and a state file. Such a
 * member needs no permission to start: once it is named, only a fence notice or proof that it is a copy stops it, and
 * everything else here is best effort.
 */
import { listServers } from '../../../api/tokens/join-token.ts'
import { loadEtcdOptions, withEtcd } from '../../../etcd/connect.ts'
import type { PortTls } from '../../../etcd/flags.ts'
import { isLoopback, toTlsUrls, urlHost } from '../../../lib/net.ts'
import { pollUntil } from '../../../lib/poll.ts'
import { COMMAND_TIMEOUT_MS } from '../../../lib/timeouts.ts'
import { preferRenewed } from '../../../pki/authority.ts'
import { MemberUsageError } from '../../errors.ts'
import { assessFence, enforceFence, fencedError, NO_EVIDENCE, observeStopped, pollPeers } from '../../fencing/fence.ts'
import type { PeerEvidence } from '../../fencing/fence.ts'
import { readFence } from '../../fencing/files.ts'
import { syncFenceState } from '../../fencing/state.ts'
import { describeUnrecognized } from '../../identity/addresses.ts'
import { assessClone } from '../../identity/copies.ts'
import type { Platform } from '../../platform.ts'
import { refreshClusterCache } from '../../state/cluster-cache.ts'
import type { MemberDir } from '../../state/directory.ts'
import { changeBetween, isEstablished, updateMember, withIds } from '../../state/member-file.ts'
import type { AdmittedMember } from '../../state/member-file.ts'
import { ignoreUnreadableData } from '../../storage/data-file.ts'
import { readLocalMember } from '../../storage/local-member.ts'
import type { LocalMember } from '../../storage/local-member.ts'
import { reconcileAddress } from '../address-change.ts'
import type { JoinContext } from '../context.ts'
import { assessToken, readCurrentToken, reportToken } from '../token.ts'

/** The delay that peers add to a start if they are down. The server and the sync repeat both polls after the start. */
const POLL_IDLE_MS = 400
const IDLE_CHECK_INTERVAL_MS = 20

/**
 * Returns the member's state, with the peer URL that an operator last chose. The servers and CA of a token for its
 * cluster replace the stored ones, so that an operator can point the member to servers that have moved.
 * @throws JoinError if the member is fenced
 * @throws MemberUsageError if the data is a copy of a running member, or the join was meant for another member
 */
export async function resumeMember (context: JoinContext, previous: AdmittedMember): Promise<AdmittedMember> {
  const { memberDir, name, onEvent } = context
  if (name !== undefined && name !== previous.node) {
    const message = `ignoring --name: this member is registered as ${previous.node}. ` +
      'To rename it, remove the member and join again'
    onEvent({ kind: 'warning', code: 'OptionIgnored', message })
  }
  const stored = await readLocalMember(memberDir.findEtcdDir()).catch(ignoreUnreadableData)
  // The data outranks the state file, for example after an operator has replaced it with `etcdutl snapshot restore`.
  const member = stored !== undefined && isEstablished(memberDir, previous)
    ? withIds(previous, { memberId: stored.id, clusterId: stored.clusterId })
    : previous
  const token = await readCurrentToken(context, previous).catch(() => undefined)
  const withTokenServers = token === undefined
    ? member
    : { ...member, server: { urls: listServers(token), ca: preferRenewed(member.server?.ca, token.ca) } }
  const [assessment] = await Promise.all([
    token && assessToken(context, member, token),
    rejectCopy(context.platform, previous, member, stored),
    // The token may be for the cluster that has superseded this one. Its servers then have a signed notice.
    syncWithPeers(context.platform, withTokenServers, member.etcd, stored)
  ])
  if (assessment !== undefined) reportToken(context, member, assessment)
  const usesToken = assessment?.decision === 'use-token' || assessment?.decision === 'use-token-and-warn'
  const resumed = { ...usesToken ? withTokenServers : member, original: undefined }
  const peerUrl = assessment?.decision === 'ignore-token-and-move' ? undefined : context.peerUrl
  return stored === undefined ? resumed : reconcileAddress({ ...context, peerUrl }, resumed, stored)
}

/**
 * Checks that the member is not running on another host, and records it if it is. The peers reject most copies, but
 * not the machine from which a member was moved, because its certificate still has its address.
 * @throws MemberUsageError if the data is a copy
 */
async function rejectCopy (
  platform: Platform, previous: AdmittedMember, member: AdmittedMember, stored: LocalMember | undefined
): Promise<void> {
  const decision = await assessClone(platform, member, stored, waitUntilIdleFor(POLL_IDLE_MS))
  if (decision.kind === 'start') return
  const copy = { ...member, original: decision.original }
  // The decision holds even if the disk is too full to store it.
  await updateMember(platform.memberDir, changeBetween(previous, copy)).catch(() => undefined)
  const { message, remediation } = describeUnrecognized(platform, copy)
  throw new MemberUsageError('DataCloned', 'refusing to start', { evidence: [message], hint: remediation })
}

/**
 * Polls the other nodes once, and stores their fence notices, service records and settings. A member that missed a
 * quota increase while it was down would otherwise raise a NOSPACE alarm for the whole cluster.
 * @throws JoinError if the member is fenced
 */
export async function syncWithPeers (
  platform: Platform, member: AdmittedMember, tls: PortTls | undefined, stored: LocalMember | undefined
): Promise<void> {
  const { memberDir } = platform
  const timeout = waitUntilIdleFor(POLL_IDLE_MS)
  const refreshed = refreshSettings(memberDir, member, tls ?? {}, stored?.otherClientUrls ?? []).catch(() => undefined)
  const evidence = await awaitPeerEvidence(memberDir, member, timeout)
  await Promise.race([refreshed, timeout])
  const decision = await assessFence(memberDir, member, evidence, observeStopped())
  // The decision holds even if the disk is too full to store it.
  await enforceFence(memberDir, member, evidence, observeStopped()).catch(() => undefined)
  if (decision.kind === 'stop') throw await fencedError(platform, member, decision.fence.notice)
}

/** Gives up on silent peers at the timeout, unless there is a notice that one of them might refute. */
async function awaitPeerEvidence (
  memberDir: MemberDir, member: AdmittedMember, timeout: Promise<void>
): Promise<PeerEvidence> {
  let hasNotice = await readFence(memberDir, member) !== undefined
  const polled = pollPeers(memberDir, member, { onNotice: () => { hasNotice = true } })
  return Promise.race([polled, timeout.then(async () => hasNotice ? polled : NO_EVIDENCE)])
}

/** Counts only the time spent waiting. On a host that is booting, this process's own work would use up a deadline. */
async function waitUntilIdleFor (idleMs: number): Promise<void> {
  const start = performance.eventLoopUtilization()
  await pollUntil(() => performance.eventLoopUtilization(start).idle >= idleMs, { intervalMs: IDLE_CHECK_INTERVAL_MS })
}

async function refreshSettings (
  memberDir: MemberDir, member: AdmittedMember, { ca, cert, key }: PortTls, clientUrls: readonly string[]
): Promise<void> {
  const { protocol, hostname } = new URL(member.peerUrl)
  const urls = protocol === 'https:' ? toTlsUrls(clientUrls) : clientUrls
  const endpoints = urls.filter(url => {
    return url.startsWith(protocol) && URL.canParse(url) && (!isLoopback(urlHost(url)) || isLoopback(hostname))
  })
  if (endpoints.length === 0) return
  const bound = await loadEtcdOptions({ endpoints, ca, cert, key }, member)
  // Another cluster may have the peers' addresses by now. Its settings do not apply, but its signed notices may.
  await Promise.allSettled([
    withEtcd(bound, async etcd => refreshClusterCache(memberDir, member, etcd, COMMAND_TIMEOUT_MS)),
    withEtcd({ ...bound, expected: 'probe' }, async ({ store }) => syncFenceState(memberDir, member, store))
  ])
}
