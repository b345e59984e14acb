/**
 * Tracks member health over time by folding probe results into observations. All timestamps are on this server
 * replica's monotonic clock, so timeouts start over when another replica takes over a join.
 */
import { isPending, isStarted } from '../../lib/etcd.ts'
import type { Member, MemberId } from '../../lib/etcd.ts'
import { normalizePeerUrl } from './peer-url.ts'
import { MIN_PROBE_TIMEOUT_MS, probeTtlMs } from './timing.ts'
import type { Health, ObservedMember, Probe } from './types.ts'

/** How long a successful probe stays valid at etcd's default election timeout: one second. */
export const PROBE_TTL_MS = probeTtlMs(MIN_PROBE_TIMEOUT_MS)
/** How long a response from a voter's peer port counts as evidence that this replica can reach peer ports. */
const PEER_CONTACT_TTL_MS = 10_000
/** Unreachable members are probed more often than this, so a longer gap means that this process was suspended. */
export const MAX_PROBE_GAP_MS = 6_000
/** How long a voter may stay behind without progress. A slow disk, or a start, takes less. */
export const STALL_TIMEOUT_MS = 5_000

const NOT_PROBED: Probe = { status: undefined, peer: 'unreachable' }

interface Liveness {
  /** When a probe last found the member alive. */
  readonly lastContactMs: number | undefined
  /** The start of the current run of probes that found the member alive. */
  readonly aliveSinceMs: number | undefined
  /** When the member stopped responding. */
  readonly unreachableSinceMs: number | undefined
}

interface VoteReadiness {
  /** When a probe last found the member ready. */
  readonly lastReadyMs: number | undefined
  /** The start of the current run of probes that found the member ready. */
  readonly readySinceMs: number | undefined
}

interface PeerContact {
  /** When the member's peer port last responded. */
  readonly lastPeerContactMs: number | undefined
  /** When the member began to respond on its client port only. */
  readonly peerUnreachableSinceMs: number | undefined
}

/** The accumulated probe history of one member. */
interface ProbeHistory extends Liveness, VoteReadiness, PeerContact {
  readonly firstSeenMs: number
  readonly lastProbeMs: number
  /** Whether any probe has confirmed that the member had the cluster's data. */
  readonly hadData: boolean
  /** Whether any probe has shown a version with learners. The opposite is not kept, because an upgrade changes it. */
  readonly hadLearnerSupport: boolean
  /** When the applied index last advanced or matched the leader's. Equals the last contact if the index is unknown. */
  readonly lastProgressMs: number
  /** The start of the current run of probes that found the member behind, and no further than before. */
  readonly behindSinceMs: number | undefined
  /** The most recent probe. */
  readonly probe: Probe
}

export type Observations = ReadonlyMap<MemberId, ProbeHistory>

/** Inputs shared by all probes in one round. */
interface ProbeRound {
  readonly nowMs: number
  readonly leaderIndex: bigint | undefined
  readonly arePeerPortsReachable: boolean
}

/** Applies one round of probes. Members that were not probed keep their observation; removed members are dropped. */
export function observe (
  observations: Observations, members: readonly Member[], probes: ReadonlyMap<MemberId, Probe>, nowMs: number
): Observations {
  const hadRecentPeerContact = (id: MemberId): boolean =>
    isRecent(observations.get(id)?.lastPeerContactMs, nowMs, PEER_CONTACT_TTL_MS)
  const round: ProbeRound = {
    nowMs,
    leaderIndex: findLeaderIndex(probes, observations),
    arePeerPortsReachable: canReachPeerPorts(members, probes, hadRecentPeerContact)
  }
  return new Map(members.map(member => {
    const previous = observations.get(member.id) ?? createObservation(nowMs)
    const probe = probes.get(member.id)
    if (probe === undefined) return [member.id, previous]
    return [member.id, applyProbe(member, resetTimersAfterGap(previous, nowMs), probe, round)]
  }))
}

