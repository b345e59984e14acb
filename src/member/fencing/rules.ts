/**
 * Decides whether a notice stops a member. These functions perform no I/O.
 *
 * A notice is a fact: "B replaced A at time T". A service record is another: "A was serving at time S". The later of
 * the two holds. Even then, A's members stop only while B is serving, so that a notice never stops the last cluster.
 * Only an operator's command stops a member regardless, and no command is ever stored for later.
 *
 * On hosts, these rules keep six promises. The second to the fourth compare the clocks of two hosts.
 * - Only a command stops a cluster that is serving.
 * - A cluster that has served since a notice is not kept down by it.
 * - A cluster that has not served since then stops when it meets its successor.
 * - With every host up and connected, a cluster serves. To undo a fence, `member unfence` must run on all its hosts.
 * - A notice stops a member only while another cluster has quorum.
 * - Without --assume-lost, `fence` and `member unfence` succeed only if the other cluster can no longer have quorum.
 *
 * A member without a server updates its service record only at a sync. If it restarts within five minutes of a notice,
 * and no peer has a newer record, it stops although its cluster was serving. It starts again once a peer with a server
 * has served. "Fencing" in docs/protocol.md has an example, and the gaps that need an operator.
 */
import type { Alarm } from '../../admission/rules/types.ts'
import type { Message } from '../../lib/message.ts'
import type { FenceNotice, FenceReport, ServiceRecord } from '../api/fence-schemas.ts'

/** How long a cluster needs quorum to count as serving. The delay lets a notice reach a rebooted old cluster. */
export const MIN_SERVING_MS = 60_000
/** The service record of a cluster that is not known to have served. */
export const NEVER = 0
/** How far ahead another clock may be, before the times that it has written are ignored. */
export const MAX_CLOCK_SKEW_MS = 60_000
const MIN_QUORUM_LOSS_MS = 10_000

/** A notice before it is signed. */
export type FenceStatement = Omit<FenceNotice, 'signature'>

/** What a process has observed of the local member. */
export interface QuorumHistory {
  /** `lost` means for longer than an election or a restart takes. Until then, a failure is `unknown`. */
  readonly quorum: 'present' | 'lost' | 'unknown'
  /** For how long the process has been observing. */
  readonly observedForMs: number
  /** The time since quorum was last `lost`, or Infinity if that was never observed. */
  readonly sinceLostMs: number
  /** 0 if etcd is not running. */
  readonly etcdUptimeMs: number
}

/**
 * - serving: the cluster has quorum, and has had it for {@link MIN_SERVING_MS}.
 * - interrupted: it was serving until a moment ago, and may only be in an election.
 * - not-serving: it has lost quorum, or has only just gained it.
 */
export type ServingState = 'serving' | 'interrupted' | 'not-serving'

/** Determines whether the local member's cluster is serving. */
export function assessService ({ quorum, observedForMs, sinceLostMs, etcdUptimeMs }: QuorumHistory): ServingState {
  if (quorum === 'lost') return 'not-serving'
  // etcd and the observing process restart independently, so use the longer of their uptimes.
  const runningForMs = Math.max(etcdUptimeMs, observedForMs)
  if (Math.min(runningForMs, sinceLostMs) < MIN_SERVING_MS) return 'not-serving'
  return quorum === 'present' ? 'serving' : 'interrupted'
}

/** Why a member is stopped. */
export interface Fence {
  readonly notice: FenceNotice
  /** A service record lifts a fence that a `notice` caused. Only an operator lifts one that a `command` caused. */
  readonly cause: 'notice' | 'command'
  /** True if the member was seen to have had quorum since the notice. No decision depends on it. */
  readonly hadQuorum?: true
}

export interface FenceFacts {
  readonly clusterId: string
  /** The member's current fence. */
  readonly fence: Fence | undefined
  /** Authentic notices, against any cluster. */
  readonly notices: readonly FenceNotice[]
  /** The other clusters that were just seen to have quorum. */
  readonly quorumIds: readonly string[]
  /** The latest time at which the cluster is known to have served, from the member's disk or a verified peer. */
  readonly servedAtMs: number
  readonly service: ServingState
  /** True if a verified peer has just said that it is serving. */
  readonly isPeerServing: boolean
  /** By the member's own clock. Like `servedAtMs`, in milliseconds since the epoch. */
  readonly nowMs: number
}

export type FenceDecision =
  /** The member may run. If it is fenced, the fence is lifted. */
  | { readonly kind: 'run' }
  /** The member may run for now. Decide again later. */
  | { readonly kind: 'undecided' }
  /** The member may run, but only because the successor was not seen serving. */
  | { readonly kind: 'report', readonly notice: FenceNotice }
  | { readonly kind: 'stop', readonly fence: Fence }

