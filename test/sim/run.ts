/** One run of a plan, from the first event until all joiners are where they belong. */
import type { IRequestOp, ITxnRequest } from 'etcd3'
import { DEFAULT_POLICY } from '../../src/admission/rules/policy.ts'
import type { Policy } from '../../src/admission/rules/policy.ts'
import type { UnaryCalls } from '../../src/etcd/client/endpoint.ts'
import { KEY_PREFIX } from '../../src/etcd/client/txn-codec.ts'
import { Checker } from './checker.ts'
import type { Violation } from './checker.ts'
import type { Environment } from './endpoint.ts'
import { Random, Simulation } from './engine.ts'
import { EtcdCluster, quorum } from './etcd.ts'
import type { EtcdNode } from './etcd.ts'
import { Joiner } from './joiner.ts'
import { Network } from './network.ts'
import type { Ambush, Fault, Plan } from './plan.ts'
import { SimulatedServer } from './server.ts'

export interface Report {
  readonly violations: readonly Violation[]
  readonly unavoidable: number
  readonly steps: number
  readonly durationMs: number
  readonly counts: Checker['counts']
}

/** Shorter than by default: most of a run would be waiting otherwise. */
const POLICY: Policy = {
  ...DEFAULT_POLICY,
  startTimeoutMs: 10_000,
  stallTimeoutMs: 10_000,
  catchUpTimeoutMs: 30_000,
  replaceAfterMs: 15_000
}
/** After the last fault. */
const MUST_END_WITHIN_MS = 15 * 60_000
/** What is wrong only afterwards is seen then. */
const GOES_ON_FOR_MS = 3_000

/** @param log gets what happens, line by line */
export async function run (plan: Plan, log?: (line: string) => void): Promise<Report> {
  const simulation = new Simulation()
  const random = new Random(plan.seed * 7 + 1)
  const network = new Network(simulation)
  const { requiresAllVoters: needsEveryVoter, maxLearners, settlingMs, loadingMs, firstIndex, latencyMs, healAtMs } = plan
  const etcd = new EtcdCluster(simulation, random, network, {
    requiresAllVoters: needsEveryVoter, maxLearners, settlingMs, loadingMs, firstIndex
  })
  const say = (line: string): void => { log?.(`${(simulation.nowMs / 1_000).toFixed(3).padStart(9)} ${line}`) }
  const checker = new Checker(simulation, network, etcd, POLICY, say)
  const environment = { simulation, random, network, etcd, latencyMs }
  const isHealed = (): boolean => simulation.nowMs >= healAtMs

  const first = Array.from({ length: plan.voters }, (_, at) => `v${at + 1}`)
  etcd.begin(first)
  const joiners: Joiner[] = []
  const servers = Array.from({ length: plan.servers }, (_, at) => new SimulatedServer(environment, {
    name: `s${at + 1}`,
    endpoints: plan.hasOwnEndpoint ? [first[at % first.length]!] : first,
    policy: POLICY,
    hasClientUrls: plan.hasClientUrls,
    traps: plan.traps,
    mishapRate: plan.mishapRate,
    canFail: () => !isHealed(),
    challengeAt: peerUrl => joiners.find(({ node }) => node.peerUrl === peerUrl)?.challenge,
    onCall: (server, call, request) => {
      const writes = log === undefined ? '' : describeWrite(call, request)
      if (writes !== '') say(`${server.name}: ${writes}`)
      checker.onCall(server, call, request)
    },
    log: say
  }))
  const court = {
    onAsk: checker.onAsk.bind(checker), onAnswer: checker.onAnswer.bind(checker), log: say
  }
  const isThere = { comesAtMs: 0, manner: 'steady', startsAfterMs: 100, start: 'yes' } as const
  const hosts = [...first.map(host => ({ host, node: host, urlOf: host, ...isThere })), ...plan.joiners]
  for (const host of hosts) joiners.push(new Joiner(environment, host, servers, court, healAtMs))
  checker.joiners = joiners

  if (plan.mishapRate > 0) checker.trouble(healAtMs)
  for (const trap of plan.traps) checker.trouble(Math.min(healAtMs, trap.ms))
  const site: Site = { environment, servers, joiners, checker, say }
  for (const fault of plan.faults) simulation.after(fault.atMs, () => { strike(site, fault) })
  ambush(site, plan.ambushes, isHealed)
  const revive = (): void => {
    for (const server of servers) if (!server.process.isAlive) server.start()
    simulation.after(isHealed() ? 500 : random.between(500, 6_000), revive)
  }
  simulation.after(1_000, revive)
  simulation.after(healAtMs, () => { say('nothing fails any more') })

  let nextLookMs = healAtMs
  let doneSinceMs: number | undefined
  await simulation.run(() => {
    const { nowMs } = simulation
    if (checker.violations.length > 0) return true
    if (nowMs < nextLookMs) return false
    nextLookMs = nowMs + 250
    const { voters } = etcd
    if (voters.filter(({ id }) => etcd.nodeOf(id)?.hasData === true).length < quorum(voters.length)) {
      if (checker.unavoidable === 0) checker.violated('the quorum is kept', 'it is lost for good')
      return true
    }
    const missing = joiners.filter(joiner => !isWhereItBelongs(environment, joiner))
    doneSinceMs = missing.length > 0 ? undefined : doneSinceMs ?? nowMs
    if (doneSinceMs !== undefined) return nowMs - doneSinceMs > GOES_ON_FOR_MS
    if (nowMs - healAtMs < MUST_END_WITHIN_MS) return false
    const names = missing.map(({ plan: { host } }) => host).join(', ')
    checker.violated('every joiner becomes a voter', `${names} still wait long after the last fault`)
    return true
  })
  const { violations, unavoidable, counts } = checker
  return { violations, unavoidable, counts, steps: simulation.steps, durationMs: simulation.nowMs }
}

