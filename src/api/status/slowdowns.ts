/**
 * Finds the causes of a slow cluster in a series of samples. These functions perform no I/O.
 *
 * etcd's counters are totals since its start, so only their growth shows what is happening now. The guidance is from
 * etcd's FAQ and tuning guide. The thresholds are several times higher, so that a modest disk is not reported.
 *
 * The counters come from a member's client port, so a new learner has none, nor has a k0s controller without a server.
 */
import { SLOWDOWN_CAUSES } from '../../admission/rules/types.ts'
import type { ClusterView, PerformanceCounters, Probe, Slowdown } from '../../admission/rules/types.ts'
import type { MemberId } from '../../lib/etcd.ts'

const RECENT_MS = 60_000
/** Elections are too rare to be counted over a shorter period. No older sample is used. */
export const HISTORY_MS = 5 * 60_000

/** Limits the mean, at half of etcd's default heartbeat interval. etcd's guidance is a p99 of 10 ms. */
const MAX_WAL_FSYNC_MS = 50
/** etcd's guidance is a p99 of 25 ms. A commit syncs twice. */
const MAX_COMMIT_MS = 100
/** Twice the default heartbeat interval. */
const MAX_CPU_WAIT_MS = 200
/** A ping on a new connection takes this many round trips, with TLS 1.2. */
const MAX_ROUND_TRIPS_PER_PING = 4
/** A few large list requests are normal in a Kubernetes cluster. */
const MAX_SLOW_APPLIES = 9
/** etcd's own alert fires at four leader changes. */
const MAX_LEADER_CHANGES = 3
/** etcd's guidance is an election timeout of at least this many round trips. */
export const ROUND_TRIPS_PER_ELECTION = 10
/** The fastest of this many responses has probably neither opened a connection nor waited for a CPU. */
const MIN_RESPONSES = 3

export interface Measurement extends Pick<Probe, 'counters' | 'roundTripMs'> {
  /** How long etcd took to respond to a request that needs neither its disk nor its peers. */
  readonly pingMs?: number | undefined
}

export interface Sample {
  /** On a monotonic clock. */
  readonly atMs: number
  readonly members: ReadonlyMap<MemberId, Measurement>
}

/** How much a member's counters grew during a series of samples. */
interface Growth extends PerformanceCounters {
  readonly restarts: number
  readonly windowMs: number
}

/**
 * Returns the slowdowns of the members in the last sample.
 * @param samples oldest first
 */
export function detectSlowdowns (samples: readonly Sample[], electionTimeoutMs: number): Slowdown[] {
  const last = samples.at(-1)
  if (last === undefined) return []
  const within = (ageMs: number): Sample[] => samples.filter(({ atMs }) => last.atMs - atMs <= ageMs)
  const recent = within(RECENT_MS)
  const ids = [...last.members.keys()]
  return [
    ...ids.flatMap(id => detectCpuWait(id, recent) ?? detectLocalCause(id, measureGrowth(recent, id)) ?? []),
    ...detectDistance(ids, recent, electionTimeoutMs),
    ...detectElections(ids, within(HISTORY_MS))
  ]
}

/** Detects a process that keeps being paused. It overrules the member's own figures, which include those pauses. */
function detectCpuWait (memberId: MemberId, samples: readonly Sample[]): Slowdown | undefined {
  const pingsMs = listSorted(samples, memberId, 'pingMs')
  if (pingsMs.length < MIN_RESPONSES) return undefined
  // A throttled process responds at once until its quota is used up, so most pings are fast. One slow ping is chance.
  const secondSlowestMs = pingsMs.at(-2) ?? 0
  const [roundTripMs = secondSlowestMs] = listSorted(samples, memberId, 'roundTripMs')
  if (secondSlowestMs - MAX_ROUND_TRIPS_PER_PING * roundTripMs <= MAX_CPU_WAIT_MS) return undefined
  return { cause: 'cpu', memberId, value: Math.round(secondSlowestMs), windowMs: spanMs(samples) }
}

function listSorted (samples: readonly Sample[], id: MemberId, field: 'pingMs' | 'roundTripMs'): number[] {
  return samples.flatMap(({ members }) => members.get(id)?.[field] ?? []).sort((a, b) => a - b)
}

/** Returns only the most basic cause, because a slow disk makes commits and requests slow too. */
function detectLocalCause (memberId: MemberId, growth: Growth): Slowdown | undefined {
  const slowdown = (cause: Slowdown['cause'], value: number): Slowdown =>
    ({ cause, memberId, value: Math.round(value), windowMs: growth.windowMs })
  const walFsyncMs = meanMs(growth.walFsyncSeconds, growth.walFsyncs)
  if (walFsyncMs > MAX_WAL_FSYNC_MS) return slowdown('wal-fsync', walFsyncMs)
  const commitMs = meanMs(growth.commitSeconds, growth.commits)
  if (commitMs > MAX_COMMIT_MS) return slowdown('commit', commitMs)
  return growth.slowApplies > MAX_SLOW_APPLIES ? slowdown('slow-applies', growth.slowApplies) : undefined
}

