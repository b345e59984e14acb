/** Discovers which clusters are running at a set of peer URLs. */
import { fetchPeerMembers } from './http-client.ts'
import type { EtcdHttpClient, PeerMember } from './http-client.ts'

const REQUEST_TIMEOUT_MS = 2_000

export interface RunningCluster {
  /** In hexadecimal. */
  readonly clusterId: string
  /** The longest member list that any of its members reported. */
  readonly members: readonly PeerMember[]
  /** The peer URLs at which its members responded. */
  readonly respondingUrls: readonly string[]
}

/**
 * Queries the peer URLs, and then any others that those members list. Needs no quorum, and never rejects.
 * @param client decides which clusters count: only those that it can verify
 */
export async function findRunningClusters (
  client: EtcdHttpClient, peerUrls: readonly string[]
): Promise<readonly RunningCluster[]> {
  const clusters = new Map<string, RunningCluster>()
  const queried = new Set<string>()
  async function query (url: string): Promise<void> {
    if (queried.has(url)) return
    queried.add(url)
    const report = await fetchPeerMembers(client, url, REQUEST_TIMEOUT_MS)
    if (report === undefined) return
    const { clusterId } = report
    const { members = [], respondingUrls = [] } = clusters.get(clusterId) ?? {}
    clusters.set(clusterId, {
      clusterId,
      members: report.members.length > members.length ? report.members : members,
      respondingUrls: [...respondingUrls, url].sort()
    })
  }
  await Promise.all(peerUrls.map(query))
  const listed = [...clusters.values()].flatMap(({ members }) => members)
  await Promise.all(listed.flatMap(({ peerURLs }) => peerURLs).map(query))
  return [...clusters.values()]
}
