/**
 * Scenarios that target rules which random faults rarely or never reach. Each one overrides parts of a quiet scenario
 * with three voters and two joiners, whose timing, clients and etcd version are still random.
 */
import type { Random } from './engine.ts'
import { STANDBY_START_DELAY_MS } from './faults.ts'
import type { PromotionFault, TimedFault } from './faults.ts'
import { WELL_BEHAVED_JOINER } from './joiner.ts'
import type { JoinerSpec } from './joiner.ts'
import type { MaintenancePlan } from './operator.ts'
import type { RestartPlan } from './restart.ts'
import type { Scenario } from './scenario.ts'

/** Longer than the simulation's start and stall timeouts. */
const PAST_TIMEOUT_MS = 13_000

/** By default, the joiner boots as soon as the servers are ready. */
export function joiner (host: string, overrides: Partial<JoinerSpec> = {}): JoinerSpec {
  return { host, name: host, advertisedHost: host, ...WELL_BEHAVED_JOINER, bootAtMs: 300, ...overrides }
}

/** One server and one joiner, whose learner develops a fault as soon as it starts. */
export function faultyLearner (fault: Partial<PromotionFault>): Partial<Scenario> {
  const none = { afterProbes: 0, delayMs: 0, partitionMs: 0, serverFreezeMs: 0, downtimeMs: 0, losesData: false }
  return { serverCount: 1, joiners: [joiner('j1')], promotionFaults: [{ host: 'j1', ...none, ...fault }] }
}

/** A fault that begins during the first joins. */
function early (random: Random): Pick<TimedFault, 'atMs' | 'durationMs'> {
  return { atMs: random.between(0, 2_500), durationMs: random.between(5_000, 9_000) }
}

function wipe (host: string, atMs: number): TimedFault {
  return { kind: 'power-cycle', host, atMs, durationMs: 200, dataLoss: 'etcd-data' }
}

/** A power cycle that loses no data. */
export function reboot (host: string, atMs: number, durationMs: number): TimedFault {
  return { kind: 'power-cycle', host, atMs, durationMs, dataLoss: 'none' }
}

/** Begins a host's maintenance. By default, the host is then powered off for `durationMs`. */
export function maintenance (
  host: string, atMs: number, durationMs: number, plan: Partial<MaintenancePlan> = {}
): TimedFault {
  return { kind: 'maintenance', host, atMs, durationMs, ...plan }
}

/** Asks for a restart's turn, and then powers the host off for `durationMs`. */
export function restart (host: string, atMs: number, durationMs: number, plan: Partial<RestartPlan> = {}): TimedFault {
  return { kind: 'restart', host, atMs, durationMs, ...plan }
}

/** Defragments twice at once, and removes a member meanwhile. */
function defrag (atMs: number): TimedFault[] {
  return [
    { kind: 'defrag', server: 's1', atMs, durationMs: 4_000 },
    { kind: 'defrag', server: 's1', atMs: atMs + 1_000, durationMs: 500 },
    { kind: 'remove-member', host: 'v3', atMs: atMs + 2_000, durationMs: 0 }
  ]
}

