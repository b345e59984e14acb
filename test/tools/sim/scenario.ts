/**
 * Generates and shrinks scenarios. Reordering the random draws here, even the properties of an object literal, changes
 * the scenario that each seed produces.
 */
import { DEFAULT_POLICY } from '../../../src/admission/rules/policy.ts'
import type { Policy } from '../../../src/admission/rules/policy.ts'
import type { UnaryCalls } from '../../../src/etcd/client/endpoint.ts'
import { DIRECTED_SCENARIOS, reboot } from './directed.ts'
import type { Failpoint, RpcFault } from './endpoint.ts'
import { Random } from './engine.ts'
import type { EtcdModelConfig } from './etcd.ts'
import type { PromotionFault, TimedFault } from './faults.ts'
import { WELL_BEHAVED_JOINER } from './joiner.ts'
import type { ClientBehavior, JoinerSpec, StartupBehavior } from './joiner.ts'

/** The topology, workload and fault schedule of one run. */
export interface Scenario extends EtcdModelConfig, Pick<Policy, 'startTimeoutMs' | 'maxMembers' | 'maxQueueLength'> {
  readonly seed: number
  /** The key in DIRECTED_SCENARIOS, if any. */
  readonly directedName?: string
  readonly initialVoterCount: number
  /** The client with which the initial voters rejoin after losing their data. */
  readonly initialVoterClient: ClientBehavior
  readonly replaceAfterMs: number
  /** 0 disables dead-member cleanup. */
  readonly deadMemberTimeoutMs: number
  readonly serverCount: number
  /** If true, each server connects to one initial voter instead of all of them. */
  readonly usesSingleEndpoint: boolean
  /** If false, simulates k0s, where all members advertise the same client URL. */
  readonly hasDistinctClientUrls: boolean
  /** Whether the servers know that k0s runs the members, which shortens the head starts. */
  readonly isK0s?: boolean
  readonly latencyMs: readonly [number, number]
  /** The additional round-trip time of probes, by host. */
  readonly distancesMs?: Readonly<Record<string, number>>
  /** The probability that an RPC or probe is lost or delayed. */
  readonly networkFaultRate: number
  /** The time at which fault injection stops. */
  readonly healAtMs: number
  readonly joiners: readonly JoinerSpec[]
  readonly timedFaults: readonly TimedFault[]
  readonly failpoints: readonly Failpoint[]
  readonly promotionFaults: readonly PromotionFault[]
}

// Entries in these lists are repeated to make them more likely.
const CLIENT_BEHAVIORS: readonly ClientBehavior[] = ['normal', 'normal', 'normal', 'k0s', 'short-timeout', 'duplicate']
const FAILED_STARTUPS: readonly StartupBehavior[] = ['never', 'crash-loop', 'rollback']
const FAILPOINT_CALLS: ReadonlyArray<keyof UnaryCalls> = [
  'Cluster.MemberAdd', 'Cluster.MemberAdd', 'Cluster.MemberPromote', 'Cluster.MemberPromote', 'Cluster.MemberRemove',
  'Lease.LeaseGrant', 'Lease.LeaseRevoke', 'KV.Txn'
]
const FAILPOINT_KINDS: ReadonlyArray<RpcFault['kind']> = [
  'crash-before', 'crash-after', 'freeze-before', 'freeze-after', 'drop-request', 'drop-response', 'drop-response',
  'slow', 'late'
]
const TIMED_FAULT_KINDS = [
  'crash-server', 'stop-server', 'freeze-server', 'freeze-server', 'kill-etcd', 'kill-etcd', 'freeze-joiner',
  'power-cycle', 'power-cycle', 'partition', 'partition', 'partition', 'remove-member'
] as const

/** Longer than the delay of either host proof, plus the time to detect the outage. */
const VOTER_OUTAGE_MS = 35_000

const DEAD_MEMBER_TIMEOUT_MS = 10_000
/** Longer than the dead-member timeout, `replaceAfterMs` and a restart's lease, plus the time to detect the outage. */
const LONG_MAINTENANCE_MS = 20_000
/** Every fourth seed runs the next directed scenario. */
const DIRECTED_SEED_INTERVAL = 4
/** Enough to cover every run of a directed scenario in the default 300 seeds. */
const QUIET_RUNS = 3

