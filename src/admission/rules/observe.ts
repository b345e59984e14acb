/**
 * What this replica has observed of each member over time, on its own monotonic clock. Pure: a fold over probes.
 * Every duration that decides something comes from here. Another replica starts counting anew.
 */
import { normalizePeerUrl } from './peer-url.ts'
import { isStarted } from './types.ts'
import type { Health, Member, MemberId, ObservedMember, Probe } from './types.ts'

/**
 * What was seen longer ago than this says nothing of now. Shorter, and one lost probe would make a member dead.
 */
export const PROBE_TTL_MS = 1_000
/** A peer port that answered within this time counts as reachable from here, even if a probe has failed since. */
const REACHED_MS = 10_000

/** A member that gives no sign of life is looked at more often: this process has stood still meanwhile. */
const NOT_LOOKED_MS = 6_000

export interface Observation {
  readonly firstSeenMs: number
  readonly lastProbeMs: number
  /** The last sign of life, and since when every probe has found one. */
  readonly lastContactMs: number | undefined
  readonly aliveSinceMs: number | undefined
  /** Since when it has given no sign of life. */
  readonly unreachableSinceMs: number | undefined
  /** When it was last found fit, and since when every probe has found it so. */
  readonly lastReadyMs: number | undefined
  readonly readySinceMs: number | undefined
  /** Since when it has answered clients, but not at its peer URL. */
  readonly peerUnreachableSinceMs: number | undefined
  /** When its peer port last answered. */
  readonly lastPeerContactMs: number | undefined
  /** It has had the cluster's data at some time. */
  readonly hadData: boolean
  /** When its applied index last grew or equalled the leader's, or when it last answered if that cannot be read. */
  readonly lastProgressMs: number
  readonly probe: Probe
}

export type Observations = ReadonlyMap<MemberId, Observation>

const NOT_PROBED: Probe = { status: undefined, peer: 'unreachable' }

/**
 * Any sign of life. A member is `undecided` while it loads the cluster's data, which may take hours, even after it has
 * published its name (seen on 3.4.23 to 3.6.17). If it had data before, it has lost it, and usually panics as
 * soon as the leader contacts it. A new leader gives it the data again, but what it has voted for is forgotten.
 */
function isThere (probe: Probe, hadData: boolean): boolean {
  return hasData(probe) || (probe.peer === 'uninitialized' && !hadData)
}

/**
 * Can it vote? An answer to clients does not show that the other members reach it. A voter that nobody reaches at its
 * peer URL does not count for the quorum.
 *
 * @param seesPeers false if this replica reaches no voter at its peer URL, and so cannot tell
 */
export function isReady (probe: Probe, seesPeers: boolean): boolean {
  return hasData(probe) && (isReached(probe) || !seesPeers)
}

function isReached ({ peer }: Probe): boolean {
  return peer !== 'unreachable' && peer !== 'foreign'
}

function hasData ({ status, peer }: Probe): boolean {
  return status !== undefined || peer === 'member' || peer === 'unidentified'
}

/** Does this replica reach any voter at its peer URL? A firewall may let it reach client ports only. */
export function canReachPeerPorts (
  members: readonly Member[],
  probes: ReadonlyMap<MemberId, Probe>,
  wasReached: (id: MemberId) => boolean = () => false
): boolean {
  return members.some(({ id, isLearner }) => !isLearner && (isReached(probes.get(id) ?? NOT_PROBED) || wasReached(id)))
}

/** Adds one round of probes. Members that were not probed keep their observation; those that are gone lose it. */
export function observe (
  before: Observations,
  members: readonly Member[],
  probes: ReadonlyMap<MemberId, Probe>,
  nowMs: number
): Observations {
  const leaderIndex = leadersIndex(probes, before)
  const seesPeers = canReachPeerPorts(members, probes, id => isRecent(before.get(id)?.lastPeerContactMs, nowMs, REACHED_MS))
  return new Map(members.map(member => {
    const last = before.get(member.id)
    const probe = probes.get(member.id)
    if (probe === undefined) return [member.id, last ?? unseen(nowMs)]
    const old = last === undefined || nowMs - last.lastProbeMs <= NOT_LOOKED_MS ? last : withoutSilence(last, nowMs)
    const hadData = old?.hadData === true
    const there = isThere(probe, hadData)
    const heardSinceMs = there ? old?.aliveSinceMs ?? nowMs : undefined
    const fit = isReady(probe, seesPeers)

    // Without data it has to answer for a while: an etcd that keeps exiting at once counts as silent throughout.
    let silentSinceMs = old?.unreachableSinceMs
    if (heardSinceMs === undefined) silentSinceMs ??= nowMs
    else if (hasData(probe) || nowMs - heardSinceMs >= PROBE_TTL_MS) silentSinceMs = undefined

    // If neither port answers, this stays as it was.
    let cutOffSinceMs = old?.peerUnreachableSinceMs
    if (fit || isReached(probe)) cutOffSinceMs = undefined
    else if (probe.status !== undefined) cutOffSinceMs ??= nowMs

    return [member.id, {
      firstSeenMs: old?.firstSeenMs ?? nowMs,
      lastProbeMs: nowMs,
      lastContactMs: there ? nowMs : old?.lastContactMs,
      aliveSinceMs: heardSinceMs,
      unreachableSinceMs: silentSinceMs,
      lastReadyMs: fit ? nowMs : old?.lastReadyMs,
      readySinceMs: fit ? old?.readySinceMs ?? nowMs : undefined,
      peerUnreachableSinceMs: cutOffSinceMs,
      lastPeerContactMs: isReached(probe) ? nowMs : old?.lastPeerContactMs,
      hadData: hadData || probe.status !== undefined || probe.peer === 'member',
      lastProgressMs: there && hasProgress(old?.probe, probe, leaderIndex) ? nowMs : old?.lastProgressMs ?? nowMs,
      probe
    }]
  }))
}

