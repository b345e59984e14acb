/**
 * Minimized histories, each of which reaches one known way to break an invariant. A seed's own history changes with
 * every change to the product, so these keep the faults fixed, and the seed varies only the timing and the lost calls.
 */
import { DEFAULT_POLICY } from '../../../src/admission/rules/policy.ts'
import { faultyLearner, joiner, maintenance, reboot, restart } from './directed.ts'
import type { TimedFault } from './faults.ts'
import type { Scenario } from './scenario.ts'

/** How many seeds `npm run test:all` runs for each history. */
export const SEEDS_PER_HISTORY = 15

const QUIET: Omit<Scenario, 'seed'> = {
  initialVoterCount: 3,
  initialVoterClient: 'normal',
  replaceAfterMs: 15_000,
  deadMemberTimeoutMs: 0,
  startTimeoutMs: 10_000,
  maxMembers: DEFAULT_POLICY.maxMembers,
  maxQueueLength: DEFAULT_POLICY.maxQueueLength,
  serverCount: 1,
  usesSingleEndpoint: false,
  requiresAllVoters: false,
  hasDistinctClientUrls: true,
  maxLearners: 1,
  initialIndex: 5_000,
  stabilizationMs: 500,
  loadTimeMs: [50, 800],
  latencyMs: [0.2, 2],
  networkFaultRate: 0,
  healAtMs: 16_000,
  joiners: [],
  timedFaults: [],
  failpoints: [],
  promotionFaults: []
}

function stall (host: string, atMs: number): TimedFault {
  return { kind: 'stall', host, atMs, durationMs: QUIET.healAtMs - atMs }
}

function remove (host: string, atMs: number): TimedFault {
  return { kind: 'remove-member', host, atMs, durationMs: 0 }
}