const SIMPLEST_SETTINGS = {
  networkFaultRate: 0, hasDistinctClientUrls: true, usesSingleEndpoint: false, requiresAllVoters: false, maxLearners: 1
} satisfies Partial<Scenario>

/** Returns numbered hostnames, such as `v1` and `v2`. Initial voters use the prefix `v`, servers `s`, joiners `j`. */
export function hostNames (prefix: 'v' | 's' | 'j', count: number): string[] {
  return Array.from({ length: count }, (_, index) => `${prefix}${index + 1}`)
}

/** Generates the scenario for a seed. */
export function generateScenario (seed: number): Scenario {
  const random = new Random(seed)
  const scenario = generateBaseScenario(random, seed)
  if (seed % DIRECTED_SEED_INTERVAL === 0) return applyDirectedScenario(random, scenario)
  const disturbed = addVoterFault(random, scenario)
  if (disturbed.timedFaults.length === 0) return disturbed
  const maintained = random.chance(0.35) ? addMaintenance(random, disturbed) : disturbed
  const contested = addRivals(random, maintained)
  return random.chance(0.3) ? addRestarts(random, contested) : contested
}

function addVoterFault (random: Random, scenario: Scenario): Scenario {
  if (scenario.initialVoterCount < 3) return scenario
  if (random.chance(0.15)) return addVoterOutage(random, scenario)
  return random.chance(0.25) ? addCleanup(random, scenario) : scenario
}

/**
 * Applies the seed's directed scenario. Random RPC faults and slow links could keep a scenario from reaching its target
 * rule, so they are disabled in its first QUIET_RUNS runs. Its later runs keep those of `base`.
 */
function applyDirectedScenario (random: Random, base: Scenario): Scenario {
  const entries = Object.entries(DIRECTED_SCENARIOS)
  const index = base.seed / DIRECTED_SEED_INTERVAL - 1
  const [directedName, generate] = entries.at(index % entries.length)!
  const isQuiet = index < QUIET_RUNS * entries.length
  const scenario: Scenario = {
    ...base,
    directedName,
    initialVoterCount: 3,
    usesSingleEndpoint: false,
    hasDistinctClientUrls: true,
    loadTimeMs: [50, 800],
    joiners: base.joiners.slice(0, 2).map(joiner => ({ ...joiner, bootAtMs: random.between(0, 3_000) })),
    timedFaults: [],
    promotionFaults: [],
    ...isQuiet ? { networkFaultRate: 0, failpoints: [], latencyMs: [0.2, 2] as const } : {},
    ...generate(random)
  }
  const faultsEndAtMs = scenario.timedFaults.map(({ atMs, durationMs }) => atMs + durationMs)
  return { ...scenario, healAtMs: Math.max(5_000, ...faultsEndAtMs) }
}

