/**
 * The harness for differential tests of the etcd model (test/tools/sim/etcd.ts). Virtual time follows the wall
 * clock, so the model and a real cluster receive each operation at the same moment.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { createEndpoint } from '../../../src/etcd/client/endpoint.ts'
import type { Endpoint, UnaryCalls } from '../../../src/etcd/client/endpoint.ts'
import { fail, isOutcomeUnknown, isStarted } from '../../../src/lib/etcd.ts'
import type { EtcdResult, Member } from '../../../src/lib/etcd.ts'
import { Random, Simulation } from '../../tools/sim/engine.ts'
import { EtcdCluster } from '../../tools/sim/etcd.ts'
import type { EtcdNode, NodeExitCause } from '../../tools/sim/etcd.ts'
import { Network } from '../../tools/sim/network.ts'
import { startMember } from '../../support/etcd.ts'
import type { TestMember } from '../../support/etcd.ts'
import { until } from '../../support/until.ts'

/** A simulated node and the real etcd process that corresponds to it. */
export interface Host {
  readonly name: string
  readonly peerUrl: string
  readonly clientUrl: string
  readonly endpoint: Endpoint
  readonly node: EtcdNode
  process: TestMember | undefined
  /** The reason the simulated node exited. */
  exitCause: NodeExitCause | undefined
  /** The host's most recent member ID in each cluster. */
  ids: { readonly simulated: string, readonly real: string }
}

/** The outcome of one call in each cluster: `ok`, `UNKNOWN_OUTCOME`, or the kind of failure. */
export interface Outcomes {
  readonly simulated: string
  readonly real: string
}

export interface ClusterPairOptions {
  readonly binary: string
  readonly requiresAllVoters: boolean
  readonly voterCount: number
  /** A loopback address that no other cluster uses, so that fixed ports cannot conflict. */
  readonly address: string
  readonly seed: number
}

/** The outcome of a call that may or may not take effect, such as after a timeout. */
export const UNKNOWN_OUTCOME = 'unknown-outcome'

