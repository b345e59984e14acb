/** Sets up and runs a single scenario. */
import type { IRequestOp, ITxnRequest } from 'etcd3'
import { DEFAULT_POLICY } from '../../../src/admission/rules/policy.ts'
import type { Policy } from '../../../src/admission/rules/policy.ts'
import type { UnaryCalls } from '../../../src/etcd/client/endpoint.ts'
import { KEY_PREFIX } from '../../../src/etcd/client/txn-codec.ts'
import { InvariantChecker } from './checker.ts'
import type { Violation } from './checker.ts'
import { Random, Simulation } from './engine.ts'
import { EtcdCluster, quorum } from './etcd.ts'
import { armPromotionFaults, injectTimedFault } from './faults.ts'
import type { Testbed } from './faults.ts'
import { SimulatedJoiner, WELL_BEHAVED_JOINER } from './joiner.ts'
import { Network } from './network.ts'
import { generateScenario, hostNames } from './scenario.ts'
import type { Scenario } from './scenario.ts'
import { SimulatedServer } from './server.ts'

export interface RunReport {
  readonly violations: readonly Violation[]
  /** The number of events processed. */
  readonly steps: number
  /** The length of the run in virtual time. */
  readonly durationMs: number
  readonly changeCounts: InvariantChecker['changeCounts']
}

/** Uses shorter timeouts than the defaults, so that runs do not spend most of their time idle. */
const POLICY: Policy = {
  ...DEFAULT_POLICY,
  stallTimeoutMs: 10_000,
  catchUpTimeoutMs: 30_000,
  turnTimeoutMs: 15_000
}
/** The cluster must converge within this time after fault injection stops. */
const CONVERGENCE_TIMEOUT_MS = 15 * 60_000
const CONVERGENCE_CHECK_INTERVAL_MS = 250
/** A run continues for this long after it converges, to catch late violations. */
const COOLDOWN_MS = 3_000

/**
 * Runs a scenario until the cluster converges or an invariant is violated.
 *
 * @param onTrace called with each line of the trace
 */
export async function runScenario (scenario: Scenario, onTrace?: (line: string) => void): Promise<RunReport> {
  const testbed = createTestbed(scenario, onTrace)
  const { simulation, checker } = testbed
  scheduleFaults(testbed, scenario)
  await runUntilConverged(testbed, scenario.healAtMs)
  const { networkFaultRate, timedFaults, failpoints, promotionFaults } = scenario
  const hasFaults = networkFaultRate > 0 || [timedFaults, failpoints, promotionFaults].some(({ length }) => length > 0)
  if (!hasFaults) checker.checkQueueDrained()
  const { violations, changeCounts } = checker
  return { violations, changeCounts, steps: simulation.steps, durationMs: simulation.nowMs }
}

/** Runs the scenario of a seed. */
export async function runSeed (seed: number): Promise<RunReport> { return runScenario(generateScenario(seed)) }

function createTestbed (scenario: Scenario, onTrace: ((line: string) => void) | undefined): Testbed {
  const simulation = new Simulation()
  const random = new Random(scenario.seed * 7 + 1)
  const network = new Network(simulation)
  const etcd = new EtcdCluster(simulation, random, network, scenario)
  const environment = { simulation, random, network, etcd, latencyMs: scenario.latencyMs }
  const trace = (line: string): void => { onTrace?.(`${(simulation.nowMs / 1_000).toFixed(3).padStart(9)} ${line}`) }
  const { replaceAfterMs, deadMemberTimeoutMs, startTimeoutMs, maxMembers, maxQueueLength } = scenario
  const policy = { ...POLICY, replaceAfterMs, deadMemberTimeoutMs, startTimeoutMs, maxMembers, maxQueueLength }
  const checker = new InvariantChecker(environment, policy, trace)
  const isHealed = (): boolean => simulation.nowMs >= scenario.healAtMs

  const voterHosts = hostNames('v', scenario.initialVoterCount)
  etcd.bootstrap(voterHosts)
  const joiners: SimulatedJoiner[] = []
  const servers = hostNames('s', scenario.serverCount).map((name, index) => new SimulatedServer(environment, {
    name,
    endpoints: scenario.usesSingleEndpoint ? [voterHosts[index % voterHosts.length]!] : voterHosts,
    policy,
    isK0s: scenario.isK0s ?? false,
    hasDistinctClientUrls: scenario.hasDistinctClientUrls,
    distancesMs: scenario.distancesMs ?? {},
    failpoints: scenario.failpoints,
    networkFaultRate: scenario.networkFaultRate,
    isHealed,
    findChallenge: peerUrl => joiners.find(({ node }) => node.peerUrl === peerUrl)?.challenge,
    onCall: (server, call, request) => {
      const writes = onTrace === undefined ? '' : formatWrites(call, request)
      if (writes !== '') trace(`${name}: ${writes}`)
      checker.onCall(server, call, request)
    },
    trace
  }))
  const observer = {
    onRequest: checker.onRequest.bind(checker),
    onRollback: checker.authorizeRemoval.bind(checker),
    onResponse: checker.onResponse.bind(checker),
    trace
  }
  const voterSpecs = voterHosts.map(host => ({
    host, name: host, advertisedHost: host, ...WELL_BEHAVED_JOINER, client: scenario.initialVoterClient
  }))
  for (const spec of [...voterSpecs, ...scenario.joiners]) {
    joiners.push(new SimulatedJoiner(environment, spec, servers, observer, scenario.healAtMs))
  }
  checker.joiners = joiners
  return { ...environment, servers, joiners, checker, openTurns: new Map(), isHealed, trace }
}