/**
 * Compares the round trip to each member with that to the nearest. The difference is a lower bound of the round trip
 * between the two, wherever this process runs.
 *
 * etcd's own figure is not used. It is a moving average of one probe per 30 s, and so lags by several minutes.
 */
function detectDistance (ids: readonly MemberId[], samples: readonly Sample[], electionTimeoutMs: number): Slowdown[] {
  const distances = ids.flatMap(id => {
    const timesMs = listSorted(samples, id, 'roundTripMs')
    return timesMs.length < MIN_RESPONSES ? [] : { id, fastestMs: Math.min(...timesMs) }
  })
  const [nearest] = distances.toSorted((a, b) => a.fastestMs - b.fastestMs)
  if (nearest === undefined) return []
  return distances.flatMap(({ id, fastestMs }): Slowdown[] => {
    const value = Math.round(fastestMs - nearest.fastestMs)
    if (value <= electionTimeoutMs / ROUND_TRIPS_PER_ELECTION) return []
    return [{ cause: 'round-trip', memberId: id, peerId: nearest.id, value, windowMs: spanMs(samples) }]
  })
}

/** Reports the member that saw the most leader changes. Each restart of a member may explain one of them. */
function detectElections (ids: readonly MemberId[], samples: readonly Sample[]): Slowdown[] {
  const members = ids.map(memberId => ({ memberId, ...measureGrowth(samples, memberId) }))
  const restarts = members.reduce((sum, member) => sum + member.restarts, 0)
  const [worst] = members.toSorted((a, b) => b.leaderChanges - a.leaderChanges)
  if (worst === undefined || worst.leaderChanges - restarts <= MAX_LEADER_CHANGES) return []
  return [{ cause: 'leader-changes', memberId: worst.memberId, value: worst.leaderChanges, windowMs: worst.windowMs }]
}

function measureGrowth (samples: readonly Sample[], id: MemberId): Growth {
  const measured = samples.filter(({ members }) => members.get(id)?.counters !== undefined)
  const series = measured.flatMap(({ members }) => members.get(id)?.counters ?? [])
  const steps = series.slice(1).map((after, index) => ({ before: series[index] ?? after, after }))
  // The counters start over after a restart.
  const continuous = steps.filter(({ before, after }) => after.walFsyncs >= before.walFsyncs)
  const growth = (name: keyof PerformanceCounters): number =>
    continuous.reduce((sum, { before, after }) => sum + Math.max(0, after[name] - before[name]), 0)
  return {
    walFsyncs: growth('walFsyncs'),
    walFsyncSeconds: growth('walFsyncSeconds'),
    commits: growth('commits'),
    commitSeconds: growth('commitSeconds'),
    slowApplies: growth('slowApplies'),
    leaderChanges: growth('leaderChanges'),
    restarts: steps.length - continuous.length,
    windowMs: spanMs(measured)
  }
}

function meanMs (totalSeconds: number, count: number): number {
  return count === 0 ? 0 : 1_000 * totalSeconds / count
}

function spanMs (samples: readonly Sample[]): number {
  return Math.round((samples.at(-1)?.atMs ?? 0) - (samples[0]?.atMs ?? 0))
}

/** Returns the slowdowns that the running servers have published. Without quorum, those may be old, and are ignored. */
export function listPublishedSlowdowns (view: ClusterView): Slowdown[] {
  if (view.stale) return []
  const isMember = (id: MemberId): boolean => view.members.some(member => member.id === id)
  const isUsable = ({ cause, memberId, peerId = memberId }: Slowdown): boolean =>
    SLOWDOWN_CAUSES.includes(cause) && isMember(memberId) && isMember(peerId)
  return omitDuplicates(view.replicas.flatMap(({ slowdowns = [] }) => slowdowns.filter(isUsable)))
}

/**
 * Combines a measurement that has just ended with what the servers have published. The former is more recent, and so
 * overrules them on the disks and distances that it covered. The counts need the servers' longer history.
 */
export function combineSlowdowns (samples: readonly Sample[], view: ClusterView): Slowdown[] {
  function isOverruled ({ cause, memberId }: Slowdown): boolean {
    if (cause === 'round-trip') return listSorted(samples, memberId, 'roundTripMs').length > 0
    return (cause === 'wal-fsync' || cause === 'commit') && measureGrowth(samples, memberId).walFsyncs > 0
  }
  const published = listPublishedSlowdowns(view).filter(slowdown => !isOverruled(slowdown))
  return omitDuplicates([...detectSlowdowns(samples, view.electionTimeoutMs), ...published])
}

/** Identifies what a slowdown is about, whichever server measured it. */
export function slowdownSubject ({ cause, memberId, peerId }: Slowdown): string {
  if (cause === 'leader-changes') return cause
  return cause === 'round-trip' ? [memberId, peerId].sort().join() : memberId
}

function omitDuplicates (slowdowns: readonly Slowdown[]): Slowdown[] {
  const firstBySubject = new Map<string, Slowdown>()
  for (const slowdown of slowdowns) {
    if (!firstBySubject.has(slowdownSubject(slowdown))) firstBySubject.set(slowdownSubject(slowdown), slowdown)
  }
  return [...firstBySubject.values()]
}