/** Decides whether a member may run, given what it has heard. */
export function decideFence (facts: FenceFacts): FenceDecision {
  const { clusterId, fence, notices, quorumIds, servedAtMs, service, isPeerServing, nowMs } = facts
  const isUnrefuted = (notice: FenceNotice): boolean => issueTimeMs(notice) > servedAtMs
  if (fence?.cause === 'command') return { kind: 'stop', fence }
  if (fence !== undefined && isUnrefuted(fence.notice)) return { kind: 'stop', fence }
  if (service === 'serving') return { kind: 'run' }

  const unrefuted = notices.filter(notice => notice.clusterId === clusterId && isUnrefuted(notice))
  if (unrefuted.length === 0) return { kind: 'run' }
  if (service === 'interrupted') return { kind: 'undecided' }
  // That peer's clock is behind, or else its service record would refute the notice.
  if (isPeerServing) return { kind: 'undecided' }
  // No service record can refute a notice from the future. One of the two clocks is wrong.
  const due = unrefuted.filter(notice => issueTimeMs(notice) <= nowMs)
  const servingIds = listServingSuccessors(clusterId, notices, quorumIds)
  const binding = findLatest(due.filter(({ supersededBy }) => servingIds.includes(supersededBy)))
  if (binding !== undefined) return { kind: 'stop', fence: { notice: binding, cause: 'notice' } }
  const notice = findLatest(due)
  return notice === undefined ? { kind: 'undecided' } : { kind: 'report', notice }
}

/** What is known of the cluster that an operator wants to keep. */
export interface KeeperFacts {
  readonly hasQuorum: boolean
  readonly alarms: readonly Alarm[]
}

/**
 * Returns why a cluster may not stop another, if it takes no writes. It could not store the fence, and the other may be
 * the only one that takes them.
 */
export function findKeeperBlocker ({ hasQuorum, alarms }: KeeperFacts): Message | undefined {
  const describe = (alarm: Alarm): string => `this cluster has an active ${alarm} alarm, and takes no writes`
  // Under this alarm even reads fail, which looks like lost quorum.
  if (alarms.includes('CORRUPT')) return { summary: describe('CORRUPT'), hint: 'Run `lockkeeper doctor`' }
  if (!hasQuorum) return { summary: 'cannot confirm that this cluster has quorum', hint: 'Run `lockkeeper status`' }
  if (alarms.includes('NOSPACE')) return { summary: describe('NOSPACE'), hint: 'Follow `lockkeeper status` first' }
  return undefined
}

/**
 * Lists the notices that lead from a cluster to its successors, and from those to theirs.
 * @param ownId the cluster of this host. No notice that leads back to it is listed.
 */
export function followNotices (clusterId: string, notices: readonly FenceNotice[], ownId = clusterId): FenceNotice[] {
  const followed: FenceNotice[] = []
  const ids = new Set([clusterId])
  // Iterating over a set also visits what is added to it.
  for (const id of ids) {
    const next = notices.filter(notice => notice.clusterId === id && notice.supersededBy !== ownId)
    followed.push(...next)
    for (const { supersededBy } of next) ids.add(supersededBy)
  }
  return followed
}

/**
 * Lists the successors of a cluster that are serving, or that another restore has replaced with one that is.
 * @param quorumIds the clusters that were seen to have quorum
 */
export function listServingSuccessors (
  clusterId: string, notices: readonly FenceNotice[], quorumIds: readonly string[]
): string[] {
  const listSuccessors = (id: string): string[] => followNotices(id, notices, clusterId).map(each => each.supersededBy)
  const isServing = (id: string): boolean => [id, ...listSuccessors(id)].some(other => quorumIds.includes(other))
  return [...new Set(listSuccessors(clusterId))].filter(isServing)
}

/**
 * Selects, from the notices that lead away from a cluster, the last one for each successor that an undo must stop.
 * A successor that a later restore has replaced is omitted, unless it still has quorum.
 */
export function listCurrentSuccessors (notices: readonly FenceNotice[], quorumIds: readonly string[]): FenceNotice[] {
  const ids = new Set(notices.map(({ supersededBy }) => supersededBy))
  const latest = [...ids].flatMap(id => findLatest(notices.filter(({ supersededBy }) => supersededBy === id)) ?? [])
  const isReplaced = (notice: FenceNotice): boolean =>
    notices.some(other => other.clusterId === notice.supersededBy && issueTimeMs(other) > issueTimeMs(notice))
  return latest.filter(notice => quorumIds.includes(notice.supersededBy) || !isReplaced(notice))
}