/** Nobody has seen what the member did meanwhile, so no silence counts that began before. */
function withoutSilence (last: Observation, nowMs: number): Observation {
  return { ...last, unreachableSinceMs: undefined, peerUnreachableSinceMs: undefined, lastProgressMs: nowMs }
}

/** The members for a view, each with what is known of it at `nowMs`. */
export function toObservedMembers (members: readonly Member[], observations: Observations, nowMs: number): ObservedMember[] {
  return members.map(member => {
    const seen = observations.get(member.id) ?? unseen(nowMs)
    const there = isRecent(seen.lastContactMs, nowMs)
    const fit = isRecent(seen.lastReadyMs, nowMs)
    // Up to the last look: this process may have stood still since.
    const lastedMs = (sinceMs = Infinity): number => Math.max(0, seen.lastProbeMs - sinceMs)
    const cutOffForMs = fit ? 0 : lastedMs(seen.peerUnreachableSinceMs)
    const { id, name, peerUrls, clientUrls, isLearner } = member
    const { status, disconnectedPeers: unconnected, peer, version, requiresAllVoters: needsEveryVoter, tlsError: distrust } = seen.probe
    return {
      id, name, peerUrls, clientUrls, isLearner, status, disconnectedPeers: unconnected, peer, version, requiresAllVoters: needsEveryVoter, tlsError: distrust,
      normalizedPeerUrls: member.peerUrls.map(normalizePeerUrl),
      health: healthOf(member, seen.probe, there && cutOffForMs === 0),
      alive: there,
      ready: fit,
      readyForMs: fit && seen.readySinceMs !== undefined ? nowMs - seen.readySinceMs : 0,
      unreachableForMs: there ? 0 : lastedMs(seen.unreachableSinceMs),
      peerUnreachableForMs: cutOffForMs,
      observedForMs: nowMs - seen.firstSeenMs,
      stalledForMs: lastedMs(seen.lastProgressMs)
    }
  })
}

function isRecent (atMs: number | undefined, nowMs: number, windowMs = PROBE_TTL_MS): boolean {
  return atMs !== undefined && nowMs - atMs <= windowMs
}

function unseen (nowMs: number): Observation {
  return {
    firstSeenMs: nowMs,
    lastProbeMs: Number.NEGATIVE_INFINITY,
    lastContactMs: undefined,
    aliveSinceMs: undefined,
    unreachableSinceMs: undefined,
    lastReadyMs: undefined,
    readySinceMs: undefined,
    peerUnreachableSinceMs: undefined,
    lastPeerContactMs: undefined,
    hadData: false,
    lastProgressMs: nowMs,
    probe: NOT_PROBED
  }
}

function healthOf (member: Member, { status }: Probe, isReached: boolean): Health {
  if (!isStarted(member)) return 'unstarted'
  if (!isReached) return 'unreachable'
  return status?.leader === undefined ? 'reachable' : 'healthy'
}

function hasProgress (old: Probe | undefined, { status }: Probe, leaderIndex: bigint | undefined): boolean {
  if (status === undefined || old?.status === undefined) return true
  if (status.raftAppliedIndex > old.status.raftAppliedIndex) return true
  return leaderIndex !== undefined && status.raftAppliedIndex >= leaderIndex
}

/** The leader's raft index, from its own last Status. */
function leadersIndex (probes: ReadonlyMap<MemberId, Probe>, before: Observations): bigint | undefined {
  for (const [id, { probe }] of before) {
    const status = probes.get(id)?.status ?? probe.status
    if (status?.leader === id) return status.raftIndex
  }
  return undefined
}
