/** Takes this host's member out of its cluster, while the others keep the quorum. */
import { connectEtcd } from '../etcd/connect.ts'
import { readCredentials } from '../etcd/client/credentials.ts'
import { createEtcdHttpClient, fetchPeerMembers } from '../etcd/probe/peer-port.ts'
import type { PeerCredentials } from '../etcd/probe/peer-port.ts'
import { NOOP_LOGGER } from '../admission/ports.ts'
import { removeMember } from '../admission/removal.ts'
import { memberIdFromHex } from '../admission/rules/types.ts'
import type { Refusal, Wait } from '../admission/rules/types.ts'
import { DEFAULT_POLICY } from '../admission/rules/policy.ts'
import { startViewCache } from '../admission/view.ts'
import { systemClock } from '../lib/clock.ts'
import { resolveHost } from '../lib/dns.ts'
import { readMemberFile, writeMemberFile } from './state-file.ts'
import type { MemberFile } from './state-file.ts'
import { LOOK_TIMEOUT_MS } from './peers.ts'

/** Short: a member that is out cannot release the slot, and others wait until its lease expires. */
const SLOT_TTL_MS = 3_000

export type Leaving =
  /** `before`: it had left already. */
  | { readonly kind: 'left', readonly member: MemberFile, readonly before: boolean }
  /** This host has no note of a member that was started. */
  | { readonly kind: 'stranger' }
  | Wait
  | Refusal

/**
 * Asks the member's own etcd, which has to run: where members serve clients on loopback only, no other can be reached.
 * The joiner that runs this etcd ends with it.
 */
export async function leaveCluster (dataDir: string, timeoutMs: number): Promise<Leaving> {
  const member = await readMemberFile(dataDir)
  if (member?.phase === 'left') return { kind: 'left', member, before: true }
  const id = memberIdFromHex(member?.memberId ?? '')
  if (member?.etcd === undefined || id === undefined) return { kind: 'stranger' }

  const { endpoint, ...files } = member.etcd
  const credentials = await readCredentials(files)
  const etcd = connectEtcd({ endpoints: [endpoint], ...credentials })
  const world = { ...etcd, clock: systemClock, resolveHost, logger: NOOP_LOGGER }
  const views = startViewCache(world)
  try {
    const members = (await views.refresh())?.members ?? []
    const otherUrls = members.filter(other => other.id !== id).flatMap(({ peerUrls }) => peerUrls)
    const policy = { ...DEFAULT_POLICY, lockTtlMs: SLOT_TTL_MS }
    const failure = await removeMember({ deps: world, views, policy, replicaId: 'leave' }, id, 'it is leaving', timeoutMs)
    if (failure !== undefined) {
      // An etcd that removed itself may stop before it says so, or find no quorum (seen on 3.5.16: "server stopped").
      const mayBeOut = failure.reason === 'EtcdUnreachable' || failure.reason === 'NoQuorum'
      if (!mayBeOut || !await isUnknownTo(otherUrls, member, credentials.peerCredentials)) return failure
    }
    return { kind: 'left', member: await writeMemberFile(dataDir, { ...member, phase: 'left' }), before: false }
  } finally {
    await views.close()
    etcd.close()
  }
}

/** Whether some of the members at `peerUrls` answer, and none of those lists this one. */
async function isUnknownTo (
  peerUrls: readonly string[],
  { peerUrl }: MemberFile,
  credentials: PeerCredentials
): Promise<boolean> {
  const peerPorts = createEtcdHttpClient(credentials)
  try {
    const lists = await Promise.all(peerUrls.map(async url => fetchPeerMembers(peerPorts, url, LOOK_TIMEOUT_MS)))
    const known = lists.filter(list => list !== undefined && list.members.length > 0)
    return known.length > 0 && known.every(list => list?.members.every(({ peerURLs }) => !peerURLs.includes(peerUrl)))
  } finally {
    peerPorts.close()
  }
}
