/**
 * An etcd cluster by the rules of etcd 3.5 to 3.7, without raft's messages: who runs and is connected decides whether
 * there is a leader, and a change is made at one moment or not at all. `npm run test:long model` compares it with real
 * ones.
 */
import { createHash } from 'node:crypto'
import type { ITxnRequest } from 'etcd3'
import { ok } from '../../src/admission/ports.ts'
import type { EtcdResult } from '../../src/admission/ports.ts'
import { isStarted, memberId } from '../../src/admission/rules/types.ts'
import type { Member, MemberId } from '../../src/admission/rules/types.ts'
import type { UnaryCalls } from '../../src/etcd/client/endpoint.ts'
import { classifyGrpcError } from '../../src/etcd/client/errors.ts'
import type { Random, Simulation } from './engine.ts'
import { KeyValues } from './key-values.ts'
import type { Network } from './network.ts'

/**
 * Why an etcd has ended.
 * - killed: from outside.
 * - removed: its member was taken out of the cluster.
 * - log-lost: it began without data under an ID whose log the leader knows, and panicked.
 * - membership-changed: its --initial-cluster does not fit the members.
 * - unanswered: no member described the cluster to it.
 * - port-taken: another etcd has its port.
 */
export type End = 'killed' | 'removed' | 'log-lost' | 'membership-changed' | 'unanswered' | 'port-taken'

/** An etcd process and its disk. */
export interface EtcdNode {
  readonly host: string
  readonly peerUrl: string
  readonly clientUrl: string
  /** The member that it takes itself for. */
  id: MemberId | undefined
  isUp: boolean
  startedAtMs: number
  hasData: boolean
  /** Since its start it has had a leader. Before that, etcd accepts connections, and says nothing. */
  answersClients: boolean
  /** How much of the log it had applied when it lost its leader. */
  index: number
  /** From when on it has had all that the leader has; Infinity without a leader. */
  inSyncAtMs: number
  /** The leader that it knows of. A learner holds no elections, so it does not notice that its leader is gone. */
  leader: MemberId | undefined
  /** When it was last up, and in touch with the leader. */
  lastGoodMs: number
  lastUpMs: number
  /** Counts its starts, so that what belongs to an earlier run can be told. */
  run: number
  onEnd: ((end: End) => void) | undefined
}

export interface Rules {
  /** Adds no member while any voter is down, as etcd does up to 3.5.29 and 3.6.10. */
  readonly requiresAllVoters: boolean
  readonly maxLearners: number
  /** For how long voters must have been connected before members are added or removed. 5 s in etcd. */
  readonly settlingMs: number
  /** How long a new member takes to load the data. */
  readonly loadingMs: readonly [number, number]
  /** How long the log is at first. Learners count as in sync when they have nine tenths of it. */
  readonly firstIndex: number
}

/** A change of the members that has been made. */
export interface Change {
  readonly kind: 'add' | 'promote' | 'remove'
  readonly member: Member
  readonly before: readonly Member[]
}

export interface Watcher {
  readonly node: EtcdNode
  readonly onKeys: (keys: readonly Buffer[]) => void
  readonly onBroken: () => void
}

type Reply = (result: EtcdResult<unknown>) => void
type Call = keyof UnaryCalls

/** etcd's own time-out for what clients ask: 5 s and two elections. */
const REQUEST_TIMEOUT_MS = 7_000
const SCAN_MS = 500
/** How far followers are behind the leader. */
const LAG_MS = 2
const MIN_LEASE_MS = 2_000
/** A removed member ends itself after this time. */
const REMOVED_END_MS = 1_000

const refused = (message: string): EtcdResult<never> => ({ ok: false, failure: classifyGrpcError(14, message) })
const TIMED_OUT = refused('etcdserver: request timed out')
const NOT_FOR_LEARNERS = refused('etcdserver: rpc not supported for learner')
const NOT_FOUND = refused('etcdserver: member not found')
const UNHEALTHY = refused('etcdserver: unhealthy cluster')
const NOT_STARTED = refused('etcdserver: re-configuration failed due to not enough started members')