/** Enables dead-member cleanup, and makes a voter die or merely appear dead while the servers are disturbed. */
function addCleanup (random: Random, scenario: Scenario): Scenario {
  const host = `v${scenario.initialVoterCount}`
  const servers = hostNames('s', scenario.serverCount)
  const timing = { atMs: random.between(0, scenario.healAtMs), durationMs: 2.5 * DEAD_MEMBER_TIMEOUT_MS }
  const healAtMs = timing.atMs + timing.durationMs
  const isolateFrom = (hosts: readonly string[]): TimedFault[] =>
    hosts.map(from => ({ ...timing, kind: 'partition', from, to: host }))
  // Without access to the leader's client port, a destroyed voter would rightly block joins forever.
  const death: TimedFault[] = scenario.hasDistinctClientUrls ? [{ ...timing, kind: 'destroy', host }] : []
  const outage = random.pick<readonly TimedFault[]>([
    death, death, isolateFrom(['*']), isolateFrom(servers), isolateFrom(hostNames('v', scenario.initialVoterCount - 1)),
    [{ ...timing, kind: 'flap', host, downMs: random.between(3_000, 8_000), upMs: random.between(50, 2_000) }]
  ])
  const during = { atMs: timing.atMs + random.between(0, 14_000), durationMs: random.between(3_000, 11_000) }
  const disturbance = random.pick<readonly TimedFault[]>([
    [],
    [{ ...during, kind: 'pause', server: 's1' }],
    servers.map(server => ({ ...during, kind: 'freeze-server', server })),
    servers.map(server => ({ ...during, kind: 'crash-server', server })),
    [{ ...during, kind: 'partition', from: '*', to: 'v2' }]
  ])
  return {
    ...scenario,
    deadMemberTimeoutMs: DEAD_MEMBER_TIMEOUT_MS,
    // A server whose only endpoint is removed could never recover.
    usesSingleEndpoint: false,
    healAtMs: Math.max(scenario.healAtMs, healAtMs),
    joiners: scenario.joiners.slice(0, random.integer(0, 2))
      .map(joiner => ({ ...joiner, bootAtMs: random.between(0, healAtMs) })),
    timedFaults: [...scenario.timedFaults, ...outage, ...disturbance]
  }
}

/**
 * Reinstalls, reboots or isolates a voter while an impostor tries to replace it. `replaceAfterMs` outlasts the run, so
 * a reinstalled host can rejoin only with a host proof.
 */
function addVoterOutage (random: Random, scenario: Scenario): Scenario {
  const host = `v${scenario.initialVoterCount}`
  const timing = { atMs: random.between(0, scenario.healAtMs), durationMs: VOTER_OUTAGE_MS }
  const outage = random.pick<TimedFault>([
    { ...timing, kind: 'power-cycle', host, dataLoss: 'whole-disk', durationMs: 2_000 },
    { ...timing, kind: 'power-cycle', host, dataLoss: 'none' },
    { ...timing, kind: 'partition', from: '*', to: host }
  ])
  const { atMs, durationMs } = outage
  return {
    ...scenario,
    initialVoterClient: random.pick(['normal', 'k0s']),
    replaceAfterMs: 3_600_000,
    healAtMs: Math.max(scenario.healAtMs, atMs + durationMs),
    timedFaults: [...scenario.timedFaults, outage, { atMs, durationMs, kind: 'impersonate', host }]
  }
}

/** Has up to three hosts ask for their turn to be down, often at once. Some are down already, or still joining. */
function addMaintenance (random: Random, scenario: Scenario): Scenario {
  const voters = hostNames('v', scenario.initialVoterCount)
  // The other voter faults target the last one.
  const candidates = [...voters, ...voters, ...voters.slice(-1), ...scenario.joiners.map(({ host }) => host)]
  const hosts = new Set(Array.from({ length: random.integer(1, 3) }, () => random.pick(candidates)))
  const burstAtMs = random.chance(0.5) ? random.between(0, scenario.healAtMs) : undefined
  const faults = [...hosts].flatMap((host): TimedFault[] => {
    const atMs = burstAtMs ?? random.between(0, scenario.healAtMs)
    const maintenance: TimedFault = {
      kind: 'maintenance',
      host,
      atMs,
      durationMs: random.chance(0.2) ? LONG_MAINTENANCE_MS : random.between(200, 6_000),
      staysUp: random.chance(0.3),
      allowOutage: random.chance(0.5),
      force: random.chance(0.2)
    }
    if (!random.chance(0.2)) return [maintenance]
    return [reboot(host, Math.max(0, atMs - random.between(0, 3_000)), random.between(1_000, 6_000)), maintenance]
  })
  return { ...scenario, timedFaults: [...scenario.timedFaults, ...faults] }
}

