/** Discovers which clusters are running at a set of peer URLs. */
import { quorum } from '../../admission/rules/quorum.ts'
import { fetchPeerMembers } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient, PeerMember, PeerMembers } from '../../etcd/probe/http-client.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'

/** Far more than any real cluster has. A compromised member can list any number of URLs. */
const MAX_URLS = 32
/** Fits the longest DNS name. */
const MAX_URL_LENGTH = 270

export interface RunningCluster {
  /** In hexadecimal. */
  readonly clusterId: string
  /** The peer URLs at which its members responded, and the member list of each. One member may be lying. */
  readonly responses: ReadonlyArray<{ readonly url: string, readonly members: readonly PeerMember[] }>
  /** The URLs that responded, followed by the others that are listed. */
  readonly peerUrls: readonly string[]
}

/**
 * Queries the peer URLs, and then any others that those members list. Needs no quorum, and never rejects.
 * @param client decides which clusters count: only those that it can verify
 */
export async function findRunningClusters (
  client: EtcdHttpClient, peerUrls: readonly string[]
): Promise<readonly RunningCluster[]> {
  const reports: Array<PeerMembers & { readonly url: string }> = []
  const queried = new Set<string>()
  async function query (url: string): Promise<void> {
    if (queried.has(url)) return
    queried.add(url)
    const report = await fetchPeerMembers(client, url, READ_TIMEOUT_MS)
    if (report !== undefined) reports.push({ ...report, url })
  }
  await Promise.all(peerUrls.map(query))
  await Promise.all(listPeerUrls(reports).map(query))
  return [...new Set(reports.map(({ clusterId }) => clusterId))].map(clusterId => {
    const responses = reports.filter(report => report.clusterId === clusterId).sort((a, b) => a.url < b.url ? -1 : 1)
    return { clusterId, responses, peerUrls: listPeerUrls(responses) }
  })
}

/** Reports whether a majority of the voters responded, according to the member list of any one of them. */
export function hasMajority ({ responses }: RunningCluster): boolean {
  return responses.some(({ members }) => {
    const voters = members.filter(({ isLearner }) => isLearner !== true)
    const running = voters.filter(({ peerURLs }) => responses.some(({ url }) => peerURLs.includes(url)))
    return running.length >= quorum(voters.length)
  })
}

/** Takes the shortest lists first, so that a padded one cannot crowd out the real members. */
function listPeerUrls (responses: RunningCluster['responses']): string[] {
  const lists = responses.map(({ members }) => members.flatMap(({ peerURLs }) => peerURLs))
  return listOrigins([...responses.map(({ url }) => url), ...lists.sort((a, b) => a.length - b.length).flat()])
}

/** Returns a bounded list of the distinct URLs that consist of only an HTTP or HTTPS scheme, a host and a port. */
export function listOrigins (urls: readonly string[]): string[] {
  const isOrigin = (url: string): boolean =>
    url.length <= MAX_URL_LENGTH && /^https?:\/\/[\w.:[\]-]+\/?$/.test(url) && URL.canParse(url)
  return [...new Set(urls.filter(isOrigin))].slice(0, MAX_URLS)
}