export function quorum (voters: number): number { return Math.floor(voters / 2) + 1 }
export function votersIn (members: readonly Member[]): readonly Member[] {
  return members.filter(({ isLearner }) => !isLearner)
}

export class EtcdCluster {
  readonly nodes = new Map<string, EtcdNode>()
  readonly store: KeyValues
  /** The members as the log has them. */
  members: readonly Member[] = []
  leader: EtcdNode | undefined
  onChange: (change: Change) => void = () => undefined
  /** A new member has started, and published its name. */
  onStarted: (node: EtcdNode) => void = () => undefined
  index: number
  readonly rules: Rules
  readonly #simulation: Simulation
  readonly #random: Random
  readonly #network: Network
  readonly #removed = new Set<MemberId>()
  readonly #watchers = new Set<Watcher>()
  /** When each index was reached, and which members the log had from then on. */
  #history: Array<{ readonly index: number, readonly atMs: number, readonly members: readonly Member[] }> = []
  /** Since when two hosts have been connected. */
  readonly #connectedSince = new Map<string, number>()
  /** What waits for a leader. */
  #waiting: Array<() => void> = []
  /** Counts the leaders. */
  #term = 0
  /** In which term a leader last learned from a member how much of the log it has. The next leader starts afresh. */
  readonly #heard = new Map<MemberId, number>()
  #isElecting = false
  #isChanging = false