/** Has some operators run `end` early. While it waits, their host gets another `begin`, or restarts. */
function addRivals (random: Random, scenario: Scenario): Scenario {
  const timedFaults = scenario.timedFaults.flatMap((fault): TimedFault[] => {
    if (fault.kind !== 'maintenance' || !random.chance(0.4)) return [fault]
    const { host, atMs, durationMs } = fault
    const timing = { atMs: atMs + random.between(0, durationMs + 1_000), durationMs: random.between(200, 6_000) }
    const rival: TimedFault = random.chance(0.3)
      ? { ...timing, kind: 'restart', host }
      : { ...timing, kind: 'maintenance', host, user: random.pick(['alice', 'bob']), staysUp: random.chance(0.5) }
    return [{ ...fault, endsAfterMs: random.between(0, durationMs), endWaitMs: 8_000 }, rival]
  })
  return { ...scenario, timedFaults }
}

/** Restarts voters under the unit, often at once, and some of them twice. */
function addRestarts (random: Random, scenario: Scenario): Scenario {
  const voters = hostNames('v', scenario.initialVoterCount)
  const burstAtMs = random.chance(0.5) ? random.between(0, scenario.healAtMs) : undefined
  const faults = Array.from({ length: random.integer(1, 4) }, (): TimedFault => ({
    kind: 'restart',
    host: random.pick(voters),
    atMs: burstAtMs ?? random.between(0, scenario.healAtMs),
    durationMs: random.chance(0.1) ? LONG_MAINTENANCE_MS : random.between(200, 4_000),
    stopDelayMs: random.pick([0, random.between(0, 5_000)]),
    skipsEnd: random.chance(0.15)
  }))
  return { ...scenario, timedFaults: [...scenario.timedFaults, ...faults] }
}

function generateBaseScenario (random: Random, seed: number): Scenario {
  const initialVoterCount = random.pick([1, 2, 3, 3, 4])
  const serverCount = random.integer(1, 3)
  const healAtMs = random.integer(3, 20) * 1_000
  const isFaultFree = random.chance(0.15)
  const joiners = generateJoiners(random, healAtMs)
  const servers = hostNames('s', serverCount)
  const hosts = [...hostNames('v', initialVoterCount), ...joiners.map(({ host }) => host)]
  return {
    seed,
    initialVoterCount,
    initialVoterClient: 'normal',
    replaceAfterMs: 15_000,
    deadMemberTimeoutMs: 0,
    startTimeoutMs: 10_000,
    maxMembers: DEFAULT_POLICY.maxMembers,
    maxQueueLength: DEFAULT_POLICY.maxQueueLength,
    serverCount,
    usesSingleEndpoint: random.chance(0.3),
    requiresAllVoters: random.chance(0.5),
    hasDistinctClientUrls: random.chance(0.8),
    maxLearners: random.pick([1, 3]),
    initialIndex: random.pick([12, 60, 5_000]),
    // Usually shorter than etcd's 5 s, so that runs do not spend most of their time idle.
    stabilizationMs: random.pick([500, 500, 5_000]),
    loadTimeMs: random.chance(0.15) ? [1_000, 16_000] : [50, 800],
    latencyMs: random.chance(0.2) ? [1, 60] : [0.2, 2],
    networkFaultRate: isFaultFree || random.chance(0.4) ? 0 : random.pick([0.002, 0.01, 0.04]),
    healAtMs,
    joiners,
    timedFaults: isFaultFree
      ? []
      : Array.from({ length: random.integer(1, 12) }, () => generateTimedFault(random, healAtMs, servers, hosts)),
    failpoints: isFaultFree
      ? []
      : Array.from({ length: random.integer(0, 4) }, () => generateFailpoint(random, servers)),
    promotionFaults: isFaultFree
      ? []
      : joiners.filter(() => random.chance(0.25)).map(({ host }) => generatePromotionFault(random, host))
  }
}

function generateJoiners (random: Random, healAtMs: number): JoinerSpec[] {
  const isBurst = random.chance(0.5)
  return hostNames('j', random.integer(2, 5)).map((host, index): JoinerSpec => {
    // Some joiners are misconfigured with the first joiner's name or peer URL.
    const conflict = index > 0 && random.chance(0.08) ? random.pick(['name', 'url', 'both'] as const) : undefined
    return {
      host,
      name: conflict === 'name' || conflict === 'both' ? 'j1' : host,
      advertisedHost: conflict === 'url' || conflict === 'both' ? 'j1' : host,
      bootAtMs: isBurst ? random.between(0, 300) : random.between(0, healAtMs * 0.8),
      client: random.pick(CLIENT_BEHAVIORS),
      startDelayMs: random.chance(0.15) ? random.between(2_000, 20_000) : random.between(20, 1_500),
      startup: index > 0 && conflict === undefined && random.chance(0.15) ? random.pick(FAILED_STARTUPS) : 'normal'
    }
  })
}