function scheduleFaults (testbed: Testbed, scenario: Scenario): void {
  const { simulation, random, servers, checker, isHealed, trace } = testbed
  const { healAtMs } = scenario
  if (scenario.networkFaultRate > 0) checker.suspendFifoCheck(healAtMs)
  for (const { durationMs } of scenario.failpoints) checker.suspendFifoCheck(Math.min(healAtMs, durationMs))
  for (const fault of scenario.timedFaults) simulation.after(fault.atMs, () => { injectTimedFault(testbed, fault) })
  armPromotionFaults(testbed, scenario.promotionFaults)
  const restartDeadServers = (): void => {
    for (const server of servers) if (!server.process.isAlive) server.start()
    simulation.after(isHealed() ? 500 : random.between(500, 6_000), restartDeadServers)
  }
  simulation.after(1_000, restartDeadServers)
  simulation.after(healAtMs, () => { trace('fault injection stopped') })
}

async function runUntilConverged (testbed: Testbed, healAtMs: number): Promise<void> {
  const { simulation, etcd, joiners, checker, openTurns } = testbed
  let nextCheckMs = healAtMs
  let convergedAtMs: number | undefined
  await simulation.run(() => {
    const { nowMs } = simulation
    if (checker.violations.length > 0) return true
    if (nowMs < nextCheckMs) return false
    nextCheckMs = nowMs + CONVERGENCE_CHECK_INTERVAL_MS
    const { voters } = etcd
    if (voters.filter(({ id }) => etcd.findNode(id)?.hasData === true).length < quorum(voters.length)) {
      if (checker.unavoidableRaces === 0) checker.report('quorum-preserved', 'quorum is permanently lost')
      return true
    }
    const unfinished = joiners.filter(joiner => !isFinished(etcd, checker, joiner))
    const hasMaintenance = openTurns.size > 0 || checker.turns.current !== undefined
    convergedAtMs = unfinished.length > 0 || hasMaintenance ? undefined : convergedAtMs ?? nowMs
    if (convergedAtMs !== undefined) return nowMs - convergedAtMs > COOLDOWN_MS
    if (nowMs - healAtMs < CONVERGENCE_TIMEOUT_MS) return false
    const hosts = unfinished.map(({ spec }) => spec.host).join(', ')
    const failure = hasMaintenance ? 'a turn did not end' : `${hosts} did not join or get removed`
    checker.report('liveness', `${failure} within ${CONVERGENCE_TIMEOUT_MS / 60_000} min`)
    return true
  })
}

/** Reports whether a joiner is a healthy voter or can never become one, and is not awaiting cleanup. */
function isFinished (etcd: EtcdCluster, checker: InvariantChecker, joiner: SimulatedJoiner): boolean {
  const { node, hasGivenUp, isDestroyed, spec } = joiner
  if (isDestroyed) return etcd.voters.length <= POLICY.minVoters || etcd.voters.every(({ id }) => id !== node.id)
  // A joiner that advertises another host's address can never start etcd.
  if (spec.advertisedHost !== spec.host) return true
  if (hasGivenUp) {
    // A learner that is left behind would block every later joiner. But a k0s controller that wrongly advertises this
    // host's address is admitted and evicted forever, because it sends no challenge. Its learners are not left behind.
    const learner = etcd.members.find(({ isLearner, peerUrls }) => isLearner && peerUrls.includes(node.peerUrl))
    return learner === undefined || checker.hasEvictedAnother(joiner)
  }
  return etcd.isInSync(node) && etcd.voters.some(({ id }) => id === node.id)
}

/** Formats an etcd call for the trace. Returns an empty string for a read-only call. */
function formatWrites (call: keyof UnaryCalls, request: object): string {
  if (call === 'Cluster.MemberList' || call === 'Maintenance.Status') return ''
  if (call !== 'KV.Txn') return `${call} ${JSON.stringify(request)}`
  const { success = [], failure = [] } = request as ITxnRequest
  const puts = [...success, ...failure].flatMap(({ request_put: put }: Partial<IRequestOp>) => put ?? [])
  return puts.map(({ key, value }) => `put ${String(key).slice(KEY_PREFIX.length)} ${String(value)}`).join('; ')
}