/** @returns nothing for a call that only reads */
function describeWrite (call: keyof UnaryCalls, request: object): string {
  if (call === 'Cluster.MemberList') return ''
  if (call !== 'KV.Txn') return `${call} ${JSON.stringify(request)}`
  const { success = [], failure = [] } = request as ITxnRequest
  const puts = [...success, ...failure].flatMap(({ request_put: put }: Partial<IRequestOp>) => put ?? [])
  return puts.map(({ key, value }) => `put ${String(key).slice(KEY_PREFIX.length)} ${String(value)}`).join('; ')
}

interface Site {
  readonly environment: Environment
  readonly servers: readonly SimulatedServer[]
  readonly joiners: readonly Joiner[]
  readonly checker: Checker
  readonly say: (line: string) => void
}

function isWhereItBelongs ({ etcd }: Environment, { node, givenUp, plan }: Joiner): boolean {
  // One with the address of another host can never start.
  if (givenUp !== undefined || plan.urlOf !== plan.host) return true
  return etcd.isInSync(node) && etcd.voters.some(({ id }) => id === node.id)
}

function strike (site: Site, fault: Fault): void {
  const { environment, servers, joiners, checker, say } = site
  const { simulation, network, etcd } = environment
  const { ms } = fault
  const server = servers.find(({ name }) => 'server' in fault && name === fault.server)
  const joiner = joiners.find(({ plan: { host } }) => 'host' in fault && host === fault.host)
  say(`fault: ${JSON.stringify(fault)}`)
  checker.trouble(ms)
  switch (fault.kind) {
    case 'crash': server?.crash(); return
    case 'stop': server?.stop(); return
    case 'freeze': server?.freeze(ms); return
    case 'freeze-joiner': joiner?.freeze(ms); return
    case 'kill-etcd': if (joiner !== undefined) etcd.end(joiner.node, 'killed'); return
    case 'cut-way':
      network.close(fault.from, fault.to)
      etcd.look()
      simulation.after(ms, () => {
        network.open(fault.from, fault.to)
        etcd.look()
      })
      return
    case 'cut-power':
      joiner?.cutPower(ms, isDispensable(site, joiner) ? fault.disk : 'kept')
      return
    case 'remove': {
      const id = joiner?.node.id
      const ready = servers.find(({ isReady, process }) => isReady && !process.isFrozen)
      if (id === undefined || !etcd.members.some(member => member.id === id) || !isDispensable(site, joiner!)) return
      checker.allowRemoval(id)
      void ready?.admission?.removeMember(id, 'an administrator wants it', 8_000)
    }
  }
}

/** Nobody can help a cluster without the data of most voters, or servers none of whose endpoints is a member. */
function isDispensable ({ environment: { etcd }, servers, checker }: Site, { node }: Joiner): boolean {
  const left = etcd.voters.filter(({ id }) => id !== node.id && etcd.nodeOf(id)?.hasData === true)
  const stays = (other: EtcdNode): boolean => {
    return other !== node && other.id !== undefined && etcd.isMember(other) && !checker.isUnwanted(other.id)
  }
  return left.length >= quorum(etcd.voters.length) && servers.every(({ options: { endpoints } }) => {
    return endpoints.some(host => stays(etcd.nodeOn(host)))
  })
}

function ambush (
  { environment, servers, joiners, say }: Site, ambushes: readonly Ambush[], isOver: () => boolean
): void {
  const { simulation, network, etcd } = environment
  const left = new Set(ambushes)
  const spring = (trap: Ambush, { id }: EtcdNode): void => {
    if (!left.delete(trap) || !etcd.members.some(member => member.id === id && member.isLearner)) return
    say(`ambush: ${JSON.stringify(trap)}`)
    if (trap.freezeMs > 0) for (const server of servers) server.freeze(trap.freezeMs)
    const joiner = joiners.find(({ plan: { host } }) => host === trap.host)
    if (trap.downMs > 0) joiner?.cutPower(trap.downMs, trap.isDataLost ? 'data-lost' : 'kept')
    if (trap.cutOffMs === 0) return
    const others = [...etcd.nodes.keys()].filter(host => host !== trap.host)
    for (const host of others) network.close(host, trap.host)
    etcd.look()
    simulation.after(trap.cutOffMs, () => {
      for (const host of others) network.open(host, trap.host)
      etcd.look()
    })
  }
  etcd.onStarted = node => {
    const trap = [...left].find(({ host }) => host === node.host)
    if (trap === undefined || isOver()) return
    const waiting = (): void => { simulation.after(trap.afterMs, () => { spring(trap, node) }) }
    if (trap.looks === 0) { waiting(); return }
    let looks = trap.looks
    for (const server of servers) server.onLook.set(node.host, () => { if (--looks === 0) waiting() })
  }
}