/** Keyed by the expected behavior. */
export const HISTORIES: Readonly<Record<string, Partial<Scenario>>> = {
  'a lost probe does not let a stalled voter count toward a removal': {
    networkFaultRate: 0.1,
    timedFaults: [stall('v3', 0), remove('v2', 11_000)]
  },
  'a voter that stalls in an idle cluster does not count toward a removal': {
    timedFaults: [stall('v3', 2_000), remove('v2', 11_000)]
  },
  'a stalled voter without a Status does not count toward a removal': {
    hasDistinctClientUrls: false,
    networkFaultRate: 0.04,
    timedFaults: [stall('v3', 2_000), remove('v2', 11_000)]
  },
  'a voter that was cut off and has just died does not count toward a removal': {
    hasDistinctClientUrls: false,
    timedFaults: [
      { kind: 'partition', from: 'v3', to: 'v1', atMs: 1_200, durationMs: 4_800 },
      remove('v1', 1_700),
      { kind: 'kill-etcd', host: 'v3', atMs: 4_900, durationMs: 0 }
    ]
  },
  // v2 is silent only toward the server, and forms the quorum with v1.
  'a stalled voter does not count toward a replacement': {
    timedFaults: [
      { kind: 'partition', from: 's1', to: 'v2', atMs: 0, durationMs: 14_000 },
      stall('v3', 5_500),
      { kind: 'report-data-loss', host: 'v2', server: 's1', atMs: 6_000, durationMs: 4_000 }
    ]
  },
  'a learner that is cut off is not promoted when the Status of the only voter is lost': {
    ...faultyLearner({ partitionMs: 12_000 }),
    initialVoterCount: 1,
    networkFaultRate: 0.1
  },
  'a joiner keeps its turn if another server is the first to see a voter return': {
    ...faultyLearner({ afterProbes: 3, delayMs: 60, downtimeMs: 6_000 }),
    initialVoterCount: 2,
    serverCount: 2,
    latencyMs: [1, 60],
    joiners: ['j1', 'j2', 'j3', 'j4'].map((host, index) => joiner(host, { bootAtMs: 2_000 + 400 * index }))
  },
  'a joiner keeps its turn if the one ahead of it is refused': {
    isK0s: true,
    serverCount: 2,
    joiners: [
      joiner('j1', { bootAtMs: 1_500, startDelayMs: 3_000 }),
      joiner('j2', { name: 'j1', advertisedHost: 'j1', bootAtMs: 1_700 }),
      joiner('j3', { client: 'k0s', bootAtMs: 1_900 }),
      joiner('j4', { client: 'k0s', bootAtMs: 2_100 })
    ]
  },
  // Every refresh waits for v3, so the freeze separates a member list from its probes.
  'a learner that starts while its server is frozen is not evicted': {
    joiners: [joiner('j1', { bootAtMs: 1_500, startDelayMs: 10_000 })],
    timedFaults: [
      { kind: 'partition', from: 's1', to: 'v3', atMs: 3_000, durationMs: 9_000 },
      { kind: 'freeze-server', server: 's1', atMs: 11_600, durationMs: 7_500 }
    ]
  },
  'a MemberAdd that arrives after its retry has been rolled back adds no second learner': {
    maxLearners: 3,
    joiners: [
      joiner('j1', { bootAtMs: 1_500, client: 'k0s', startup: 'rollback' }),
      joiner('j2', { bootAtMs: 2_000, startDelayMs: 6_000 })
    ],
    failpoints: [{ server: 's1', call: 'Cluster.MemberAdd', nth: 1, kind: 'late', durationMs: 7_000 }]
  },
  'a cleanup is justified even if its server freezes while it sends the removal': {
    initialVoterCount: 4,
    deadMemberTimeoutMs: 10_000,
    healAtMs: 25_000,
    timedFaults: [{ kind: 'destroy', host: 'v4', atMs: 500, durationMs: 0 }],
    failpoints: [{ server: 's1', call: 'Cluster.MemberRemove', nth: 1, kind: 'freeze-before', durationMs: 8_000 }]
  },
  'a voter that is destroyed while a proven removal is in flight is not blamed on the server': {
    timedFaults: [remove('v2', 3_000), { kind: 'destroy', host: 'v3', atMs: 3_085, durationMs: 0 }]
  },
  'a server may report a full cluster while another server\'s removal takes effect': {
    serverCount: 3,
    maxMembers: 3,
    networkFaultRate: 0.1,
    timedFaults: [remove('v3', 3_000)],
    joiners: [3_000, 3_300, 3_600, 3_900].map((bootAtMs, index) => joiner(`j${index + 1}`, { bootAtMs }))
  },
  'a joiner whose name and peer URL are both taken by others is refused, and blocks no one': {
    joiners: [
      joiner('j1', { bootAtMs: 2_000 }),
      joiner('j2', { advertisedHost: 'j1', client: 'k0s' }),
      joiner('j3', { name: 'j1', bootAtMs: 1_000 })
    ]
  },
  'a learner that is seen to die while the proof waits for a dead voter is not promoted': {
    ...faultyLearner({ afterProbes: 2, delayMs: 40, downtimeMs: 5_000 }),
    initialVoterCount: 4,
    hasDistinctClientUrls: false,
    timedFaults: [reboot('v4', 800, 5_000)]
  },
  'a running voter in maintenance does not count toward a removal': {
    healAtMs: 8_000,
    timedFaults: [maintenance('v3', 500, 6_000, { staysUp: true }), remove('v2', 2_000)]
  },
  'a voter in maintenance is not removed as dead': {
    initialVoterCount: 4,
    deadMemberTimeoutMs: 10_000,
    timedFaults: [maintenance('v4', 500, 15_000)]
  },
  'a stalled voter does not count toward a maintenance': {
    healAtMs: 8_000,
    timedFaults: [{ kind: 'stall', host: 'v3', atMs: 2_000, durationMs: 6_000 }, maintenance('v2', 5_000, 500)]
  },
  // s1 releases the join lock when it stops, and s2's first attempt to adopt the learner is lost.
  'a learner that is down gets no maintenance': {
    ...faultyLearner({ downtimeMs: 3_000 }),
    healAtMs: 7_000,
    initialVoterCount: 1,
    serverCount: 2,
    failpoints: [{ server: 's2', call: 'Lease.LeaseGrant', nth: 3, kind: 'drop-request', durationMs: 0 }],
    timedFaults: [
      { kind: 'crash-server', server: 's2', atMs: 0, durationMs: 0 },
      { kind: 'stop-server', server: 's1', atMs: 2_500, durationMs: 0 },
      maintenance('j1', 2_600, 5_000, { staysUp: true })
    ]
  },
  'hosts that restart at once take turns': {
    healAtMs: 2_000,
    timedFaults: ['v1', 'v2', 'v3'].map(host => restart(host, 1_500, 1_000, { expectsTurn: true }))
  },
  'a restart whose turn is never ended holds up the next only until its lease runs out': {
    healAtMs: 3_000,
    timedFaults: [restart('v3', 1_500, 500, { skipsEnd: true }), restart('v2', 2_500, 500, { expectsTurn: true })]
  },
  'a voter that is about to restart does not count toward a removal': {
    healAtMs: 4_000,
    timedFaults: [restart('v3', 1_500, 500, { stopDelayMs: 3_000 }), remove('v2', 2_500)]
  },
  'a restart passes in an operator\'s turn, and leaves it in place': {
    healAtMs: 4_000,
    timedFaults: [maintenance('v3', 1_500, 6_000, { staysUp: true }), restart('v3', 2_500, 500, { expectsTurn: true })]
  },
  'a second user waits for the turn': {
    healAtMs: 4_000,
    timedFaults: [maintenance('v3', 1_500, 2_000), maintenance('v3', 2_500, 500, { user: 'bob' })]
  },
  'a waiting end spares a repeated begin': {
    healAtMs: 5_000,
    timedFaults: [
      maintenance('v3', 1_500, 4_000, { endsAfterMs: 200, endWaitMs: 10_000 }),
      maintenance('v3', 3_500, 5_000, { staysUp: true })
    ]
  },
  'an end that could not reach etcd spares a repeated begin': {
    serverCount: 2,
    timedFaults: [
      maintenance('v3', 1_500, 1_500, { staysUp: true, server: 's1', endWaitMs: 30_000 }),
      { kind: 'partition', from: 's1', to: '*', atMs: 2_800, durationMs: 13_000 },
      maintenance('v3', 14_000, 12_000, { staysUp: true, server: 's2' })
    ]
  },
  // v3 responds, but is too far behind for its first turn to end.
  'a waiting end spares the turn of a second restart': {
    healAtMs: 8_000,
    timedFaults: [
      restart('v3', 1_500, 500),
      { kind: 'stall', host: 'v3', atMs: 1_900, durationMs: 4_000 },
      restart('v3', 4_000, 500, { stopDelayMs: 8_000 })
    ]
  }
}

/**
 * Returns a history as a scenario.
 * @throws Error if there is no history with that name
 */
export function loadHistory (name: string, seed: number): Scenario {
  const history = HISTORIES[name]
  if (history === undefined) throw new Error(`unknown history "${name}". See test/tools/sim/histories.ts`)
  return { ...QUIET, ...history, seed }
}
