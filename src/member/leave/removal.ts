/** Determines whether the local member was removed from its cluster. */
import type { PortTls } from '../../etcd/flags.ts'
import { unverifiedPayload, verifiedPayload } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient, EtcdHttpResult } from '../../etcd/probe/http-client.ts'
import { formatVersion, MIN_ETCD_VERSION } from '../../etcd/version.ts'
import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { withPeerClient } from '../etcd/peers.ts'
import { readDataIds } from '../state/directory.ts'
import type { MemberDir } from '../state/directory.ts'
import { ignoreUnreadableData } from '../storage/data-file.ts'
import { isMarkedRemoved, readOtherPeerUrls } from '../storage/local-member.ts'
import type { MemberIds } from '../storage/wal.ts'

/**
 * - verified: the member's own database records the removal, or a verified peer confirms it.
 * - unauthenticated: a peer reports it, in a cluster whose members do not authenticate each other.
 * - none: the member is still in the cluster, or there is no way to tell.
 */
type RemovalEvidence = 'verified' | 'unauthenticated' | 'none'

/**
 * Looks for evidence that the member that owns a directory's data was removed. Changes nothing.
 *
 * A member list that omits the member proves nothing, because the peer may be replaying its log. This sends the request
 * that opens a Raft stream instead. A peer responds with 410 Gone only if it has applied the removal, which is
 * permanent. Otherwise it rejects the request for lack of a recipient (rafthttp's `streamHandler`, etcd 3.4 to 3.7).
 * @param extraPeerUrls peers to query besides those in the data, which has none until the member has replicated the log
 */
export async function findRemovalEvidence (
  memberDir: MemberDir, peerTls: PortTls, extraPeerUrls: readonly string[] = []
): Promise<RemovalEvidence> {
  const ids = await readDataIds(memberDir)
  return ids === undefined ? 'none' : findRemovalEvidenceFor(memberDir.findEtcdDir(), ids, peerTls, extraPeerUrls)
}

/**
 * Like {@link findRemovalEvidence}, given etcd's own data directory and the IDs in its WAL.
 * @param walDir set if etcd has a --wal-dir
 */
export async function findRemovalEvidenceFor (
  etcdDir: string, ids: MemberIds, peerTls: PortTls, extraPeerUrls: readonly string[], walDir?: string
): Promise<RemovalEvidence> {
  if (await isMarkedRemoved(etcdDir, ids.memberId, walDir).catch(ignoreUnreadableData) === true) return 'verified'

  const peers = await readOtherPeerUrls(etcdDir, ids.memberId, walDir).catch(ignoreUnreadableData) ?? []
  const urls = [...new Set([...peers.flat(), ...extraPeerUrls])]
  const confirmations = await withPeerClient(peerTls, async client => fetchRemovalConfirmations(client, urls, ids))
  if (confirmations.some(response => verifiedPayload(response) !== undefined)) return 'verified'
  const authenticatesPeers = peerTls.cert !== undefined && urls.some(url => url.startsWith('https:'))
  return confirmations.length > 0 && !authenticatesPeers ? 'unauthenticated' : 'none'
}

/** Returns the responses, verified or not, of those peers that report a member as removed. */
export async function fetchRemovalConfirmations (
  client: EtcdHttpClient, peerUrls: readonly string[], { memberId, clusterId }: MemberIds
): Promise<EtcdHttpResult[]> {
  const path = `/raft/stream/message/${memberId}`
  const headers = { 'x-etcd-cluster-id': clusterId, 'x-server-version': formatVersion(MIN_ETCD_VERSION) }
  const responses = await Promise.all(peerUrls.map(async url => client.get(url, path, PROBE_TIMEOUT_MS, { headers })))
  return responses.filter(response => {
    const payload = unverifiedPayload(response)
    return payload?.status === 410 && payload.clusterId === clusterId
  })
}