function generateTimedFault (
  random: Random, healAtMs: number, servers: readonly string[], hosts: readonly string[]
): TimedFault {
  const atMs = random.between(0, healAtMs * 0.9)
  const durationsMs = [random.between(50, 1_500), random.between(1_000, 12_000), random.between(8_000, 20_000)]
  const timing = { atMs, durationMs: Math.min(random.pick(durationsMs), healAtMs - atMs) }
  const kind = random.pick(TIMED_FAULT_KINDS)
  switch (kind) {
    case 'crash-server':
    case 'stop-server':
    case 'freeze-server': return { ...timing, kind, server: random.pick(servers) }
    case 'power-cycle':
      return { ...timing, kind, host: random.pick(hosts), dataLoss: random.pick(['none', 'whole-disk', 'etcd-data']) }
    case 'partition': {
      const allHosts = [...servers, ...hosts]
      return { ...timing, kind, from: random.pick([...allHosts, '*']), to: random.pick(allHosts) }
    }
    case 'kill-etcd':
    case 'freeze-joiner':
    case 'remove-member': return { ...timing, kind, host: random.pick(hosts) }
  }
}

function generateFailpoint (random: Random, servers: readonly string[]): Failpoint {
  return {
    server: random.pick(servers),
    call: random.pick(FAILPOINT_CALLS),
    nth: random.chance(0.7) ? random.integer(1, 4) : random.integer(5, 60),
    kind: random.pick(FAILPOINT_KINDS),
    durationMs: random.pick([random.between(100, 3_000), random.between(2_000, 8_000)])
  }
}

function generatePromotionFault (random: Random, host: string): PromotionFault {
  return {
    host,
    afterProbes: random.chance(0.4) ? random.integer(1, 4) : 0,
    delayMs: random.chance(0.3) ? 0 : random.between(0, 60),
    partitionMs: random.chance(0.2) ? random.between(3_000, 12_000) : 0,
    serverFreezeMs: random.chance(0.5) ? random.between(20, 8_000) : 0,
    downtimeMs: random.pick([0, random.between(100, 3_000), random.between(2_000, 15_000)]),
    losesData: random.chance(0.2)
  }
}

/** Yields simpler variants of a scenario, starting with the largest reductions. */
export function * shrinkCandidates (scenario: Scenario): Generator<Scenario> {
  for (const key of ['timedFaults', 'failpoints', 'promotionFaults', 'joiners'] as const) {
    const items: readonly unknown[] = scenario[key]
    for (let size = items.length; size >= 1; size = size === 1 ? 0 : Math.ceil(size / 2)) {
      for (let start = 0; start < items.length; start += size) {
        yield { ...scenario, [key]: items.toSpliced(start, size) }
      }
    }
  }
  for (const [key, value] of Object.entries(SIMPLEST_SETTINGS)) {
    if (scenario[key as keyof typeof SIMPLEST_SETTINGS] !== value) yield { ...scenario, [key]: value }
  }
  if (scenario.latencyMs[1] > 2) yield { ...scenario, latencyMs: [0.2, 2] }
  if (scenario.loadTimeMs[1] > 800) yield { ...scenario, loadTimeMs: [50, 800] }
  if (scenario.serverCount > 1) yield { ...scenario, serverCount: scenario.serverCount - 1 }
  for (const [index, joiner] of scenario.joiners.entries()) {
    for (const [key, value] of Object.entries(WELL_BEHAVED_JOINER)) {
      if (joiner[key as keyof typeof WELL_BEHAVED_JOINER] === value) continue
      yield { ...scenario, joiners: scenario.joiners.with(index, { ...joiner, [key]: value }) }
    }
  }
}
