/**
 * One cluster twice: simulated by test/sim/etcd.ts, and of real etcd processes. Both get the same calls at the same
 * time, for virtual time follows the clock.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { fail, isOutcomeUnknown } from '../../src/admission/ports.ts'
import type { EtcdResult } from '../../src/admission/ports.ts'
import { isStarted } from '../../src/admission/rules/types.ts'
import type { Member } from '../../src/admission/rules/types.ts'
import { createEndpoint } from '../../src/etcd/client/endpoint.ts'
import type { Endpoint, UnaryCalls } from '../../src/etcd/client/endpoint.ts'
import { Random, Simulation } from '../sim/engine.ts'
import { EtcdCluster } from '../sim/etcd.ts'
import type { End, EtcdNode } from '../sim/etcd.ts'
import { Network } from '../sim/network.ts'
import { startMember } from './etcd.ts'
import type { TestMember } from './etcd.ts'
import { until } from './until.ts'

export interface Host {
  readonly name: string
  readonly peerUrl: string
  readonly clientUrl: string
  readonly endpoint: Endpoint
  readonly node: EtcdNode
  process: TestMember | undefined
  /** Why the simulated etcd has ended. */
  end: End | undefined
  /** The IDs that its member was last given. Nobody has these at first. */
  ids: { readonly simulated: string, readonly real: string }
}

/** What the two have answered: `ok`, or the kind of the failure. */
export interface Answers {
  readonly simulated: string
  readonly real: string
}

export interface TwinsOptions {
  readonly binary: string
  readonly requiresAllVoters: boolean
  readonly voters: number
  /** On loopback, and used by no other cluster: all ports of it are free. */
  readonly address: string
  readonly seed: number
}

/** Instead of the kind of a failure: whether the request has done anything, or will, is not known. */
export const UNANSWERED = 'unanswered'