const HOST_NAMES = ['a', 'b', 'c', 'd', 'e']
const UNASSIGNED_MEMBER_ID = '4711'
/** etcd rejects membership changes until the voters have been connected for this long. */
const STABILIZATION_MS = 5_000
/** No call is sent within this margin of the end of a stabilization period, because its outcome would be racy. */
const RACE_MARGIN_MS = 500
/** An idle cluster responds immediately or, without quorum, not at all. */
const DEFAULT_TIMEOUT = { timeoutMs: 5_000 }
const SHORT_TIMEOUT = { timeoutMs: 1_000 }
const COMPARE_INTERVAL_MS = 150
const CONVERGENCE_TIMEOUT_MS = 30_000
/** Makes the log long enough that a few extra entries do not affect whether a learner counts as in sync. */
const INITIAL_ENTRIES = 100
const PUT = { success: [{ request_put: { key: Buffer.from('key'), value: Buffer.from('value') } }] }
const EXIT_PATTERNS: ReadonlyArray<readonly [RegExp, NodeExitCause]> = [
  [/the member has been permanently removed from the cluster/, 'MemberRemoved'],
  [/is out of range \[lastIndex/, 'RaftLogLost'],
  [/error validating peerURLs/, 'MembershipChanged']
]
const PEER_EVENT_PATTERN = /"(peer became \w+|removed remote peer)\b.*?peer-id":"(\w+)"/g

/** A simulated cluster and a real cluster that run in lockstep. */
export class ClusterPair {
  readonly hosts: readonly Host[]
  readonly model: EtcdCluster
  readonly #options: ClusterPairOptions
  readonly #directory: string
  readonly #simulation = new Simulation()
  readonly #teardowns: Array<() => unknown> = []
  /** The wall-clock time of virtual time 0. It is a whole second because etcd hashes Unix time into member IDs. */
  #epochMs = 0
  /** The wall-clock intervals during which peer connections opened or closed. */
  readonly #connectionChanges: Array<readonly [fromMs: number, toMs: number]> = []
  /** The comma-separated names of the hosts that were running when the clusters last converged. */
  #runningHosts = ''

  private constructor (options: ClusterPairOptions, directory: string) {
    this.#options = options
    this.#directory = directory
    this.model = new EtcdCluster(this.#simulation, new Random(options.seed), new Network(this.#simulation), {
      requiresAllVoters: options.requiresAllVoters,
      maxLearners: 1,
      stabilizationMs: STABILIZATION_MS,
      loadTimeMs: [50, 300],
      initialIndex: INITIAL_ENTRIES
    })
    this.hosts = HOST_NAMES.map((name, index) => {
      const peerUrl = `http://${options.address}:${2501 + index}`
      const clientUrl = `http://${options.address}:${2401 + index}`
      const endpoint = createEndpoint(clientUrl, {})
      this.#teardowns.push(() => { endpoint.close() })
      const node = Object.assign(this.model.ensureNode(name), { peerUrl, clientUrl })
      const ids = { simulated: UNASSIGNED_MEMBER_ID, real: UNASSIGNED_MEMBER_ID }
      return { name, peerUrl, clientUrl, endpoint, node, process: undefined, exitCause: undefined, ids }
    })
  }

  /** Bootstraps both clusters and waits until they accept membership changes. */
  static async start (options: ClusterPairOptions): Promise<ClusterPair> {
    const pair = new ClusterPair(options, await mkdtemp(join(tmpdir(), 'lockkeeper-differential-')))
    try {
      await pair.#bootstrap(pair.hosts.slice(0, options.voterCount))
      return pair
    } catch (error) {
      await pair.close()
      throw error
    }
  }

  async #bootstrap (voters: readonly Host[]): Promise<void> {
    const initialCluster = voters.map(({ name, peerUrl }) => `${name}=${peerUrl}`)
    for (const host of voters) host.process = await this.#launch(host, initialCluster, 'new')
    await Promise.all(voters.map(async ({ process }) => process?.ready()))
    const { endpoint } = voters[0]!
    const put = async (): Promise<unknown> => endpoint.unary('KV.Txn', PUT, DEFAULT_TIMEOUT)
    await Promise.all(Array.from({ length: INITIAL_ENTRIES }, put))
    this.#epochMs = Math.floor(Date.now() / 1_000) * 1_000
    this.model.bootstrap(voters.map(({ name }) => name))
    for (const host of voters) host.node.onExit = cause => { host.exitCause = cause }
    const list = await endpoint.unary('Cluster.MemberList', {}, DEFAULT_TIMEOUT)
    if (!list.ok) throw new Error(`cannot list members: ${list.failure.message}`)
    for (const host of voters) {
      const { ID } = list.value.members.find(({ name }) => name === host.name)!
      host.ids = { simulated: host.node.id!, real: ID }
    }
    await this.waitForConvergence()
    if (voters.length > 1) await this.waitForStabilization()
  }

  async close (): Promise<void> {
    for (const teardown of this.#teardowns.reverse()) await teardown()
    await rm(this.#directory, { recursive: true, force: true })
  }

  // --- Operations on both clusters ---

  /**
   * Sends an RPC to the same host in both clusters.
   *
   * @param buildRequest called once for each cluster, because their member IDs differ
   */
  async send<C extends keyof UnaryCalls> (
    via: Host, call: C, buildRequest: (cluster: 'simulated' | 'real') => UnaryCalls[C][0], options = DEFAULT_TIMEOUT
  ): Promise<Outcomes> {
    await this.#avoidTimingRaces()
    await this.#syncClock()
    let simulated: EtcdResult<unknown> | undefined
    const deadlineMs = this.#simulation.nowMs + options.timeoutMs
    this.model.handle(via.node, call, buildRequest('simulated'), deadlineMs, result => { simulated ??= result })
    this.#simulation.after(options.timeoutMs, () => { simulated ??= fail('ambiguous', 'timed out') })
    const real = await via.endpoint.unary(call, buildRequest('real'), options)
    while (simulated === undefined) {
      await sleep(5)
      await this.#syncClock()
    }
    if (call === 'Cluster.MemberAdd') {
      this.#recordMemberIds(simulated, real)
      if (real.ok) await this.#persistCommitIndex(via)
    }
    return { simulated: classifyOutcome(simulated), real: classifyOutcome(real) }
  }

  /**
   * Appends an entry, as Lockkeeper does after every membership change. etcd persists its commit index only with the
   * next entry, so a killed member could otherwise forget that the last entry was committed.
   */
  async #persistCommitIndex (host: Host): Promise<void> {
    // A leader that has just lost quorum still persists the entry, but never responds.
    await this.send(host, 'KV.Txn', () => PUT, SHORT_TIMEOUT)
  }

  /** Writes enough entries for a stopped learner to fall out of sync. */
  async writeEntries (via: Host): Promise<Outcomes> {
    const put = async (): Promise<Outcomes> => this.send(via, 'KV.Txn', () => PUT)
    let outcomes = await put()
    for (let count = 1; count < INITIAL_ENTRIES / 4 && outcomes.real === 'ok'; count++) outcomes = await put()
    return outcomes
  }

  #recordMemberIds (simulated: EtcdResult<unknown>, real: EtcdResult<unknown>): void {
    if (!simulated.ok || !real.ok) return
    const [simulatedMember, realMember] = [simulated, real].map(({ value }) => {
      return (value as { member: { ID: string, peerURLs: string[] } }).member
    })
    const host = this.hosts.find(({ peerUrl }) => peerUrl === realMember!.peerURLs[0])
    if (host !== undefined) host.ids = { simulated: simulatedMember!.ID, real: realMember!.ID }
  }

  /** Starts etcd on the host's existing disk, with the current members in `--initial-cluster`. */
  async startEtcd (host: Host): Promise<void> {
    await this.#syncClock()
    const urls = this.model.members.map(({ peerUrls: [url = ''] }) => url)
    // etcd rejects an --initial-cluster that omits the local member.
    if (!urls.includes(host.peerUrl)) urls.push(host.peerUrl)
    host.exitCause = undefined
    this.model.start(host.node, host.name, host.peerUrl, urls, cause => { host.exitCause = cause })
    const initialCluster = urls.map(url => `${this.#findHostName([url])}=${url}`)
    host.process = await this.#launch(host, initialCluster, 'existing')
  }

  async killEtcd (host: Host): Promise<void> {
    if (this.model.hasLeader(host.node) && !this.model.isLearner(host.node)) await this.#persistCommitIndex(host)
    await this.#syncClock()
    this.model.terminate(host.node, 'Killed')
    await host.process?.kill9()
  }

  async wipeDisk (host: Host): Promise<void> {
    host.node.hasData = false
    await rm(join(this.#directory, host.name), { recursive: true, force: true })
  }

  async #launch (
    { name, peerUrl, clientUrl }: Host, initialCluster: readonly string[], state: 'new' | 'existing'
  ): Promise<TestMember> {
    return startMember({ teardown: callback => this.#teardowns.push(callback) }, {
      name,
      peerUrl,
      clientUrl,
      initialCluster,
      state,
      binary: this.#options.binary,
      dataDir: join(this.#directory, name),
      // Reduce the load of running about a hundred processes. Killing a process does not lose unsynced writes.
      extraArgs: ['--unsafe-no-fsync', '--heartbeat-interval=200']
    })
  }

  // --- Timing ---

  /** Advances virtual time to the wall clock. */
  async #syncClock (): Promise<void> {
    let isCaughtUp = false
    const lagMs = Date.now() - this.#epochMs - this.#simulation.nowMs
    if (lagMs <= 0) return
    this.#simulation.after(lagMs, () => { isCaughtUp = true })
    await this.#simulation.run(() => isCaughtUp)
  }

  /** Waits until every peer connection is older than etcd's stabilization period. */
  async waitForStabilization (): Promise<void> {
    const [, lastChangeMs] = this.#connectionChanges.at(-1)!
    await sleep(Math.max(0, lastChangeMs + STABILIZATION_MS + RACE_MARGIN_MS - Date.now()))
  }

  /** Waits until a small timing difference between the clusters cannot change the outcome of a call. */
  async #avoidTimingRaces (): Promise<void> {
    const isNearThreshold = ([fromMs, toMs]: readonly [number, number]): boolean => {
      const thresholdMs = Date.now() - STABILIZATION_MS
      return fromMs < thresholdMs + RACE_MARGIN_MS && toMs > thresholdMs - RACE_MARGIN_MS
    }
    // Member IDs depend on the current second, so both clusters must handle the call within the same second.
    while (this.#connectionChanges.some(isNearThreshold) || Date.now() % 1_000 > 900) await sleep(20)
  }

  /**
   * Waits until the model is quiescent and both clusters are in the same state.
   *
   * @throws Error with both states if they still differ after the timeout
   */
  async waitForConvergence (): Promise<void> {
    const startedAtMs = Date.now()
    let states = { simulated: '', real: '' }
    await until('the clusters converge', async () => {
      await this.#syncClock()
      if (!this.#isModelQuiescent()) { states = { simulated: 'not quiescent', real: '' }; return false }
      // Poll slowly, because many clusters run concurrently and each comparison is expensive.
      await sleep(COMPARE_INTERVAL_MS)
      await this.#syncClock()
      const real = await this.#describeRealCluster()
      states = { simulated: this.#describeModel(), real }
      return states.simulated === real
    }, CONVERGENCE_TIMEOUT_MS).catch((cause: unknown) => {
      throw new Error(`the clusters diverged\nsimulated:\n${states.simulated}\nreal:\n${states.real}`, { cause })
    })
    const runningHosts = this.hosts.filter(({ node }) => node.isUp).map(({ name }) => name).join()
    if (runningHosts !== this.#runningHosts) this.#connectionChanges.push([startedAtMs, Date.now()])
    this.#runningHosts = runningHosts
  }

  /** Reports whether the model has no startup, exit, election or catch-up in progress. */
  #isModelQuiescent (): boolean {
    const { leader, members } = this.model
    if (this.hosts.some(({ node }) => node.isUp && (node.id === undefined || this.model.isExiting(node)))) return false
    if (leader === undefined) return !this.hosts.some(({ node }) => this.model.canLead(node))
    return this.hosts.every(({ node }) => {
      const member = members.find(({ id }) => id === node.id)
      return !node.isUp || (this.model.isInSync(node) && member !== undefined && isStarted(member))
    })
  }

  // --- Observable state, formatted as one line per host ---

  #describeModel (): string {
    const { model } = this
    return this.hosts.map(({ name, node, exitCause }) => {
      if (!node.isUp) return `${name}: ${exitCause ?? 'down'}`
      if (!node.servesClients) return `${name}: unresponsive`
      const members = model.localMembers(node)
      const peers = members.filter(({ id }) => id !== node.id && model.findNode(id)?.isUp === true)
      return formatHostState(name, {
        leader: this.hosts.find(({ ids }) => ids.simulated === node.leader),
        peers: peers.map(({ peerUrls }) => this.#findHostName(peerUrls)),
        members: model.isLearner(node) ? undefined : members.map(member => this.#formatMember(member))
      })
    }).join('\n')
  }

  async #describeRealCluster (): Promise<string> {
    const lines = await Promise.all(this.hosts.map(async ({ name, process, endpoint }) => {
      if (process === undefined) return `${name}: down`
      if (!process.running) {
        return `${name}: ${EXIT_PATTERNS.find(([pattern]) => pattern.test(process.log()))?.[1] ?? 'Killed'}`
      }
      const status = await endpoint.unary('Maintenance.Status', {}, SHORT_TIMEOUT)
      if (!status.ok) return `${name}: unresponsive`
      const leader = this.hosts.find(({ ids }) => ids.real === status.value.leader)
      if (leader?.name === name) this.#moveModelLeader(leader)
      const list = await endpoint.unary('Cluster.MemberList', {}, SHORT_TIMEOUT)
      return formatHostState(name, {
        leader,
        peers: this.#parseConnectedPeers(process.log()),
        members: list.ok
          ? list.value.members.map(({ name, peerURLs: peerUrls, isLearner }) => {
              return this.#formatMember({ name, peerUrls, isLearner })
            })
          : undefined
      })
    }))
    return lines.join('\n')
  }

  /** Makes the model follow the real cluster's leader, because election results are nondeterministic. */
  #moveModelLeader ({ node }: Host): void {
    const { leader } = this.model
    if (leader === undefined || leader === node) return
    this.model.handle(leader, 'Maintenance.MoveLeader', { targetID: node.id! }, Infinity, () => undefined)
  }

  #parseConnectedPeers (log: string): string[] {
    const connectedIds = new Set<string>()
    for (const [, event, id = ''] of log.matchAll(PEER_EVENT_PATTERN)) {
      if (event === 'peer became active') connectedIds.add(id)
      else connectedIds.delete(id)
    }
    // etcd may log "peer became active" for a member that has already been removed.
    const members = this.hosts.filter(({ ids }) => this.model.members.some(({ id }) => id === ids.simulated))
    return members.filter(({ ids }) => connectedIds.has(BigInt(ids.real).toString(16))).map(({ name }) => name)
  }

  #findHostName ([url]: readonly string[]): string {
    return this.hosts.find(({ peerUrl }) => peerUrl === url)?.name ?? '?'
  }

  #formatMember ({ name, peerUrls, isLearner }: Pick<Member, 'name' | 'peerUrls' | 'isLearner'>): string {
    return `${this.#findHostName(peerUrls)}${name === '' ? ' unstarted' : ''}${isLearner ? ' learner' : ''}`
  }
}

interface HostState {
  readonly leader: Host | undefined
  readonly peers: readonly string[]
  /** Undefined for a learner, which does not serve MemberList. */
  readonly members: readonly string[] | undefined
}

function formatHostState (name: string, { leader, peers, members }: HostState): string {
  const membership = members === undefined ? 'learner' : `members: ${members.toSorted().join(', ')}`
  return `${name}: ${membership}; leader: ${leader?.name ?? 'none'}; connected to: ${peers.toSorted().join(', ')}`
}

/** Reduces a result to a comparable outcome. Client and server timeouts are merged, because either may fire first. */
function classifyOutcome (result: EtcdResult<unknown>): string {
  if (result.ok) return 'ok'
  return isOutcomeUnknown(result.failure) ? UNKNOWN_OUTCOME : result.failure.kind
}
