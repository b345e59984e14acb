/** The steps of a restore that stop the superseded clusters, and report the members that could not be reached. */
import { deliverFenceNotice } from '../../api/fences.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { urlHost } from '../../lib/net.ts'
import type { FenceRecord } from '../fencing/records.ts'
import { surveyClusters } from './survey.ts'
import type { KnownCluster } from './survey.ts'
import type { InstallContext } from '../../install/context.ts'

/**
 * Sends each notice to the old members' servers once. The restored server keeps trying afterward.
 * @returns the hosts that confirmed
 */
export async function deliverFences (
  fences: readonly FenceRecord[], { onEvent }: InstallContext
): Promise<ReadonlySet<string>> {
  const fencedHosts = new Set<string>()
  await Promise.all(fences.flatMap(({ notice, servers }) => servers.map(async url => {
    if (await deliverFenceNotice(url, notice) !== 'fenced') return
    fencedHosts.add(urlHost(url))
    onEvent({ kind: 'progress', message: `fenced the member at ${urlHost(url)}` })
  })))
  return fencedHosts
}

/**
 * Checks that no superseded cluster has quorum, and warns about its members that have not confirmed a notice.
 * @param restored the new cluster's ID, and the peer URLs that this host has now or had before
 * @throws LockkeeperError with the code `SplitBrain`
 */
export async function verifyFenced (
  known: readonly KnownCluster[],
  fences: readonly FenceRecord[],
  restored: { readonly clusterId: string, readonly peerUrls: readonly string[] },
  context: InstallContext
): Promise<void> {
  // Delivery is idempotent, and a host may have returned since the first attempt.
  const fencedHosts = await deliverFences(fences, { ...context, onEvent: () => undefined })
  const clusters = (await surveyClusters(known)).filter(({ clusterId }) => clusterId !== restored.clusterId)
  const rival = clusters.find(({ hasQuorum }) => hasQuorum === true)
  if (rival !== undefined) {
    throw new LockkeeperError(`cluster ${rival.clusterId} still has quorum. Run \`systemctl disable --now etcd\` on ` +
      rival.running.map(({ url }) => urlHost(url)).join(', '), { code: 'SplitBrain' })
  }
  const unfenced = [...new Set(clusters.flatMap(({ peerUrls }) => peerUrls))]
    .filter(url => !restored.peerUrls.includes(url) && !fencedHosts.has(urlHost(url)))
  if (unfenced.length === 0) return
  const outlook = clusters.every(({ ca }) => ca.key !== undefined)
    ? 'Each one stops as soon as it and the new cluster can reach each other. If enough of them start where they ' +
    'cannot, they revive the old cluster. Do not run another restore on them'
    : 'They cannot be fenced without their CA key. If enough of them start, they revive the old cluster'
  const message = `these old members are not fenced: ${unfenced.join(', ')}. ${outlook}`
  context.onEvent({ kind: 'warning', code: 'MembersNotFenced', message })
}
