/** Probes the members for the view, and accumulates their health history. */
import { isPending } from '../lib/etcd.ts'
import type { Member, MemberId } from '../lib/etcd.ts'
import { createMemo } from '../lib/memo.ts'
import { PROBE_TIMEOUT_MS } from '../lib/timeouts.ts'
import type { AdmissionDeps, EtcdSettings, Prober, ProbeTargets } from './ports.ts'
import { observe, toObservedMembers } from './rules/observe.ts'
import type { Observations } from './rules/observe.ts'
import { chooseProbeTimeoutMs, parseElectionTimeoutMs, probeTtlMs } from './rules/timing.ts'
import type { ClusterView, StoredSettings } from './rules/types.ts'

/** The minimum time between background probes of a voter. Pending members are probed on every refresh. */
const VOTER_PROBE_INTERVAL_MS = 300
/** A round that exceeds its timeout by more than this has waited for a connection, or this process was suspended. */
const ROUND_GRACE_MS = 200
/** The election timeout changes only when etcd restarts, and reading it is expensive. */
const FLAGS_TTL_MS = 60_000

export interface ProbeOptions {
  /** Disables the reuse of recent probes, for callers that are about to act on the view. */
  readonly probeAll: boolean
  /** Multiplies the timeouts. */
  readonly timeoutFactor: number
}

export type MemberObserver = (
  list: ProbeTargets, settings: StoredSettings, options: ProbeOptions
) => Promise<Pick<ClusterView, 'members' | 'probeTimeoutMs' | 'electionTimeoutMs'>>

/** Creates a function that probes members and accumulates their health history across calls. */
export function createMemberObserver (deps: AdmissionDeps): MemberObserver {
  const { clock, prober } = deps
  const memo = createMemo<Promise<EtcdSettings>>(FLAGS_TTL_MS, clock)
  /** Reads etcd's own flags, for clusters whose settings do not include the election timeout. */
  const readFlags = async (): Promise<EtcdSettings> => memo(async () => prober.readSettings(PROBE_TIMEOUT_MS))
  let observations: Observations = new Map()
  // The last probe of a new voter may predate its start. Reusing that probe would report the voter as down.
  let previouslyPending: ReadonlySet<MemberId> = new Set()

  return async (list, settings, { probeAll, timeoutFactor }) => {
    const electionTimeout = settings['election-timeout'] ?? (await readFlags()).flags['election-timeout']
    const normalTimeoutMs = chooseProbeTimeoutMs(electionTimeout)
    const probeTimeoutMs = normalTimeoutMs * timeoutFactor
    // Timestamp probes when they are sent. If the process is suspended before it handles the responses, the time of
    // receipt would make a member that has since died appear alive.
    let sentAtMs = clock.now()
    const isDue = (member: Member): boolean => {
      if (probeAll || isPending(member) || previouslyPending.has(member.id)) return true
      return sentAtMs - (observations.get(member.id)?.lastProbeMs ?? -Infinity) >= VOTER_PROBE_INTERVAL_MS
    }
    const due = { ...list, members: list.members.filter(isDue) }
    let probes = await prober.probe(due, probeTimeoutMs, timeoutFactor > 1 ? 'strict' : 'wait-for-connections')
    const hasOverrun = clock.now() - sentAtMs > probeTimeoutMs + ROUND_GRACE_MS
    if (hasOverrun || (observations.size === 0 && mayBeConnecting(probes))) {
      sentAtMs = clock.now()
      probes = await prober.probe(list, probeTimeoutMs, 'strict')
    }
    previouslyPending = new Set(list.members.filter(isPending).map(({ id }) => id))
    observations = observe(observations, list.members, probes, sentAtMs)
    const ttlMs = probeTtlMs(probeTimeoutMs)
    const members = toObservedMembers(list.members, observations, clock.now(), ttlMs, normalTimeoutMs + ROUND_GRACE_MS)
    return { members, probeTimeoutMs, electionTimeoutMs: parseElectionTimeoutMs(electionTimeout) }
  }
}

/** A gRPC connection takes one round trip longer to open, which matters to a command that reads only one view. */
function mayBeConnecting (probes: Awaited<ReturnType<Prober['probe']>>): boolean {
  return [...probes.values()].some(({ peer, status }) => peer === 'member' && status === undefined)
}