const NAMES = ['a', 'b', 'c', 'd', 'e']
/** etcd wants voters to have been connected for so long. */
const SETTLING_MS = 5_000
/** Nothing is asked when it cannot be known on which side of that limit a connection is. */
const DOUBT_MS = 500
/** A cluster that has settled answers at once or, without a quorum, never. */
const LIMIT = { timeoutMs: 5_000 }
const SHORT_LIMIT = { timeoutMs: 1_000 }
const LOOK_EVERY_MS = 150
const SETTLED_WITHIN_MS = 30_000
/** In a log as long as this, few entries make no difference to how far a learner has come. */
const FIRST_ENTRIES = 100
const PUT = { success: [{ request_put: { key: Buffer.from('key'), value: Buffer.from('value') } }] }
const ENDS: ReadonlyArray<readonly [RegExp, End]> = [
  [/the member has been permanently removed from the cluster/, 'removed'],
  [/is out of range \[lastIndex/, 'log-lost'],
  [/error validating peerURLs/, 'membership-changed']
]

const PEER_CHANGED = /"(peer became \w+|removed remote peer)\b.*?peer-id":"(\w+)"/g

export class Twins {
  readonly hosts: readonly Host[]
  readonly model: EtcdCluster
  readonly #options: TwinsOptions
  readonly #directory: string
  readonly #simulation = new Simulation()
  readonly #teardowns: Array<() => unknown> = []
  /** When virtual time began: at a full second, for etcd makes IDs from seconds. */
  #epochMs = 0
  /** Connections have begun or ended some time between each two. */
  readonly #changes: Array<readonly [number, number]> = []
  #up = ''

  private constructor (options: TwinsOptions, directory: string) {
    this.#options = options
    this.#directory = directory
    this.model = new EtcdCluster(this.#simulation, new Random(options.seed), new Network(this.#simulation), {
      requiresAllVoters: options.requiresAllVoters,
      maxLearners: 1,
      settlingMs: SETTLING_MS,
      loadingMs: [50, 300],
      firstIndex: FIRST_ENTRIES
    })
    this.hosts = NAMES.map((name, at) => {
      const peerUrl = `http://${options.address}:${2501 + at}`
      const clientUrl = `http://${options.address}:${2401 + at}`
      const endpoint = createEndpoint(clientUrl, {})
      this.#teardowns.push(() => { endpoint.close() })
      const node = Object.assign(this.model.nodeOn(name), { peerUrl, clientUrl })
      const ids = { simulated: '4711', real: '4711' }
      return { name, peerUrl, clientUrl, endpoint, node, process: undefined, end: undefined, ids }
    })
  }

  static async start (options: TwinsOptions): Promise<Twins> {
    const twins = new Twins(options, await mkdtemp(join(tmpdir(), 'lockkeeper-twins-')))
    try {
      await twins.#begin(twins.hosts.slice(0, options.voters))
      return twins
    } catch (error) {
      await twins.close()
      throw error
    }
  }

  async #begin (first: readonly Host[]): Promise<void> {
    const cluster = first.map(({ name, peerUrl }) => `${name}=${peerUrl}`)
    for (const host of first) host.process = await this.#launch(host, cluster, 'new')
    await Promise.all(first.map(async ({ process }) => process?.ready()))
    const { endpoint } = first[0]!
    await Promise.all(Array.from({ length: FIRST_ENTRIES }, async () => endpoint.unary('KV.Txn', PUT, LIMIT)))
    this.#epochMs = Math.floor(Date.now() / 1_000) * 1_000
    this.model.begin(first.map(({ name }) => name))
    for (const host of first) host.node.onEnd = end => { host.end = end }
    const list = await endpoint.unary('Cluster.MemberList', {}, LIMIT)
    if (!list.ok) throw new Error(list.failure.message)
    for (const host of first) {
      const { ID } = list.value.members.find(({ name }) => name === host.name)!
      host.ids = { simulated: host.node.id!, real: ID }
    }
    await this.settled()
    if (first.length > 1) await this.connectedForLong()
  }

  async close (): Promise<void> {
    for (const end of this.#teardowns.reverse()) await end()
    await rm(this.#directory, { recursive: true, force: true })
  }

  // --- what is done to both ---

  /** @param requestFor gets the ID of a host's member */
  async ask<C extends keyof UnaryCalls> (
    via: Host, call: C, requestFor: (idOf: (host: Host) => string) => UnaryCalls[C][0], limit = LIMIT
  ): Promise<Answers> {
    await this.#untilNoDoubt()
    await this.#catchUp()
    let simulated: EtcdResult<unknown> | undefined
    const untilMs = this.#simulation.nowMs + limit.timeoutMs
    const request = requestFor(({ ids }) => ids.simulated)
    this.model.ask(via.node, call, request, untilMs, result => { simulated ??= result })
    this.#simulation.after(limit.timeoutMs, () => { simulated ??= fail('ambiguous', 'no answer') })
    const real = await via.endpoint.unary(call, requestFor(({ ids }) => ids.real), limit)
    while (simulated === undefined) {
      await pause(5)
      await this.#catchUp()
    }
    if (call === 'Cluster.MemberAdd') {
      this.#noteIds(simulated, real)
      if (real.ok) await this.#save(via)
    }
    return { simulated: kindOf(simulated), real: kindOf(real) }
  }

  /**
   * Only with its next entry does etcd save that the last one was committed; a killed one may not know it. Lockkeeper
   * writes after each change, too.
   */
  async #save (host: Host): Promise<void> {
    // A leader that has just lost its quorum still saves the entry, and does not answer.
    await this.ask(host, 'KV.Txn', () => PUT, SHORT_LIMIT)
  }

  /** Makes the log so much longer that a learner which is down falls behind. */
  async write (via: Host): Promise<Answers> {
    const write = async (): Promise<Answers> => this.ask(via, 'KV.Txn', () => PUT)
    let answers = await write()
    for (let at = 1; at < FIRST_ENTRIES / 4 && answers.real === 'ok'; at++) answers = await write()
    return answers
  }

  #noteIds (simulated: EtcdResult<unknown>, real: EtcdResult<unknown>): void {
    if (!simulated.ok || !real.ok) return
    const [ours, theirs] = [simulated, real].map(({ value }) => {
      return (value as { member: { ID: string, peerURLs: string[] } }).member
    })
    const host = this.hosts.find(({ peerUrl }) => peerUrl === theirs!.peerURLs[0])
    if (host !== undefined) host.ids = { simulated: ours!.ID, real: theirs!.ID }
  }

  /** Starts etcd with the disk that it has, and with the present members in `--initial-cluster`. */
  async startEtcd (host: Host): Promise<void> {
    await this.#catchUp()
    const urls = this.model.members.map(({ peerUrls: [url = ''] }) => url)
    // Without itself in it, etcd does not even try.
    if (!urls.includes(host.peerUrl)) urls.push(host.peerUrl)
    host.end = undefined
    this.model.start(host.node, host.name, host.peerUrl, urls, end => { host.end = end })
    const cluster = urls.map(url => `${this.hosts.find(({ peerUrl }) => peerUrl === url)!.name}=${url}`)
    host.process = await this.#launch(host, cluster, 'existing')
  }

  async killEtcd (host: Host): Promise<void> {
    if (this.model.serves(host.node) && !this.model.isLearner(host.node)) await this.#save(host)
    await this.#catchUp()
    this.model.end(host.node, 'killed')
    await host.process?.kill9()
  }

  async wipeDisk (host: Host): Promise<void> {
    host.node.hasData = false
    await rm(join(this.#directory, host.name), { recursive: true, force: true })
  }

  async #launch ({ name, peerUrl, clientUrl }: Host, initialCluster: readonly string[], state: 'new' | 'existing'):
  Promise<TestMember> {
    return startMember({ teardown: end => this.#teardowns.push(end) }, {
      name,
      peerUrl,
      clientUrl,
      initialCluster,
      state,
      binary: this.#options.binary,
      dataDir: join(this.#directory, name),
      // A killed process loses nothing by the first; the second saves time on a machine that runs a hundred of them.
      extraArgs: ['--unsafe-no-fsync', '--heartbeat-interval=200']
    })
  }

  // --- time ---

  async #catchUp (): Promise<void> {
    let isThere = false
    const leftMs = Date.now() - this.#epochMs - this.#simulation.nowMs
    if (leftMs <= 0) return
    this.#simulation.after(leftMs, () => { isThere = true })
    await this.#simulation.run(() => isThere)
  }

  /** Waits until etcd counts all that are connected. */
  async connectedForLong (): Promise<void> {
    const [, lastMs] = this.#changes.at(-1)!
    await pause(Math.max(0, lastMs + SETTLING_MS + DOUBT_MS - Date.now()))
  }

  async #untilNoDoubt (): Promise<void> {
    const isInDoubt = ([fromMs, toMs]: readonly [number, number]): boolean => {
      const limitMs = Date.now() - SETTLING_MS
      return fromMs < limitMs + DOUBT_MS && toMs > limitMs - DOUBT_MS
    }
    // IDs are made from seconds.
    while (this.#changes.some(isInDoubt) || Date.now() % 1_000 > 900) await pause(20)
  }

  /** Waits until nothing is under way any more, and both look alike. */
  async settled (): Promise<void> {
    const beganAtMs = Date.now()
    let views = { simulated: '', real: '' }
    await until('both are alike', async () => {
      await this.#catchUp()
      if (!this.#isCalm()) { views = { simulated: 'not settled', real: '' }; return false }
      // To look costs more than to wait: many clusters run at once.
      await pause(LOOK_EVERY_MS)
      await this.#catchUp()
      const real = await this.#realView()
      views = { simulated: this.#simulatedView(), real }
      return views.simulated === real
    }, SETTLED_WITHIN_MS).catch(() => {
      throw new Error(`the clusters differ\nsimulated:\n${views.simulated}\nreal:\n${views.real}`)
    })
    const up = this.hosts.filter(({ node }) => node.isUp).map(({ name }) => name).join()
    if (up !== this.#up) this.#changes.push([beganAtMs, Date.now()])
    this.#up = up
  }

  #isCalm (): boolean {
    const { leader, members } = this.model
    if (this.hosts.some(({ node }) => node.isUp && (node.id === undefined || this.model.isEnding(node)))) return false
    if (leader === undefined) return !this.hosts.some(({ node }) => this.model.canLead(node))
    return this.hosts.every(({ node }) => {
      const member = members.find(({ id }) => id === node.id)
      return !node.isUp || (this.model.isInSync(node) && member !== undefined && isStarted(member))
    })
  }

  // --- what each host shows: whether it runs, its leader, whom it is connected to, and the members it knows ---

  #simulatedView (): string {
    const { model } = this
    return this.hosts.map(({ name, node, end }) => {
      if (!node.isUp) return `${name}: ${end ?? 'down'}`
      if (!node.answersClients) return `${name}: silent`
      const members = model.membersAt(node)
      const peers = members.filter(({ id }) => id !== node.id && model.nodeOf(id)?.isUp === true)
      return describe(name, {
        leader: this.hosts.find(({ ids }) => ids.simulated === node.leader),
        peers: peers.map(({ peerUrls }) => this.#nameAt(peerUrls)),
        members: model.isLearner(node) ? undefined : members.map(member => this.#describeMember(member))
      })
    }).join('\n')
  }

  async #realView (): Promise<string> {
    const views = await Promise.all(this.hosts.map(async ({ name, process, endpoint, ids }) => {
      if (process === undefined) return `${name}: down`
      if (!process.running) return `${name}: ${ENDS.find(([words]) => words.test(process.log()))?.[1] ?? 'killed'}`
      const status = await endpoint.unary('Maintenance.Status', {}, SHORT_LIMIT)
      if (!status.ok) return `${name}: silent`
      const leader = this.hosts.find(({ ids }) => ids.real === status.value.leader)
      if (leader?.ids === ids) this.#follow(leader)
      const list = await endpoint.unary('Cluster.MemberList', {}, SHORT_LIMIT)
      return describe(name, {
        leader,
        peers: this.#connectedTo(process.log()),
        members: list.ok
          ? list.value.members.map(({ name, peerURLs: peerUrls, isLearner }) => {
              return this.#describeMember({ name, peerUrls, isLearner })
            })
          : undefined
      })
    }))
    return views.join('\n')
  }

  /** Who is elected is chance. */
  #follow ({ node }: Host): void {
    const { leader } = this.model
    if (leader === undefined || leader === node) return
    this.model.ask(leader, 'Maintenance.MoveLeader', { targetID: node.id! }, Infinity, () => undefined)
  }

  #connectedTo (log: string): string[] {
    const connected = new Set<string>()
    for (const [, what, id = ''] of log.matchAll(PEER_CHANGED)) {
      if (what === 'peer became active') connected.add(id)
      else connected.delete(id)
    }
    // etcd may say of a member that was removed that it became active.
    const members = this.hosts.filter(({ ids }) => this.model.members.some(({ id }) => id === ids.simulated))
    return members.filter(({ ids }) => connected.has(BigInt(ids.real).toString(16))).map(({ name }) => name)
  }

  #nameAt ([url]: readonly string[]): string { return this.hosts.find(({ peerUrl }) => peerUrl === url)?.name ?? '?' }

  #describeMember ({ name, peerUrls, isLearner }: Pick<Member, 'name' | 'peerUrls' | 'isLearner'>): string {
    return `${this.#nameAt(peerUrls)}${name === '' ? ' not started' : ''}${isLearner ? ' learner' : ''}`
  }
}

interface View {
  readonly leader: Host | undefined
  readonly peers: readonly string[]
  /** A learner does not tell. */
  readonly members: readonly string[] | undefined
}

function describe (name: string, { leader, peers, members }: View): string {
  const known = members === undefined ? 'is a learner' : `knows ${members.toSorted().join(', ')}`
  return `${name}: ${known}; leader: ${leader?.name ?? 'none'}; connected to: ${peers.toSorted().join(', ')}`
}

/** Whether etcd's own time-out or the client's comes first is chance. */
function kindOf (result: EtcdResult<unknown>): string {
  if (result.ok) return 'ok'
  return isOutcomeUnknown(result.failure) ? UNANSWERED : result.failure.kind
}
