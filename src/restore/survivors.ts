/** Finds out how much data each survivor of a cluster has, so that a restore from local data can use the newest. */
import { createEtcdHttpClient } from '../etcd/probe/http-client.ts'
import { fetchHash } from '../member/etcd/hash.ts'
import type { SurveyedCluster } from './survey.ts'

/** etcd reads its whole database for this request. */
const REVISION_TIMEOUT_MS = 30_000

/**
 * Adds the revisions that the client ports have not revealed. A member that was restarted without quorum serves no
 * client, but responds on its peer port. Changes nothing.
 */
export async function withPeerRevisions (cluster: SurveyedCluster): Promise<SurveyedCluster> {
  const { clusterId, ca, leaf, quorum } = cluster
  if (quorum !== 'not-found' || leaf === undefined) return cluster
  const client = createEtcdHttpClient({ ca: ca.cert, ...leaf })
  const running = await Promise.all(cluster.running.map(async member => {
    if (member.revision !== undefined) return member
    const response = await fetchHash(client, { peerUrl: member.url, clusterId, timeoutMs: REVISION_TIMEOUT_MS })
    return { ...member, revision: response.kind === 'hash' ? response.currentRevision : undefined }
  })).finally(client.close)
  return { ...cluster, running }
}