export const DIRECTED_SCENARIOS: Readonly<Record<string, (random: Random) => Partial<Scenario>>> = {
  'a pause': random => ({
    timedFaults: [{ ...early(random), kind: 'pause', server: 's1' }, wipe('v3', 3_000)]
  }),
  // The second joiner holds the lock while etcd stabilizes, so etcd's own rejection of writes does not stop it.
  'NOSPACE while a joiner holds the lock': () => ({
    requiresAllVoters: true,
    stabilizationMs: 5_000,
    joiners: [joiner('j1'), joiner('j2', { client: 'k0s', bootAtMs: 400 })],
    timedFaults: [{ kind: 'alarm', alarm: 'NOSPACE', atMs: 2_500, durationMs: 6_000 }]
  }),
  'NOSPACE while a learner starts': random => ({
    joiners: [joiner('j1', { startDelayMs: 1_000 }), joiner('j2', { bootAtMs: 2_000 })],
    timedFaults: [{ ...early(random), kind: 'alarm', alarm: 'NOSPACE', atMs: 900 }, ...defrag(2_000)]
  }),
  // The partition delays the promotion until the alarm is active.
  'NOSPACE before a promotion': random => ({
    ...faultyLearner({ partitionMs: 5_000 }),
    timedFaults: [{ ...early(random), kind: 'alarm', alarm: 'NOSPACE', atMs: 4_000 }]
  }),
  'CORRUPT': random => ({
    joiners: [joiner('j1', { bootAtMs: 5_500 })],
    timedFaults: [{ ...early(random), kind: 'alarm', alarm: 'CORRUPT', durationMs: 9_000 }, ...defrag(3_000)]
  }),
  'a defragmentation': random => ({
    joiners: [joiner('j1', { bootAtMs: 2_000 })], timedFaults: defrag(random.between(300, 800))
  }),
  'a defragmentation during a join': () => ({
    requiresAllVoters: true,
    stabilizationMs: 5_000,
    joiners: [joiner('j1'), joiner('j2', { client: 'k0s', bootAtMs: 400 })],
    timedFaults: [500, 3_500].map(atMs => ({ kind: 'defrag', server: 's1', atMs, durationMs: 500 }))
  }),
  'a defragmentation of a degraded cluster': () => ({
    joiners: [],
    timedFaults: [
      { kind: 'partition', from: 'v2', to: 'v3', atMs: 0, durationMs: 3_000 },
      reboot('v3', 3_000, 9_000),
      reboot('v2', 7_000, 5_000),
      ...[2_000, 5_000, 7_500].map((atMs): TimedFault => ({ kind: 'defrag', server: 's1', atMs, durationMs: 500 }))
    ]
  }),
  'a full cluster': random => ({ maxMembers: random.integer(3, 4) }),
  'a full cluster with a dead voter': () => ({
    maxMembers: 3,
    deadMemberTimeoutMs: 10_000,
    joiners: [joiner('j1', { bootAtMs: 7_000 })],
    timedFaults: [{ kind: 'destroy', host: 'v3', atMs: 0, durationMs: 0 }]
  }),
  'a dead voter whose host is reinstalled': () => ({
    replaceAfterMs: 3_600_000,
    deadMemberTimeoutMs: 10_000,
    joiners: [],
    timedFaults: [{ kind: 'power-cycle', host: 'v3', atMs: 0, durationMs: 1_000, dataLoss: 'whole-disk' }],
    initialVoterClient: 'k0s'
  }),
  'a cleanup during a pause and an alarm': () => ({
    initialVoterCount: 4,
    deadMemberTimeoutMs: 10_000,
    joiners: [],
    timedFaults: [
      { kind: 'destroy', host: 'v4', atMs: 0, durationMs: 0 },
      { kind: 'pause', server: 's1', atMs: 7_000, durationMs: 11_000 },
      { kind: 'alarm', alarm: 'NOSPACE', atMs: 17_500, durationMs: 5_000 }
    ]
  }),
  'a full queue': () => ({ maxQueueLength: 2, joiners: ['j1', 'j2', 'j3', 'j4'].map(host => joiner(host)) }),
  'claims on a live voter': random => ({
    joiners: [joiner('j1')],
    timedFaults: [500, 6_000].map(atMs => ({ kind: 'claim', host: `v${random.integer(1, 3)}`, atMs, durationMs: 0 }))
  }),
  // With its peer port blocked, only the voter's client port shows that it is alive.
  'a false report of data loss': random => ({
    joiners: [],
    timedFaults: [
      { kind: 'block-peer-port', host: 'v3', atMs: 0, durationMs: 6_000 },
      { kind: 'report-data-loss', host: 'v3', server: 's1', atMs: random.between(1_000, 2_000), durationMs: 3_000 }
    ]
  }),
  'a removal that would lose quorum': () => ({
    joiners: [],
    timedFaults: [reboot('v2', 0, 8_000), { kind: 'remove-member', host: 'v3', atMs: 2_000, durationMs: 0 }]
  }),
  'a replacement while another voter is not ready': random => ({
    joiners: [],
    timedFaults: [
      { kind: 'block-peer-port', host: 'v2', atMs: 0, durationMs: 22_000 },
      wipe('v3', random.between(1_000, 3_000))
    ]
  }),
  'claims on a pending member': () => ({
    ...faultyLearner({ partitionMs: 6_000 }),
    joiners: [joiner('j1', { startDelayMs: 1_500 })],
    timedFaults: [1_000, 5_000].map(atMs => ({ kind: 'claim', host: 'j1', atMs, durationMs: 0 }))
  }),
  // Each server's first MemberRemove is lost, so the learner is still a member, but can no longer be resumed, when the
  // impostor's requests arrive.
  'claims on a member that is being evicted': () => ({
    serverCount: 2,
    joiners: [joiner('j1', { startup: 'rollback' })],
    failpoints: ['s1', 's2'].map(server => ({
      server, call: 'Cluster.MemberRemove', nth: 1, kind: 'drop-request', durationMs: 0
    })),
    timedFaults: [{ kind: 'claim', host: 'j1', atMs: 1_500, durationMs: 0 }]
  }),
  'a k0s controller that repeats its request': () => ({
    ...faultyLearner({ partitionMs: 6_000 }),
    joiners: [joiner('j1', { client: 'k0s' }), { ...joiner('j1', { client: 'k0s', bootAtMs: 3_000 }), host: 'j2' }]
  }),
  'an overloaded etcd': () => ({
    serverCount: 1,
    joiners: [joiner('j1')],
    failpoints: [1, 2, 3].map(nth => ({
      server: 's1', call: 'Cluster.MemberAdd', nth, kind: 'overloaded', durationMs: 0
    }))
  }),
  'a promotion while most voters are unreachable': () => ({
    serverCount: 1,
    usesSingleEndpoint: true,
    joiners: [joiner('j1', { startDelayMs: 3_000 })],
    timedFaults: ['v2', 'v3'].map(to => ({ kind: 'partition', from: 's1', to, atMs: 1_500, durationMs: 7_000 }))
  }),
  'the removal of the last voter': () => ({
    initialVoterCount: 1,
    joiners: [joiner('j1', { bootAtMs: 2_000 })],
    timedFaults: [{ kind: 'remove-member', host: 'v1', atMs: 1_000, durationMs: 0 }]
  }),
  'a voter that was added manually': random => ({
    joiners: [joiner('j1', { bootAtMs: 1_000 })],
    timedFaults: [{ ...early(random), kind: 'add-voter', host: 'manual', atMs: 1 }]
  }),
  'a joiner that bootstraps its own cluster': () => ({
    serverCount: 1, startTimeoutMs: 40_000, joiners: [joiner('j1', { client: 'k0s', startup: 'split-brain' })]
  }),
  'an etcd that never loads the data': () => ({ serverCount: 1, joiners: [joiner('j1', { startup: 'hang' })] }),
  'a learner with a bad certificate': () => faultyLearner({ defect: 'bad-certificate', defectMs: PAST_TIMEOUT_MS }),
  'a learner with a blocked peer port': () => faultyLearner({ defect: 'blocked-peer-port', defectMs: PAST_TIMEOUT_MS }),
  'a learner at whose peer URL something else responds': () =>
    faultyLearner({ defect: 'other-service', defectMs: PAST_TIMEOUT_MS }),
  'a wiped voter at whose peer URL something else responds': () => ({
    joiners: [],
    timedFaults: [{ kind: 'other-service', host: 'v3', atMs: 0, durationMs: 8_000 }, wipe('v3', 1_000)]
  }),
  'a voter that hides its version, and then one that is too old': () => ({
    joiners: [joiner('j1')],
    timedFaults: [
      { kind: 'hidden-version', host: 'v2', atMs: 0, durationMs: 4_000 },
      { kind: 'old-version', host: 'v3', atMs: 2_000, durationMs: 14_000 }
    ]
  }),
  'a learner that stalls': () => faultyLearner({ partitionMs: PAST_TIMEOUT_MS }),
  'a learner that dies while its server is frozen': random => faultyLearner({
    afterProbes: random.integer(2, 4), serverFreezeMs: 2_000, downtimeMs: PAST_TIMEOUT_MS + 2_000
  }),
  // The server freezes just after creating the join lock's lease. That is its third LeaseGrant call: the first is for
  // its replica key, and the second for the key in which it publishes the dead voter's countdown.
  'a voter that recovers while cleanup takes the lock': random => ({
    initialVoterCount: 4,
    serverCount: 1,
    deadMemberTimeoutMs: 10_000,
    joiners: [],
    failpoints: [{ server: 's1', call: 'Lease.LeaseGrant', nth: 3, kind: 'freeze-after', durationMs: 2_500 }],
    timedFaults: [reboot('v4', 0, random.between(11_500, 12_500))]
  }),
  // s2 is down at first, so s1 holds the join lock. s2 cannot reach the learner and therefore accepts the report, while
  // s1 still sees the learner alive.
  'a false report of data loss for a learner': () => ({
    ...faultyLearner({ partitionMs: 8_000 }),
    serverCount: 2,
    timedFaults: [
      { kind: 'crash-server', server: 's2', atMs: 0, durationMs: 0 },
      { kind: 'partition', from: 's2', to: 'j1', atMs: 2_000, durationMs: 8_000 },
      { kind: 'report-data-loss', host: 'j1', server: 's2', atMs: 5_000, durationMs: 2_000 }
    ]
  }),
  'a learner that stalls on k0s': () => ({ ...faultyLearner({ partitionMs: 33_000 }), hasDistinctClientUrls: false }),
  // A new connection takes three round trips, which is longer than a probe may take.
  'a distant joiner': random => ({
    joiners: [joiner('j1'), joiner('j2', { bootAtMs: 1_000 })],
    distancesMs: { j1: random.between(250, 550) },
    hasDistinctClientUrls: random.chance(0.5)
  }),
  // The fault never heals, so the joins complete only through another voter.
  'an etcd that has missed a reconnection': () => ({
    serverCount: 1,
    usesSingleEndpoint: true,
    requiresAllVoters: true,
    timedFaults: [
      { kind: 'miss-reconnection', from: 'v1', to: 'v2', atMs: 0, durationMs: 0 },
      { kind: 'remove-member', host: 'v3', atMs: 1_000, durationMs: 0 }
    ]
  }),
  // The stall begins before the server registers, so that the voter has something to miss.
  'the removal of a voter while another is stalled': random => ({
    serverCount: 1,
    usesSingleEndpoint: true,
    joiners: [],
    hasDistinctClientUrls: random.chance(0.5),
    timedFaults: [
      { kind: 'stall', host: 'v3', atMs: 0, durationMs: 16_000 },
      { kind: 'remove-member', host: 'v2', atMs: 11_000, durationMs: 0 }
    ]
  }),
  'the removal of the leader': () => ({
    joiners: [],
    timedFaults: [{ kind: 'remove-member', host: 'v1', atMs: 1_000, durationMs: 0 }]
  }),
  // It outlasts the start timeout, and blocks both a new member and a replacement.
  'a standby learner': () => ({
    joiners: [joiner('j1', { bootAtMs: 1_000 })],
    timedFaults: [{ kind: 'add-standby', host: 'standby', atMs: 1, durationMs: 28_000 }, wipe('v3', 9_000)]
  }),
  // The first joiner is admitted before it, and repeats its request after a reboot.
  'an unsafe peer URL': random => ({
    joiners: [joiner('j1', { startDelayMs: 3_000 }), joiner('j2', { bootAtMs: 2_000 })],
    timedFaults: [
      { kind: 'add-unsafe-url', host: 'v2', atMs: random.between(1_000, 1_500), durationMs: 8_000 },
      reboot('j1', 2_000, 200)
    ]
  }),
  // The link is back before the lost read times out, so the first view that shows the start is a stale one.
  'a standby learner that starts during a failed read': () => ({
    serverCount: 1,
    usesSingleEndpoint: true,
    joiners: [],
    timedFaults: [
      { kind: 'add-standby', host: 'standby', atMs: 1, durationMs: 14_000 },
      { kind: 'partition', from: 's1', to: 'v1', atMs: STANDBY_START_DELAY_MS - 300, durationMs: 1_500 }
    ]
  }),
  'a replacement that has only the name of a dead voter': () => ({
    deadMemberTimeoutMs: 10_000,
    joiners: [joiner('j1', { name: 'v3', bootAtMs: 7_000 })],
    timedFaults: [{ kind: 'destroy', host: 'v3', atMs: 0, durationMs: 0 }]
  }),
  'the name of a voter that only the server cannot reach': () => ({
    serverCount: 1,
    deadMemberTimeoutMs: 10_000,
    joiners: [joiner('j1', { name: 'v3', bootAtMs: 7_000 })],
    timedFaults: [{ kind: 'partition', from: 's1', to: 'v3', atMs: 0, durationMs: 20_000 }]
  }),
  'the name of a dead voter whose removal would make no room': () => ({
    maxMembers: 2,
    deadMemberTimeoutMs: 10_000,
    joiners: [joiner('j1', { name: 'v3', bootAtMs: 7_000 })],
    timedFaults: [{ kind: 'destroy', host: 'v3', atMs: 0, durationMs: 0 }]
  }),
  // The slow link makes the first `begin` hold the join lock for long enough that the others see it.
  'the maintenance of all hosts at once': () => ({
    latencyMs: [20, 60],
    joiners: [],
    timedFaults: ['v1', 'v2', 'v3'].map((host, index) => maintenance(host, 1_500 + 400 * index, 1_000))
  }),
  'a maintenance that outlasts the timeouts for a dead voter': () => ({
    initialVoterCount: 4,
    deadMemberTimeoutMs: 10_000,
    joiners: [],
    timedFaults: [maintenance('v4', 500, 22_000), { kind: 'impersonate', host: 'v4', atMs: 8_000, durationMs: 13_000 }]
  }),
  'a maintenance while a voter is down': () => ({
    joiners: [],
    timedFaults: [reboot('v3', 0, 6_000), maintenance('v2', 2_000, 500), maintenance('v3', 4_000, 500)]
  }),
  'a maintenance that waits for an alarm and a defragmentation': () => ({
    joiners: [],
    timedFaults: [
      { kind: 'defrag', server: 's1', atMs: 500, durationMs: 6_000 },
      { kind: 'alarm', alarm: 'NOSPACE', atMs: 2_500, durationMs: 2_000 },
      maintenance('v3', 1_000, 500)
    ]
  }),
  // The second joiner holds the lock while etcd stabilizes, and has no member yet.
  'a maintenance during joins': () => ({
    requiresAllVoters: true,
    stabilizationMs: 5_000,
    joiners: [joiner('j1', { startDelayMs: 1_500 }), joiner('j2', { client: 'k0s', bootAtMs: 400 })],
    timedFaults: [maintenance('v3', 1_000, 1_000)]
  }),
  'a maintenance of two voters, and one with an outdated server': () => ({
    initialVoterCount: 2,
    joiners: [],
    timedFaults: [
      maintenance('v1', 500, 500),
      { kind: 'old-server', server: 's1', atMs: 2_000, durationMs: 3_000 },
      maintenance('v2', 3_500, 500, { allowOutage: true })
    ]
  }),
  'the restart of all hosts at once': () => ({
    joiners: [],
    timedFaults: ['v1', 'v2', 'v3'].map(host => restart(host, 1_500, 1_000))
  }),
  'a restart, a second user and a repeated begin in one turn': () => ({
    joiners: [],
    timedFaults: [
      maintenance('v3', 1_000, 3_000, { endsAfterMs: 5_500, endWaitMs: 10_000 }),
      maintenance('v3', 2_000, 500, { user: 'bob' }),
      restart('v3', 5_000, 200),
      reboot('v3', 6_400, 4_000),
      maintenance('v3', 8_500, 3_000, { staysUp: true })
    ]
  }),
  'an installer that waits for a defragmentation, and then passes in the unit\'s turn': () => ({
    joiners: [],
    timedFaults: [
      { kind: 'defrag', server: 's1', atMs: 500, durationMs: 2_000 },
      restart('v3', 1_500, 500, { isInstaller: true }),
      restart('v2', 7_000, 500, { stopDelayMs: 3_000 }),
      restart('v2', 8_500, 500, { isInstaller: true })
    ]
  })
}
