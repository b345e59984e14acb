/** Fencing as part of the periodic sync, so that a member without a server also learns of a notice. */
import { pollUntil } from '../../lib/poll.ts'
import { withMemberEtcd } from '../etcd/access.ts'
import { readKnownServers } from '../state/cluster-cache.ts'
import type { MemberDir } from '../state/directory.ts'
import type { ActiveMember } from '../state/member-file.ts'
import { readHolderUptimeMs } from '../storage/holder.ts'
import { fetchFenceReport } from './client.ts'
import { enforceFence, listPeerApiUrls, pollPeers } from './fence.ts'
import { assessService, MIN_SERVING_MS, quorumLossTimeoutMs } from './rules.ts'
import type { FenceDecision, ServingState } from './rules.ts'
import { probeQuorum } from './state.ts'

const QUORUM_POLL_MS = 500

/** How a sync examines the local etcd. */
export interface EtcdProbes {
  /** Returns 0 if etcd is not running. */
  readonly readUptimeMs: (memberDir: MemberDir) => Promise<number>
  /** Returns false if there was no quorum within the timeout. */
  readonly awaitQuorum: (member: ActiveMember, timeoutMs: number) => Promise<boolean>
}

const ETCD_PROBES: EtcdProbes = {
  readUptimeMs: async memberDir => await readHolderUptimeMs(memberDir.findEtcdDir()) ?? 0,
  awaitQuorum: async (member, timeoutMs) => withMemberEtcd(member, async ({ store }) => {
    return pollUntil(async () => probeQuorum(store), { intervalMs: QUORUM_POLL_MS, timeoutMs })
  })
}

/**
 * Polls the peers, and then fences the member, lifts its fence or advances its service record.
 * @throws Error if a fence cannot be stored, or the member's certificate cannot be read
 */
export async function pollAndEnforceFence (
  memberDir: MemberDir, member: ActiveMember, probes = ETCD_PROBES
): Promise<FenceDecision> {
  if (member.standalone !== true) return { kind: 'run' }
  const evidence = await pollPeers(memberDir, member)
  // Wait for a possible election to finish only if there is a notice to act on.
  const timeoutMs = evidence.notices.length === 0 ? 0 : quorumLossTimeoutMs(member.runningFlags)
  const nowMs = Date.now()
  const service = await observeService(memberDir, member, timeoutMs, probes)
  return enforceFence(memberDir, member, evidence, { service, nowMs })
}

/** A sync has no history, so etcd's uptime stands in for the time that the cluster has had quorum. */
async function observeService (
  memberDir: MemberDir, member: ActiveMember, timeoutMs: number, { readUptimeMs, awaitQuorum }: EtcdProbes
): Promise<ServingState> {
  const etcdUptimeMs = await readUptimeMs(memberDir)
  if (etcdUptimeMs < MIN_SERVING_MS) return 'not-serving'
  // A local server tracks quorum over time, so leave the decision and the service record to it.
  if (await hasLocalServer(memberDir, member)) return 'interrupted'
  const quorum = await awaitQuorum(member, timeoutMs) ? 'present' : 'lost'
  return assessService({ quorum, etcdUptimeMs, observedForMs: 0, sinceLostMs: Infinity })
}

async function hasLocalServer (memberDir: MemberDir, member: ActiveMember): Promise<boolean> {
  const urls = listPeerApiUrls([member.peerUrl], await readKnownServers(memberDir, member))
  const reports = await Promise.all(urls.map(fetchFenceReport))
  return reports.some(({ nonce }) => nonce !== undefined)
}