  constructor (simulation: Simulation, random: Random, network: Network, rules: Rules) {
    this.#simulation = simulation
    this.#random = random
    this.#network = network
    this.rules = rules
    this.index = rules.firstIndex
    this.store = new KeyValues(keys => {
      for (const { node, onKeys } of this.#watchers) if (this.serves(node)) onKeys(keys)
    })
    const scan = (): void => {
      this.#expireLeases()
      for (const watcher of [...this.#watchers]) {
        if (this.serves(watcher.node)) continue
        this.#watchers.delete(watcher)
        watcher.onBroken()
      }
      simulation.after(SCAN_MS, scan)
    }
    scan()
  }

  // --- who there is ---

  nodeOn (host: string): EtcdNode {
    let node = this.nodes.get(host)
    if (node !== undefined) return node
    node = {
      host,
      peerUrl: `https://${host}.example:2380`,
      clientUrl: `https://${host}.example:2379`,
      id: undefined,
      isUp: false,
      startedAtMs: 0,
      hasData: false,
      answersClients: false,
      index: 0,
      inSyncAtMs: Infinity,
      leader: undefined,
      lastGoodMs: -Infinity,
      lastUpMs: -Infinity,
      run: 0,
      onEnd: undefined
    }
    this.nodes.set(host, node)
    return node
  }

  nodeOf (id: string | undefined): EtcdNode | undefined {
    for (const node of this.nodes.values()) if (node.id === id) return node
    return undefined
  }

  nodeAt (peerUrl: string | undefined): EtcdNode | undefined {
    for (const node of this.nodes.values()) if (node.peerUrl === peerUrl) return node
    return undefined
  }

  begin (hosts: readonly string[]): void {
    this.members = hosts.map((host, at) => {
      const node = this.nodeOn(host)
      const id = memberId(String(11 + at))
      Object.assign(node, { id, isUp: true, hasData: true, index: this.index })
      return { id, name: host, peerUrls: [node.peerUrl], clientUrls: [node.clientUrl], isLearner: false }
    })
    this.#history = [{ index: this.index, atMs: -Infinity, members: this.members }]
    this.look()
  }

  get voters (): readonly Member[] { return votersIn(this.members) }

  isMember (node: EtcdNode): boolean {
    return node.hasData && node.id !== undefined && this.members.some(({ id }) => id === node.id)
  }

  areLinked (a: EtcdNode, b: EtcdNode): boolean {
    if (a === b) return a.isUp
    return a.isUp && b.isUp && this.#network.isOpen(a.host, b.host) && this.#network.isOpen(b.host, a.host)
  }

  /** It can answer what needs the leader. */
  serves (node: EtcdNode): boolean {
    return this.leader !== undefined && this.areLinked(node, this.leader) && this.isMember(node)
  }

  /** It runs, and has all that the leader has. */
  isInSync (node: EtcdNode | undefined): boolean {
    return node?.isUp === true && node.hasData && node.inSyncAtMs <= this.#simulation.nowMs
  }

  /** It is receiving the data. */
  isLoading (node: EtcdNode): boolean {
    return !node.hasData && this.leader !== undefined && this.areLinked(node, this.leader)
  }

  /** For how long it has not been a working part of the cluster. */
  badForMs (node: EtcdNode | undefined): number {
    if (node === undefined) return Infinity
    return node.isUp && node.inSyncAtMs !== Infinity ? 0 : this.#simulation.nowMs - node.lastGoodMs
  }

  appliedBy (node: EtcdNode): number {
    const { nowMs } = this.#simulation
    if (node.inSyncAtMs > nowMs) return node.index
    return this.#at(nowMs - (node === this.leader ? 0 : LAG_MS)).index
  }

  /** The members as this one knows them. */
  membersAt (node: EtcdNode): readonly Member[] {
    const applied = this.appliedBy(node)
    return this.#history.findLast(({ index }) => index <= applied)?.members ?? this.#history[0]!.members
  }

  /** As far as it knows itself. */
  isLearner (node: EtcdNode): boolean {
    return this.membersAt(node).some(({ id, isLearner }) => id === node.id && isLearner)
  }

  #at (ms: number): { readonly index: number } {
    return this.#history.findLast(({ atMs }) => atMs <= ms) ?? this.#history[0]!
  }

  // --- leaders, and who follows them ---

  /** To be called whenever a process, a way or the members have changed. */
  look (): void {
    const nodes = [...this.nodes.values()].filter(({ id, isUp }) => isUp || id !== undefined)
    this.#noteConnections(nodes)
    if (this.leader !== undefined && !this.canLead(this.leader)) {
      for (const node of nodes) {
        // One that has only lost its quorum still tells the others what it has committed.
        const isTold = this.isInSync(node) && this.areLinked(node, this.leader)
        this.#loseLeader(node)
        if (isTold) node.index = this.index
      }
      this.leader = undefined
    }
    const { nowMs } = this.#simulation
    if (this.leader === undefined) this.#elect(nowMs === 0 ? 0 : this.#random.between(1_000, 2_000))
    for (const node of nodes) {
      if (this.serves(node)) {
        node.leader = this.leader?.id
        node.answersClients = true
        this.#heard.set(node.id!, this.#term)
        if (node.inSyncAtMs === Infinity) {
          node.inSyncAtMs = nowMs + (node === this.leader || nowMs === 0 ? 0 : this.#random.between(20, 400))
        }
      } else {
        if (!node.isUp || !this.isLearner(node)) node.leader = undefined
        this.#loseLeader(node)
      }
      this.#endIfRemoved(node)
    }
    if (this.leader !== undefined) for (const resume of this.#waiting.splice(0)) resume()
  }

  #noteConnections (nodes: readonly EtcdNode[]): void {
    const { nowMs } = this.#simulation
    for (const a of nodes) {
      for (const b of nodes) {
        const pair = `${a.host} ${b.host}`
        if (!this.areLinked(a, b)) this.#connectedSince.delete(pair)
        else if (!this.#connectedSince.has(pair)) this.#connectedSince.set(pair, nowMs === 0 ? -Infinity : nowMs)
      }
    }
  }

  canLead (node: EtcdNode): boolean {
    const { voters } = this
    // One that has just begun has no log yet, and votes all the same.
    const followers = voters.filter(({ id }) => {
      const voter = this.nodeOf(id)
      return voter !== undefined && this.areLinked(node, voter) && !(node === this.leader && this.#isLogLost(voter))
    })
    return node.hasData && voters.some(({ id }) => id === node.id) && followers.length >= quorum(voters.length)
  }

  /** The leader counts on entries that it no longer has: etcd panics when it hears of them. */
  #isLogLost (node: EtcdNode): boolean {
    return !node.hasData && node.id !== undefined && this.#heard.get(node.id) === this.#term
  }

  #loseLeader (node: EtcdNode): void {
    if (node.inSyncAtMs === Infinity) return
    node.index = this.appliedBy(node)
    node.lastGoodMs = this.#simulation.nowMs
    node.inSyncAtMs = Infinity
  }

  #elect (inMs: number): void {
    if (this.#isElecting) return
    this.#isElecting = true
    this.#simulation.after(inMs, () => {
      this.#isElecting = false
      if (this.leader !== undefined) return
      const able = [...this.nodes.values()].filter(node => this.canLead(node))
      this.leader = able.sort((a, b) => b.index - a.index)[0]
      if (this.leader === undefined) return
      this.#term++
      // Each lease gets its full time again, and that of an election.
      for (const lease of this.store.leases.values()) lease.untilMs = this.#simulation.nowMs + lease.ttlMs + 1_000
      this.look()
    })
  }