function createObservation (nowMs: number): ProbeHistory {
  return {
    firstSeenMs: nowMs,
    lastProbeMs: Number.NEGATIVE_INFINITY,
    lastContactMs: undefined,
    aliveSinceMs: undefined,
    unreachableSinceMs: undefined,
    lastReadyMs: undefined,
    readySinceMs: undefined,
    lastPeerContactMs: undefined,
    peerUnreachableSinceMs: undefined,
    hadData: false,
    hadLearnerSupport: false,
    lastProgressMs: nowMs,
    behindSinceMs: undefined,
    probe: NOT_PROBED
  }
}

/** Resets the failure timers after a gap in probing, because the member may have been healthy during the gap. */
function resetTimersAfterGap (previous: ProbeHistory, nowMs: number): ProbeHistory {
  if (nowMs - previous.lastProbeMs <= MAX_PROBE_GAP_MS) return previous
  const timers = { unreachableSinceMs: undefined, peerUnreachableSinceMs: undefined, behindSinceMs: undefined }
  return { ...previous, ...timers, lastProgressMs: nowMs }
}

function applyProbe (member: Member, previous: ProbeHistory, probe: Probe, round: ProbeRound): ProbeHistory {
  // Until a member has started, the etcd at its peer URL may be a predecessor that has yet to learn of its removal.
  const showsDataOnPeerPort = isStarted(member) && probe.peer === 'member' && probe.isUnverified !== true
  return {
    firstSeenMs: previous.firstSeenMs,
    lastProbeMs: round.nowMs,
    ...updateLiveness(previous, probe, round),
    ...updateReadiness(previous, probe, round),
    ...updatePeerContact(previous, probe, round),
    hadData: previous.hadData || probe.status !== undefined || showsDataOnPeerPort,
    hadLearnerSupport: previous.hadLearnerSupport || probe.supportsLearners === true,
    lastProgressMs: hasProgressed(previous, probe, round) ? round.nowMs : previous.lastProgressMs,
    behindSinceMs: isStuckBehind(previous, probe, round) ? previous.behindSinceMs ?? round.nowMs : undefined,
    probe
  }
}

function updateLiveness (previous: ProbeHistory, probe: Probe, { nowMs }: ProbeRound): Liveness {
  const { lastContactMs, unreachableSinceMs } = previous
  if (!isAlive(probe, previous.hadData)) {
    return { lastContactMs, aliveSinceMs: undefined, unreachableSinceMs: unreachableSinceMs ?? nowMs }
  }
  const aliveSinceMs = previous.aliveSinceMs ?? nowMs
  // A member without data must stay up to count as recovered. Otherwise a crash loop would keep resetting the timer.
  const hasRecovered = hasData(probe) || nowMs - aliveSinceMs >= PROBE_TTL_MS
  return { lastContactMs: nowMs, aliveSinceMs, unreachableSinceMs: hasRecovered ? undefined : unreachableSinceMs }
}

function updateReadiness (previous: ProbeHistory, probe: Probe, round: ProbeRound): VoteReadiness {
  return isReady(probe, round.arePeerPortsReachable)
    ? { lastReadyMs: round.nowMs, readySinceMs: previous.readySinceMs ?? round.nowMs }
    : { lastReadyMs: previous.lastReadyMs, readySinceMs: undefined }
}

function updatePeerContact (previous: ProbeHistory, probe: Probe, round: ProbeRound): PeerContact {
  const { lastPeerContactMs, peerUnreachableSinceMs } = previous
  if (respondsOnPeerPort(probe)) return { lastPeerContactMs: round.nowMs, peerUnreachableSinceMs: undefined }
  if (isReady(probe, round.arePeerPortsReachable)) return { lastPeerContactMs, peerUnreachableSinceMs: undefined }
  // A probe that fails on both ports neither starts nor stops the timer.
  if (probe.status === undefined) return { lastPeerContactMs, peerUnreachableSinceMs }
  return { lastPeerContactMs, peerUnreachableSinceMs: peerUnreachableSinceMs ?? round.nowMs }
}

