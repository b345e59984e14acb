/**
 * Decides which members have proved that they can vote, without side effects.
 *
 * A member whose disk hangs, or that is cut off from the leader, still responds to probes. In an idle cluster, it is
 * not even behind. So a step that needs members for its quorum writes a marker, and counts only those that apply it.
 * See "Proof of progress" in docs/protocol.md.
 */
import { STALL_TIMEOUT_MS } from './observe.ts'
import { probeTtlMs } from './timing.ts'
import type { ObservedMember, Probe } from './types.ts'

/** How long a slow member may take to reach one marker. A marker that kept moving would starve it. */
export const MARKER_LIFETIME_MS = STALL_TIMEOUT_MS

/** An entry in the Raft log. Its position comes from etcd's response to the write. */
export type Marker =
  /** A put, which shows in a member's Status. */
  | { readonly kind: 'revision', readonly revision: bigint }
  /** The grant of a lease, which a member confirms on its peer port. */
  | { readonly kind: 'lease', readonly leaseId: string }

/** The marker that one member has to apply. The times are on this process's monotonic clock. */
export interface ProofTarget {
  readonly marker: Marker
  /** When the write was sent. */
  readonly writtenAtMs: number
  /** How long etcd took to respond to the write. */
  readonly writeMs: number
  /**
   * The last time at which the member is known to have lacked the marker. A member that has the marker has made
   * progress since then, but may have stopped at once. So a proof is as old as this, however recent the probe is.
   */
  readonly lackedAtMs: number
  /** The result of the latest probe. */
  readonly progress: Progress
}

type Progress = 'applied' | 'behind' | 'unknown'

/** Returns how recently a member must have made progress. That allows for the write, and for the probe after it. */
export function maxProofAgeMs (probeTimeoutMs: number): number {
  return 2 * probeTtlMs(probeTimeoutMs)
}

/**
 * Returns the target for a new marker. On slow disks, the write alone can outlast a proof, so the time that it usually
 * takes does not count. One late response shows no such latency, because this process may have been suspended.
 */
export function createTarget (
  marker: Marker, write: Pick<ProofTarget, 'writtenAtMs' | 'writeMs'>, previous: ProofTarget | undefined
): ProofTarget {
  const usualWriteMs = previous === undefined ? 0 : Math.min(previous.writeMs, write.writeMs)
  return { marker, ...write, lackedAtMs: write.writtenAtMs + usualWriteMs, progress: 'unknown' }
}

/** Reports whether a target can still yield a proof. If not, the member needs a new marker. */
export function isCurrent ({ writtenAtMs, lackedAtMs }: ProofTarget, nowMs: number, probeTimeoutMs: number): boolean {
  return nowMs - lackedAtMs <= maxProofAgeMs(probeTimeoutMs) && nowMs - writtenAtMs <= MARKER_LIFETIME_MS
}

/**
 * Reports whether a member's next marker must be a lease. A member whose data has diverged counts revisions differently
 * from the endpoint. It may never reach the marker's revision, or have passed it before the write.
 * @param member as probed before the write
 * @param markerRevision the revision of the put, once that is known
 */
export function needsLease (member: Probe, previous: ProofTarget | undefined, markerRevision?: bigint): boolean {
  const revision = findRevision(member)
  if (revision === undefined) return true
  const wasAlreadyPast = markerRevision !== undefined && revision >= markerRevision
  const hasMissedRevision = previous?.marker.kind === 'revision' && previous.progress === 'behind'
  return wasAlreadyPast || (hasMissedRevision && member.peer === 'member')
}

/** What a member responded after its marker was written. */
interface MarkerProbe extends Pick<Probe, 'status'> {
  /** Undefined if the member did not respond, or was not asked. */
  readonly hasLease: boolean | undefined
  readonly sentAtMs: number
}

/** Returns the target with the result of a probe. A query without a response shows nothing. */
export function updateTarget (target: ProofTarget, probe: MarkerProbe): ProofTarget {
  const isApplied = hasApplied(target.marker, probe)
  if (isApplied === undefined) return { ...target, progress: 'unknown' }
  return isApplied ? { ...target, progress: 'applied' } : { ...target, progress: 'behind', lackedAtMs: probe.sentAtMs }
}

function hasApplied (marker: Marker, probe: MarkerProbe): boolean | undefined {
  if (marker.kind === 'lease') return probe.hasLease
  const revision = findRevision(probe)
  return revision === undefined ? undefined : revision >= marker.revision
}

function findRevision ({ status }: Pick<Probe, 'status'>): bigint | undefined {
  return status?.revision ?? status?.metricsRevision
}

/**
 * Reports whether the setup allows neither query for a voter, which then counts if it responds at all. A Status that
 * was requested and never came does not show that.
 */
export function isExemptFromProof ({ isLearner, peer, isClientPortClosed }: ObservedMember): boolean {
  return !isLearner && peer === 'unidentified' && isClientPortClosed === true
}
