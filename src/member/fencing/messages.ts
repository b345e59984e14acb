/** Explains a notice to an operator. These functions perform no I/O. */
import type { FenceNotice } from '../api/fence-schemas.ts'
import { issueTimeMs, NEVER } from './rules.ts'

/** Says which cluster superseded which, and when. */
export function describeNotice ({ clusterId, supersededBy, peerUrl, issuedAt }: FenceNotice): string {
  return `cluster ${clusterId} was superseded by cluster ${supersededBy} (${peerUrl}) at ${issuedAt}`
}

/** A problem, and what to do about it. Neither part ends with a period. */
export interface FenceExplanation {
  readonly message: string
  readonly remediation: string
}

/**
 * Says when a superseded cluster is known to have served. It may have had quorum for less than a minute since.
 * @param servedAtMs its service record
 */
export function describeService (notice: FenceNotice, servedAtMs: number): string {
  const { clusterId, supersededBy } = notice
  // A notice does not say which cluster is the original. A restored one may have yielded to it.
  const caveat = `If cluster ${supersededBy} comes from a restore, it has only that data and its own writes`
  if (servedAtMs === NEVER) return caveat
  const servedAt = new Date(servedAtMs).toISOString()
  if (servedAtMs < issueTimeMs(notice)) return `Cluster ${clusterId} last served at about ${servedAt}. ${caveat}`
  return `Cluster ${clusterId} was still serving at ${servedAt}, so each may have writes that the other lacks`
}

/** Explains that a member had quorum between a notice and its fence. */
export function describeLateWrites ({ clusterId, supersededBy }: FenceNotice, etcdDir: string): FenceExplanation {
  return {
    message: `Cluster ${clusterId} had quorum after it was superseded, so clients may have written to it. Cluster ` +
      `${supersededBy} does not have those writes`,
    remediation: `To read them, start etcd with --force-new-cluster on a copy of ${etcdDir}, as in "Read the data of ` +
      'a fenced member" in docs/backup.md'
  }
}