function hasProgressed (previous: ProbeHistory, probe: Probe, { leaderIndex }: ProbeRound): boolean {
  if (!isAlive(probe, previous.hadData)) return false
  const index = probe.status?.raftAppliedIndex
  const previousIndex = previous.probe.status?.raftAppliedIndex
  if (index === undefined || previousIndex === undefined) return true
  return index > previousIndex || (leaderIndex !== undefined && index >= leaderIndex)
}

/**
 * Reports whether a probe shows that the member lacks a committed entry, and has applied none since the previous probe.
 * A member that cannot apply the log when it starts never serves clients, so only a lease can show that.
 */
function isStuckBehind (previous: ProbeHistory, { status, lacksLease }: Probe, { leaderIndex }: ProbeRound): boolean {
  if (status === undefined) return lacksLease === true
  const committedIndex = leaderIndex ?? status.raftIndex
  const previousIndex = previous.probe.status?.raftAppliedIndex
  const hasAdvanced = previousIndex !== undefined && status.raftAppliedIndex > previousIndex
  return status.raftAppliedIndex < committedIndex && !hasAdvanced
}

/** Returns the Raft index from the leader's most recent Status response. */
function findLeaderIndex (probes: ReadonlyMap<MemberId, Probe>, observations: Observations): bigint | undefined {
  for (const [id, { probe }] of observations) {
    const status = probes.get(id)?.status ?? probe.status
    if (status?.leader === id) return status.raftIndex
  }
  return undefined
}

/**
 * Reports whether a probe found the member alive.
 *
 * A new member is `uninitialized` while it loads the cluster's data, which can take hours, even after it has published
 * its name (seen on etcd 3.4.23 to 3.6.17). An uninitialized member that previously had data was wiped and counts as
 * dead: it usually panics when the leader contacts it, and even if a new leader resends the data, its votes are lost.
 */
function isAlive (probe: Probe, hadData: boolean): boolean {
  return hasData(probe) || (probe.peer === 'uninitialized' && !hadData)
}

/**
 * Reports whether a probe found the member ready to vote: it has the cluster's data and responds at its peer URL.
 * A response on the client port does not prove that the other members can reach it. A load balancer at the peer
 * URL that leads to another member passes for this one.
 *
 * @param arePeerPortsReachable see {@link canReachPeerPorts}. If false, silence at the peer URL is excused.
 */
export function isReady (probe: Probe, arePeerPortsReachable: boolean): boolean {
  if (probe.status === undefined && probe.isUnverified === true) return false
  const mayBeFirewalled = probe.peer === 'unreachable' && !arePeerPortsReachable
  return hasData(probe) && (respondsOnPeerPort(probe) || mayBeFirewalled)
}

/** Reports whether this replica can reach any voter's peer port. A firewall may allow only the client ports. */
export function canReachPeerPorts (
  members: readonly Member[],
  probes: ReadonlyMap<MemberId, Probe>,
  hadRecentPeerContact: (id: MemberId) => boolean = () => false
): boolean {
  return members.some(({ id, isLearner }) =>
    !isLearner && (respondsOnPeerPort(probes.get(id) ?? NOT_PROBED) || hadRecentPeerContact(id)))
}

/** Reports whether a probe found a peer port of this cluster, or a TLS server that cannot be told from one. */
export function respondsOnPeerPort ({ peer }: Probe): boolean {
  return peer === 'member' || peer === 'uninitialized' || peer === 'unidentified'
}

/** Reports whether a probe found the member running with the cluster's data. */
export function hasData ({ status, peer }: Probe): boolean {
  return status !== undefined || peer === 'member' || peer === 'unidentified'
}

/**
 * Combines the member list with each member's observed health as of `nowMs`.
 * @param ttlMs the age at which probes expire
 * @param slowAfterMs the response time above which a member is reported as slow
 */
export function toObservedMembers (
  members: readonly Member[], observations: Observations, nowMs: number, ttlMs = PROBE_TTL_MS, slowAfterMs = Infinity
): ObservedMember[] {
  return members.map(member => {
    return toObservedMember(member, observations.get(member.id) ?? createObservation(nowMs), nowMs, ttlMs, slowAfterMs)
  })
}