/** Reports whether a time can only have come from a wrong clock. Both are in milliseconds since the epoch. */
export function isInFuture (timeMs: number, nowMs: number): boolean {
  return timeMs > nowMs + MAX_CLOCK_SKEW_MS
}

/** Reports whether an authentic record shows that its cluster is serving now. Anyone can replay an older one. */
export function isServingNow ({ isServing, servedAt }: Omit<ServiceRecord, 'signature'>, nowMs: number): boolean {
  return isServing && Math.abs(nowMs - Date.parse(servedAt)) <= MAX_CLOCK_SKEW_MS
}

/** Returns the fence to store. A notice never overwrites the fence from an order, even if the two race. */
export function chooseFence (stored: Fence | undefined, added: Fence): Fence {
  return stored?.cause === 'command' && added.cause === 'notice' ? stored : added
}

/** Returns the latest time that is not in the future, or {@link NEVER}. A future time would refute every notice. */
export function latestPastMs (timesMs: readonly number[], nowMs: number): number {
  return Math.max(NEVER, ...timesMs.filter(timeMs => !isInFuture(timeMs, nowMs)))
}

/** Returns the time of a notice, in milliseconds since the epoch. */
export function issueTimeMs ({ issuedAt }: FenceStatement): number {
  return Date.parse(issuedAt)
}

/** Returns the notice that was issued last. */
export function findLatest (notices: readonly FenceNotice[]): FenceNotice | undefined {
  return notices.toSorted((a, b) => issueTimeMs(a) - issueTimeMs(b)).at(-1)
}

/**
 * Returns the last time at which a cluster replaced another, or {@link NEVER}. That counts as serving, which is why two
 * clusters cannot stop each other.
 */
export function lastIssueTimeMs (clusterId: string, notices: readonly FenceNotice[]): number {
  return Math.max(NEVER, ...listIssueTimesMs(clusterId, notices))
}

/** Lists the times at which a cluster replaced another. */
export function listIssueTimesMs (clusterId: string, notices: readonly FenceNotice[]): number[] {
  return notices.filter(({ supersededBy }) => supersededBy === clusterId).map(issueTimeMs)
}

/** Returns the current time, advanced if necessary to be later than every notice. This tolerates clock skew. */
export function timeAfter (notices: readonly FenceNotice[], nowMs: number): number {
  return Math.max(nowMs, ...notices.map(notice => issueTimeMs(notice) + 1))
}

/**
 * Checks whether a notice reveals an earlier restore of a cluster that this one superseded. That happens if the same
 * backup is restored after a second disaster, and the earlier restore is then superseded too.
 * @param issued the notices that this cluster publishes
 * @returns the statement against the earlier restore, unless there already is one
 */
export function supersedeEarlierRestore (
  other: FenceNotice, clusterId: string, issued: readonly FenceNotice[]
): FenceStatement | undefined {
  const earlierId = other.supersededBy
  if (earlierId === clusterId) return undefined
  if (issued.some(notice => notice.clusterId === earlierId)) return undefined
  const own = issued.find(notice => notice.clusterId === other.clusterId && notice.supersededBy === clusterId)
  if (own === undefined || issueTimeMs(own) <= issueTimeMs(other)) return undefined
  return { clusterId: earlierId, supersededBy: clusterId, peerUrl: own.peerUrl, issuedAt: own.issuedAt }
}

/**
 * Checks whether an unverified server claims to serve another restore of a cluster that this one superseded under a new
 * CA. This cluster cannot verify or stop that one, so the claim is enough to report a split brain.
 * @param issued this cluster's notices against one predecessor
 * @returns the other restore's notice
 */
export function findUnverifiableRestore (
  issued: readonly FenceNotice[], { servingClusterId, notices }: Pick<FenceReport, 'servingClusterId' | 'notices'>
): FenceNotice | undefined {
  const own = issued.find(({ hasNewCa, supersededBy }) => hasNewCa === true && supersededBy !== servingClusterId)
  return notices.find(other => other.clusterId === own?.clusterId && other.supersededBy === servingClusterId)
}

/** Returns the time after which a failure can no longer be due to an election, given the member's etcd flags. */
export function quorumLossTimeoutMs (flags: { readonly 'election-timeout'?: string } | undefined): number {
  // etcd randomizes the timeout up to twice its value, and a split vote repeats the election.
  const electionsMs = 4 * Number(flags?.['election-timeout'])
  return Number.isNaN(electionsMs) ? MIN_QUORUM_LOSS_MS : Math.max(MIN_QUORUM_LOSS_MS, electionsMs)
}
