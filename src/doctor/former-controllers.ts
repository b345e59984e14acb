/** Looks for a second k0s cluster on the hosts that were once controllers of this one. */
import type { ViewCache } from '../admission/view.ts'
import { fetchPeerMembers } from '../etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../etcd/probe/http-client.ts'
import { listFormerPeerUrls } from '../k0s/controllers.ts'
import type { StartRecord } from '../k0s/record-rules.ts'
import { READ_TIMEOUT_MS } from '../lib/timeouts.ts'
import { createFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'

/**
 * Reports an etcd under this cluster's CA at the address of a former controller that is no member. IDs are not
 * compared, because two restores of one backup, or two forced recoveries, can have the same.
 * @param peerClient must use the cluster's CA and a peer certificate
 */
export async function checkFormerControllers (
  record: StartRecord | undefined, views: Pick<ViewCache, 'latest' | 'refresh'>, peerClient: EtcdHttpClient
): Promise<Finding[]> {
  const view = views.latest()
  if (view === undefined) return []
  const formerUrls = listFormerPeerUrls(record, view.members)
  const responses = await Promise.all(formerUrls.map(async url => fetchPeerMembers(peerClient, url, READ_TIMEOUT_MS)))
  const runningUrls = formerUrls.filter((_url, index) => responses[index] !== undefined)
  if (runningUrls.length === 0) return []

  // A controller may have rejoined since the first read.
  const { members } = await views.refresh() ?? view
  const urls = listFormerPeerUrls(record, members).filter(url => runningUrls.includes(url))
  if (urls.length === 0) return []
  const message = 'Clients may reach two clusters (split brain): a former controller is not a member of this ' +
    `cluster, but runs an etcd under the same CA at ${urls.join(', ')}. Each may have writes that the other lacks.`
  return [createFinding('SplitBrain', message, 'Compare their data before you stop or rejoin any controller.')]
}
