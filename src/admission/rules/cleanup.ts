/**
 * Decides when to remove a dead voter (--dead-member-timeout), without side effects. Modeled on the dead server cleanup
 * of Consul's autopilot. See "Dead-member cleanup" in docs/protocol.md.
 */
import type { MemberId } from '../../lib/etcd.ts'
import { MAX_PROBE_GAP_MS } from './observe.ts'
import type { Policy } from './policy.ts'
import { deadVoters, voters } from './quorum.ts'
import { decideRemoval } from './removal.ts'
import type { ClusterView, LeaderTraffic, ObservedMember, Wait } from './types.ts'

/** Samples are normally closer together than this. The rest of a longer interval was not observed. */
const MAX_SAMPLE_INTERVAL_MS = 2_000

/** How long a voter has been out of contact with both this server and the leader. */
export interface Countdown {
  readonly deadForMs: number
  readonly leader: MemberId
  /** The bytes that the leader had received from the voter at the last sample. */
  readonly receivedBytes: number
  /** On this replica's monotonic clock. */
  readonly sampledAtMs: number
}

export type Countdowns = ReadonlyMap<MemberId, Countdown>

/**
 * Applies one sample of the leader's traffic. A countdown restarts if the voter responded to this server or sent
 * anything to the leader, if the leader changed, or after a gap in the samples.
 * @param traffic undefined if the leader could not be sampled, in which case no time is counted
 */
export function advanceCountdowns (
  countdowns: Countdowns, view: ClusterView, traffic: LeaderTraffic | undefined, sampledAtMs: number
): Countdowns {
  return new Map(deadVoters(view).flatMap(({ id, unreachableForMs }): Array<[MemberId, Countdown]> => {
    const last = countdowns.get(id)
    const previous = last !== undefined && sampledAtMs - last.sampledAtMs <= MAX_PROBE_GAP_MS ? last : undefined
    if (view.stale || traffic === undefined || traffic.leader !== view.leader) {
      return previous === undefined ? [] : [[id, previous]]
    }
    const { leader } = traffic
    const receivedBytes = traffic.receivedBytes.get(id) ?? 0
    const silentForMs = previous?.leader === leader && previous.receivedBytes === receivedBytes
      ? previous.deadForMs + Math.min(sampledAtMs - previous.sampledAtMs, MAX_SAMPLE_INTERVAL_MS)
      : 0
    return [[id, { deadForMs: Math.min(silentForMs, unreachableForMs), leader, receivedBytes, sampledAtMs }]]
  }))
}

/**
 * Returns the voter to remove now, if any.
 * @param sampledAtMs the time of the latest attempt to sample the leader. No voter is removed unless it succeeded.
 * @param ownLockRevision the create revision of the join lock, if the caller holds it
 */
export function selectDeadVoter (
  view: ClusterView, countdowns: Countdowns, sampledAtMs: number, policy: Policy, ownLockRevision?: bigint
): ObservedMember | undefined {
  if (policy.deadMemberTimeoutMs === 0) return undefined
  return deadVoters(view).find(voter => {
    const countdown = countdowns.get(voter.id)
    if (countdown?.sampledAtMs !== sampledAtMs || countdown.deadForMs < policy.deadMemberTimeoutMs) return false
    if (needsSuccessor(view, policy) && !view.successors.includes(voter.id)) return false
    return cleanupBlocker(view, voter, ownLockRevision) === undefined
  })
}

/** Reports whether a removal would leave fewer than --min-voters, and so requires a joiner to take the place. */
export function needsSuccessor (view: ClusterView, { minVoters }: Policy): boolean {
  return voters(view).length <= minVoters
}

/** Returns the condition that prevents the removal of a dead voter under any policy, or undefined if there is none. */
function cleanupBlocker (view: ClusterView, voter: ObservedMember, ownLockRevision?: bigint): string | undefined {
  if (view.pause !== undefined) return 'admission is paused'
  if (view.alarms.length > 0) return `etcd has an active ${view.alarms.join(' and ')} alarm`
  const verdict = decideRemoval(view, voter, ownLockRevision)
  return 'detail' in verdict ? verdict.detail : undefined
}

/** Explains why no server can remove a dead voter. Returns undefined if only a countdown or --min-voters delays it. */
export function explainCleanup (view: ClusterView, voter: ObservedMember): string | undefined {
  const blocker = cleanupBlocker(view, voter)
  if (blocker !== undefined || view.cleanups.some(({ memberId }) => memberId === voter.id)) return blocker
  return 'no server has confirmed that the leader has lost contact with the voter. That requires a server that can ' +
    'read the metrics on the leader\'s client port (on k0s, a server on the leader\'s host)'
}

/** Returns the dead voters whose removal, according to any server, waits only for a joiner. */
export function findVacancies (view: ClusterView): MemberId[] {
  const isDue = (id: MemberId): boolean =>
    view.cleanups.some(({ memberId, remainingMs, needsSuccessor }) => {
      return memberId === id && remainingMs === 0 && needsSuccessor
    })
  return deadVoters(view).map(({ id }) => id).filter(isDue)
}

/** Returns a vacancy that is the cause of a joiner's wait, if any. */
export function findVacancyFor (view: ClusterView, wait: Wait): MemberId | undefined {
  if (wait.replacement !== undefined) return findVacancies(view).find(id => id === wait.replacement?.memberId)
  return wait.reason === 'MemberDown' && wait.isJoinerSpecific !== true ? findVacancies(view)[0] : undefined
}
