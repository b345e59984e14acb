/** Explains a notice to an operator. These functions perform no I/O. */
import type { FenceNotice } from '../../api/schemas.ts'
import { issueTimeMs, NEVER } from './rules.ts'

/** Says which cluster superseded which, and when. */
export function describeNotice ({ clusterId, supersededBy, peerUrl, issuedAt }: FenceNotice): string {
  return `cluster ${clusterId} was superseded by cluster ${supersededBy} (${peerUrl}) at ${issuedAt}`
}

/**
 * Says which of a notice's two clusters has the newer data, as far as that is known.
 * @param servedAtMs the superseded cluster's service record
 */
export function compareData (notice: FenceNotice, servedAtMs: number): string {
  const { clusterId, supersededBy } = notice
  if (servedAtMs === NEVER) return `Any writes since then are in ${supersededBy}`
  const servedAt = new Date(servedAtMs).toISOString()
  if (servedAtMs < issueTimeMs(notice)) {
    return `Cluster ${clusterId} last served at about ${servedAt}. Any later writes are in ${supersededBy}, which ` +
      'may lack earlier ones'
  }
  return `Cluster ${clusterId} was still serving at ${servedAt}, so each may have writes that the other lacks`
}