  /** It was removed and knows it, from its log or from the others. */
  isEnding (node: EtcdNode): boolean {
    if (!node.isUp || node.id === undefined || !this.#removed.has(node.id)) return false
    const isNoted = node.hasData && this.membersAt(node).every(({ id }) => id !== node.id)
    return isNoted || [...this.nodes.values()].some(other => {
      return other !== node && this.isMember(other) && this.areLinked(node, other)
    })
  }

  #endIfRemoved (node: EtcdNode): void {
    if (!this.isEnding(node)) return
    const { run } = node
    this.#simulation.after(REMOVED_END_MS, () => { if (node.run === run) this.end(node, 'removed') })
  }

  // --- what clients ask ---

  /** @param untilMs the client's deadline */
  ask<C extends Call> (node: EtcdNode, call: C, request: UnaryCalls[C][0], untilMs: number, reply: Reply): void {
    if (this.isLearner(node) && call !== 'Maintenance.Status') { reply(NOT_FOR_LEARNERS); return }
    const answer = this.#answers[call]
    if (answer === undefined) throw new Error(`${call} is not simulated`)
    answer(node, request, untilMs, reply)
  }

  readonly #answers: {
    readonly [C in Call]?: (node: EtcdNode, request: UnaryCalls[C][0], untilMs: number, reply: Reply) => void
  } = {
    'KV.Txn': (node, request, untilMs, reply) => {
      this.#withLeader(node, untilMs, reply, () => {
        if (isWrite(request)) this.#commit()
        const result = this.store.txn(request)
        const header = { revision: String(this.store.revision) }
        reply(result === undefined ? refused('etcdserver: requested lease not found') : ok({ header, ...result }))
      }, isWrite(request))
    },
    'Lease.LeaseGrant': (node, { TTL = 0 }, untilMs, reply) => {
      this.#withLeader(node, untilMs, reply, () => {
        this.#commit()
        const ttlMs = Math.max(MIN_LEASE_MS, Number(TTL) * 1_000)
        reply(ok({ ID: this.store.grant(ttlMs, this.#simulation.nowMs, this.index) }))
      })
    },
    'Lease.LeaseRevoke': (node, { ID }, untilMs, reply) => {
      this.#withLeader(node, untilMs, reply, () => {
        this.#commit()
        const isKnown = this.store.leases.has(String(ID))
        this.store.revoke(String(ID))
        reply(isKnown ? ok({}) : refused('etcdserver: requested lease not found'))
      })
    },
    'Cluster.MemberList': (node, { linearizable = false }, untilMs, reply) => {
      const tell = (members: readonly Member[]): void => {
        reply(ok({ header: { cluster_id: '1' }, members: members.map(toRaw) }))
      }
      if (!linearizable) { tell(this.membersAt(node)); return }
      this.#withLeader(node, untilMs, reply, () => { tell(this.members) }, false)
    },
    'Cluster.MemberAdd': (node, { peerURLs = [], isLearner = false }, untilMs, reply) => {
      const refusal = this.#whyNotAdd(node, isLearner)
      if (refusal !== undefined) { reply(refusal); return }
      const seconds = Math.floor(this.#simulation.nowMs / 1_000)
      const hash = createHash('sha1').update(`${peerURLs.join('')}${seconds}`).digest('hex').slice(0, 16)
      const member: Member = {
        id: memberId(BigInt(`0x${hash}`).toString()), name: '', peerUrls: peerURLs, clientUrls: [], isLearner
      }
      this.#reconfigure(node, untilMs, reply, () => {
        const problem = this.#whyNotAdded(member)
        if (problem !== undefined) return problem
        this.#change('add', member, [...this.members, member])
        return ok({ member: toRaw(member) })
      })
    },
    'Cluster.MemberPromote': (node, { ID }, untilMs, reply) => {
      this.#withLeader(node, untilMs, reply, () => {
        const refusal = this.#whyNotPromote(String(ID))
        if (refusal === NOT_STARTED && node !== this.leader) {
          // A follower repeats this until its own time is up.
          this.#simulation.after(REQUEST_TIMEOUT_MS, () => { reply(TIMED_OUT) })
          return
        }
        if (refusal !== undefined) { reply(refusal); return }
        this.#reconfigure(node, untilMs, reply, () => {
          const member = this.members.find(({ id }) => id === ID)
          if (member === undefined) return NOT_FOUND
          if (!member.isLearner) return refused('etcdserver: can only promote a learner member')
          const promoted = { ...member, isLearner: false }
          this.#change('promote', member, this.members.map(each => each === member ? promoted : each))
          return ok({})
        })
      }, false)
    },
    'Cluster.MemberRemove': (node, { ID }, untilMs, reply) => {
      const refusal = this.#whyNotRemove(node, String(ID))
      if (refusal !== undefined) { reply(refusal); return }
      this.#reconfigure(node, untilMs, reply, () => {
        const member = this.members.find(({ id }) => id === ID)
        if (member === undefined) return NOT_FOUND
        const removed = this.nodeOf(member.id)
        // The leader soon stops talking to it, sometimes before it has told it.
        const isTold = this.isInSync(removed) && this.#random.chance(0.8)
        this.#removed.add(member.id)
        this.#change('remove', member, this.members.filter(each => each !== member))
        if (removed !== undefined && isTold) removed.index = this.index
        return ok({})
      })
    },
    'Maintenance.MoveLeader': (node, { targetID }, _untilMs, reply) => {
      const heir = this.nodeOf(String(targetID))
      if (node !== this.leader || heir === undefined || !this.canLead(heir)) {
        reply(refused('etcdserver: not leader'))
        return
      }
      this.leader = heir
      this.#term++
      this.look()
      reply(ok({}))
    }
  }

  #whyNotAdd (node: EtcdNode, isLearner: boolean): EtcdResult<never> | undefined {
    const { voters, rules } = this
    const started = voters.filter(isStarted).length
    const mayBeSecond = started === 1 && voters.length === 1
    if (!isLearner && !mayBeSecond && started < quorum(voters.length + 1)) return NOT_STARTED
    const needed = rules.requiresAllVoters ? voters.length : quorum(voters.length + 1)
    return voters.length > 1 && this.#settledFor(node).length < needed ? UNHEALTHY : undefined
  }

  #whyNotAdded ({ id, peerUrls, isLearner }: Member): EtcdResult<never> | undefined {
    const { members, rules } = this
    if (this.#removed.has(id)) return NOT_FOUND
    if (members.some(member => member.id === id)) return refused('etcdserver: member ID already exist')
    if (members.some(member => member.peerUrls.some(url => peerUrls.includes(url)))) {
      return refused('etcdserver: Peer URLs already exists')
    }
    const learners = members.length - this.voters.length
    if (!isLearner || learners < rules.maxLearners) return undefined
    return refused('etcdserver: too many learner members in cluster')
  }

  /** The leader knows how far a learner has come, whether that lives or not. */
  #whyNotPromote (id: string): EtcdResult<never> | undefined {
    const member = this.members.find(each => each.id === id)
    if (member === undefined) return NOT_FOUND
    const node = this.nodeOf(id)
    const isHeard = this.#heard.get(member.id) === this.#term
    if (node === undefined || !isHeard || this.appliedBy(node) < 0.9 * this.index) {
      return refused('etcdserver: can only promote a learner member which is in sync with leader')
    }
    const { voters } = this
    return voters.filter(isStarted).length + 1 < quorum(voters.length + 1) ? NOT_STARTED : undefined
  }

  #whyNotRemove (node: EtcdNode, id: string): EtcdResult<never> | undefined {
    const member = this.membersAt(node).find(each => each.id === id)
    if (member?.isLearner === true) return undefined
    const others = this.voters.filter(voter => voter.id !== id)
    if (others.filter(isStarted).length < quorum(others.length)) return NOT_STARTED
    const target = this.nodeOf(id)
    const isConnected = member !== undefined && this.#connectedSince.has(`${node.host} ${target?.host}`)
    const isDown = target !== node && !isConnected
    if (isDown) return undefined
    return this.#settledFor(node).length - 1 < quorum(this.voters.length - 1) ? UNHEALTHY : undefined
  }

  /** The voters that have been connected to this node for long enough, and itself. */
  #settledFor (node: EtcdNode): readonly Member[] {
    return this.voters.filter(({ id }) => {
      const voter = this.nodeOf(id)
      if (voter === undefined || voter === node) return voter === node
      const sinceMs = this.#connectedSince.get(`${node.host} ${voter.host}`) ?? Infinity
      return this.#simulation.nowMs - sinceMs >= this.rules.settlingMs
    })
  }

  /** Waits for a leader. A write that etcd has taken may be made long after its client has given up. */
  #withLeader (node: EtcdNode, untilMs: number, reply: Reply, work: () => void, isWrite = true): void {
    const { run } = node
    const isTaken = isWrite && this.#random.chance(0.3)
    let isOver = false
    let cancelTimeout: (() => void) | undefined
    const finish = (then: () => void): void => {
      if (isOver || node.run !== run) return
      isOver = true
      cancelTimeout?.()
      then()
    }
    const attempt = (): void => {
      if (isOver || (this.#simulation.nowMs > untilMs && !isTaken)) return
      if (!this.serves(node)) {
        cancelTimeout ??= this.#simulation.after(REQUEST_TIMEOUT_MS, () => { finish(() => { reply(TIMED_OUT) }) })
        this.#waiting.push(attempt)
      } else if (isWrite) {
        this.#simulation.after(this.#random.between(0.5, 3), () => {
          if (this.serves(node)) finish(work)
          else attempt()
        })
      } else finish(work)
    }
    attempt()
  }

  /** raft drops a change of the members while the one before is not applied yet, and its client waits in vain. */
  #reconfigure (node: EtcdNode, untilMs: number, reply: Reply, work: () => EtcdResult<unknown>): void {
    this.#withLeader(node, untilMs, reply, () => {
      if (this.#isChanging) return
      this.#isChanging = true
      this.#simulation.after(this.#random.between(0.5, 5), () => {
        this.#isChanging = false
        reply(this.leader === undefined ? TIMED_OUT : work())
      })
    })
  }

  #change (kind: Change['kind'], member: Member, members: readonly Member[]): void {
    const before = this.members
    this.#commit(members)
    this.look()
    this.onChange({ kind, member, before })
  }

  #commit (members = this.members): void {
    this.members = members
    this.#history.push({ index: ++this.index, atMs: this.#simulation.nowMs, members })
    if (this.#history.length > 600) this.#history.splice(0, 300)
  }

  // --- streams ---

  /** @returns undefined when the lease is gone */
  keepAlive (node: EtcdNode, id: string): boolean | undefined {
    if (!this.serves(node)) return undefined
    const lease = this.store.leases.get(id)
    if (lease === undefined) return false
    lease.untilMs = this.#simulation.nowMs + lease.ttlMs
    return true
  }

  /** @returns ends it */
  watch (watcher: Watcher): () => void {
    this.#watchers.add(watcher)
    return () => { this.#watchers.delete(watcher) }
  }

  #expireLeases (): void {
    if (this.leader === undefined) return
    for (const [id, { untilMs }] of this.store.leases) {
      if (untilMs > this.#simulation.nowMs) continue
      this.#commit()
      this.store.revoke(id)
    }
  }

  // --- processes ---

  /**
   * Starts etcd, always with `--initial-cluster-state existing`.
   * @param peerUrl what it advertises to the others; the port of another host can never be its own
   * @param cluster the peer URLs in `--initial-cluster`, which etcd ignores when it has data
   * @param onEnd called once, when it has ended
   */
  start (
    node: EtcdNode, name: string, peerUrl: string, cluster: readonly string[], onEnd: (end: End) => void
  ): void {
    node.isUp = true
    node.startedAtMs = this.#simulation.nowMs
    node.answersClients = false
    node.onEnd = onEnd
    const run = ++node.run
    const isOn = (): boolean => node.run === run && node.isUp
    if (!node.hasData) node.id = undefined
    this.look()
    if (node.hasData) {
      // One that died before it had published its name does it now.
      if (this.members.some(member => member.id === node.id && !isStarted(member))) this.#publish(node, name, isOn)
      return
    }
    const endIn = (ms: number, end: End): void => {
      this.#simulation.after(ms, () => { if (isOn()) this.end(node, end) })
    }
    if (peerUrl !== node.peerUrl) { endIn(300, 'port-taken'); return }
    this.#simulation.after(this.#random.between(100, 700), () => {
      if (!isOn()) return
      const remote = [...this.nodes.values()].find(other => {
        return other !== node && this.isMember(other) && this.areLinked(node, other)
      })
      if (remote === undefined) { endIn(0, 'unanswered'); return }
      const members = this.membersAt(remote)
      const self = members.find(({ peerUrls }) => peerUrls.includes(peerUrl))
      const urls = members.map(({ peerUrls: [url = ''] }) => url)
      const fits = urls.length === cluster.length && urls.every(url => cluster.includes(url))
      if (self === undefined || !fits) { endIn(0, 'membership-changed'); return }
      node.id = self.id
      this.look()
      this.#load(node, name, isOn, this.#random.between(...this.rules.loadingMs))
    })
  }

  #load (node: EtcdNode, name: string, isOn: () => boolean, leftMs: number): void {
    if (!isOn()) return
    if (node.id !== undefined && this.#removed.has(node.id)) { this.end(node, 'removed'); return }
    const isReceiving = this.isLoading(node)
    if (isReceiving && this.#isLogLost(node)) {
      this.#simulation.after(this.#random.between(50, 800), () => { if (isOn()) this.end(node, 'log-lost') })
      return
    }
    if (leftMs > 0) {
      this.#simulation.after(50, () => { this.#load(node, name, isOn, isReceiving ? leftMs - 50 : leftMs) })
      return
    }
    node.hasData = true
    node.index = this.index
    node.inSyncAtMs = this.#simulation.nowMs
    this.look()
    this.#publish(node, name, isOn)
  }

  #publish (node: EtcdNode, name: string, isOn: () => boolean): void {
    const again = (): void => { if (isOn()) this.#publish(node, name, isOn) }
    this.#withLeader(node, Infinity, again, () => {
      const clientUrls = [node.clientUrl]
      this.#commit(this.members.map(member => member.id === node.id ? { ...member, name, clientUrls } : member))
      this.onStarted(node)
    })
  }

  end (node: EtcdNode, end: End): void {
    if (!node.isUp) return
    this.#loseLeader(node)
    node.isUp = false
    node.lastUpMs = this.#simulation.nowMs
    node.run++
    const { onEnd } = node
    node.onEnd = undefined
    this.look()
    onEnd?.(end)
  }
}

function isWrite ({ compare = [], success = [], failure = [] }: ITxnRequest): boolean {
  return compare.length > 0 || [...success, ...failure].some(op => !('request_range' in op))
}

function toRaw ({ id, name, peerUrls, clientUrls, isLearner }: Member): object {
  return { ID: id, name, peerURLs: peerUrls, clientURLs: clientUrls, isLearner }
}
