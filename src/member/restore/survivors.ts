/** Finds out how much data each survivor of a cluster has, so that a restore from local data can use the newest. */
import { createEtcdHttpClient, fetchPeerRevision } from '../../etcd/probe/http-client.ts'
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
    const revision = member.revision ?? await fetchPeerRevision(client, member.url, clusterId, REVISION_TIMEOUT_MS)
    return { ...member, revision }
  })).finally(client.close)
  return { ...cluster, running }
}
