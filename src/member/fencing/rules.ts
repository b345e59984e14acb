/** Decides whether a fence notice stops a member. These functions perform no I/O. */
import type { FenceNotice } from '../../api/schemas.ts'

/** A restore assumes that the old cluster is dead. A cluster that has served for this long refutes that. */
export const MIN_SERVING_MS = 60_000
const MIN_QUORUM_LOSS_MS = 10_000

/** What a process has observed of the local member's quorum. */
export interface QuorumHistory {
  /** `lost` means for longer than an election or a restart takes. Until then, a failure is `unknown`. */
  readonly quorum: 'present' | 'lost' | 'unknown'
  /** For how long the process has been observing. */
  readonly observedForMs: number
  /** The time since quorum was last `lost`, or Infinity if that was never observed. */
  readonly sinceLostMs: number
}

/** The history of a process that has only just started. */
export const NO_HISTORY: QuorumHistory = { quorum: 'unknown', observedForMs: 0, sinceLostMs: Infinity }

/** Covers the unforced notices between two clusters. */
export interface Dismissal extends Pick<FenceNotice, 'clusterId' | 'supersededBy'> {
  /** Also covers the forced notice that was issued at this time. An operator can still force a new one. */
  readonly forcedAt?: string
}

export interface MemberFacts extends QuorumHistory {
  /** 0 if etcd is not running. */
  readonly etcdUptimeMs: number
  /** The notices that this cluster has refused, or that an operator has overruled on this host. */
  readonly dismissed: readonly Dismissal[]
}

/**
 * Decides what a member does with an authentic notice against its cluster. `refused` claims that the cluster is
 * serving, so it requires quorum.
 */
export function decideNotice (notice: FenceNotice, facts: MemberFacts): 'fenced' | 'refused' | 'undecided' {
  const { quorum, observedForMs, sinceLostMs, etcdUptimeMs, dismissed } = facts
  if (!isDismissed(notice, dismissed)) {
    // An observer that has outlived a restart of etcd knows that the cluster is older than the process.
    const servingForMs = Math.min(sinceLostMs, Math.max(etcdUptimeMs, observedForMs))
    if (notice.isForced || quorum === 'lost' || servingForMs < MIN_SERVING_MS) return 'fenced'
  }
  return quorum === 'present' ? 'refused' : 'undecided'
}

/** Reports whether one of the dismissals covers a notice. */
export function isDismissed (notice: FenceNotice, dismissed: readonly Dismissal[]): boolean {
  return dismissed.some(({ clusterId, supersededBy, forcedAt }) => {
    if (clusterId !== notice.clusterId || supersededBy !== notice.supersededBy) return false
    return !notice.isForced || forcedAt === notice.issuedAt
  })
}

/**
 * Checks whether a notice reveals an earlier restore of a cluster that this one superseded. That happens if the same
 * backup is restored after a second disaster, and the earlier restore must then be fenced too.
 * @param issued the notices that this cluster publishes
 * @returns the statement against the earlier restore, unless there already is one
 */
export function supersedeEarlierRestore (
  other: FenceNotice, clusterId: string, issued: readonly FenceNotice[]
): Omit<FenceNotice, 'signature'> | undefined {
  const own = issued.find(notice => notice.clusterId === other.clusterId && notice.supersededBy === clusterId)
  if (own === undefined || other.issuedAt >= own.issuedAt) return undefined
  const isFenced = issued.some(notice => notice.clusterId === other.supersededBy)
  if (isFenced || other.supersededBy === clusterId) return undefined
  // No operator has seen that cluster, so the notice is never forced.
  const { peerUrl, issuedAt } = own
  return { clusterId: other.supersededBy, supersededBy: clusterId, peerUrl, issuedAt, isForced: false }
}

/** Returns the time after which a failure can no longer be due to an election, given the member's etcd flags. */
export function quorumLossTimeoutMs (flags: { readonly 'election-timeout'?: string } | undefined): number {
  // etcd randomizes the timeout up to twice its value, and a split vote repeats the election.
  const electionsMs = 4 * Number(flags?.['election-timeout'])
  return Number.isNaN(electionsMs) ? MIN_QUORUM_LOSS_MS : Math.max(MIN_QUORUM_LOSS_MS, electionsMs)
}