function toObservedMember (
  member: Member, observation: ProbeHistory, nowMs: number, ttlMs: number, slowAfterMs: number
): ObservedMember {
  const alive = isRecent(observation.lastContactMs, nowMs, ttlMs)
  const canVote = isRecent(observation.lastReadyMs, nowMs, ttlMs)
  // Failures are timed only up to the last probe, because this process may have been suspended since then.
  const failureDurationMs = (sinceMs = Infinity): number => Math.max(0, observation.lastProbeMs - sinceMs)
  const peerUnreachableForMs = canVote ? 0 : failureDurationMs(observation.peerUnreachableSinceMs)
  const isBehind = canVote && !isPending(member) && observation.behindSinceMs !== undefined
  const behindForMs = isBehind ? failureDurationMs(observation.behindSinceMs) : undefined
  const isStalled = behindForMs !== undefined && behindForMs >= STALL_TIMEOUT_MS
  const isReachable = alive && peerUnreachableForMs === 0
  // Spreading these objects instead makes the simulation half again as slow.
  const { id, name, peerUrls, clientUrls, isLearner, localUrl } = member
  const { status, disconnectedPeers, peer, version, requiresAllVoters, tlsError, certificate } = observation.probe
  return {
    id, name, peerUrls, clientUrls, isLearner, localUrl, status, disconnectedPeers, peer, version, requiresAllVoters,
    tlsError, certificate,
    connectedPeers: observation.probe.connectedPeers,
    supportsLearners: observation.probe.supportsLearners ?? (observation.hadLearnerSupport ? true : undefined),
    isUnverified: observation.probe.isUnverified,
    hasExpiredCertificate: observation.probe.hasExpiredCertificate,
    isUnreachableLocally: observation.probe.isUnreachableLocally,
    resolvesToLoopback: observation.probe.resolvesToLoopback,
    lookupFailure: observation.probe.lookupFailure,
    isClientPortClosed: observation.probe.isClientPortClosed,
    responseMs: observation.probe.responseMs,
    roundTripMs: observation.probe.roundTripMs,
    counters: observation.probe.counters,
    descriptors: observation.probe.descriptors,
    normalizedPeerUrls: peerUrls.map(normalizePeerUrl),
    health: isStalled ? 'stalled' : classifyHealth(member, observation, isReachable, slowAfterMs),
    alive,
    ready: canVote && !isStalled,
    readyForMs: canVote && observation.readySinceMs !== undefined ? nowMs - observation.readySinceMs : 0,
    unreachableForMs: alive ? 0 : failureDurationMs(observation.unreachableSinceMs),
    peerUnreachableForMs,
    observedForMs: nowMs - observation.firstSeenMs,
    stalledForMs: failureDurationMs(observation.lastProgressMs),
    behindForMs
  }
}

function classifyHealth (member: Member, observation: ProbeHistory, isReachable: boolean, slowAfterMs: number): Health {
  const { probe, lastProbeMs, lastReadyMs } = observation
  if (!isStarted(member)) return 'unstarted'
  if (probe.peerFailure === 'stalled') return 'slow'
  // On an overloaded host, a successful probe can expire before its round ends. The member has still responded.
  const hasPassedLastProbe = lastReadyMs === lastProbeMs
  if (!isReachable) return hasPassedLastProbe ? 'slow' : classifyFailure(probe)
  if ((probe.responseMs ?? 0) > slowAfterMs) return 'slow'
  return probe.status?.leader === undefined ? 'reachable' : 'healthy'
}

/** Silence is not evidence, so a member is down only if its host has shown that. */
function classifyFailure ({ status, peer, peerFailure, isUnverified }: Probe): Health {
  // A firewall can refuse connections too.
  if (status !== undefined) return 'unreachable'
  const isAnotherEtcd = peer === 'foreign' || (peer === 'uninitialized' && isUnverified !== true)
  return peerFailure === 'refused' || isAnotherEtcd ? 'down' : 'unreachable'
}

function isRecent (timestampMs: number | undefined, nowMs: number, windowMs: number): boolean {
  return timestampMs !== undefined && nowMs - timestampMs <= windowMs
}
