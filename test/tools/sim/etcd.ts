/**
 * A model of etcd 3.5 to 3.7. It exchanges no Raft messages: there is a leader whenever a quorum is running and
 * connected, and entries commit atomically. The long test `admission/model` compares it with real etcd.
 */
import { createHash } from 'node:crypto'
import type { ITxnRequest } from 'etcd3'
import type { Alarm } from '../../../src/admission/rules/types.ts'
import type { UnaryCalls } from '../../../src/etcd/client/endpoint.ts'
import { classifyGrpcError } from '../../../src/etcd/client/errors.ts'
import { isStarted, memberId, ok } from '../../../src/lib/etcd.ts'
import type { EtcdResult, Member, MemberId } from '../../../src/lib/etcd.ts'
import type { ExitCause } from '../../../src/member/events.ts'
import type { Random, Simulation } from './engine.ts'
import { KvStore } from './kv-store.ts'
import type { Network } from './network.ts'

/** The reason a simulated etcd exited: one of the causes that the joiner recognizes, or an injected kill. */
export type NodeExitCause = ExitCause | 'Killed'

/**
 * A condition that only the servers' probes reveal.
 * - blocked-peer-port: a firewall blocks the servers from the peer port, but not from the client port.
 * - bad-certificate: peers would reject the node's certificate on their next connection.
 * - split-brain: an etcd of another cluster listens at the peer URL.
 * - hang: an etcd without data listens at the peer URL, and never loads any.
 * - stall: a voter responds and names a leader, but accepts no entries, as when its log conflicts with the leader's.
 */
export type Defect =
  | 'blocked-peer-port' | 'bad-certificate' | 'split-brain' | 'hang' | 'stall' | 'other-service' | 'old-version'
  | 'hidden-version'

/** An etcd process and its disk. */
export interface EtcdNode {
  readonly host: string
  readonly peerUrl: string
  readonly clientUrl: string
  /** The local member ID. It stays set after the member is removed. */
  id: MemberId | undefined
  isUp: boolean
  startedAtMs: number
  hasData: boolean
  /** True once the node has had a leader since it started. Until then, etcd accepts connections but never responds. */
  servesClients: boolean
  /** The applied index while the node is out of sync. Use `EtcdCluster.appliedIndex` for the current value. */
  index: number
  /** The time at which the node caught up, or will catch up, with the leader. Infinity if it has no leader. */
  inSyncAtMs: number
  /** The leader according to this node. A learner never campaigns, so it keeps reporting a leader that has failed. */
  leader: MemberId | undefined
  lastLeaderContactMs: number
  lastUpMs: number
  /** Incremented at every start and exit, to invalidate events that an earlier process scheduled. */
  incarnation: number
  onExit: ((cause: NodeExitCause) => void) | undefined
  defect?: { readonly kind: Defect, readonly sinceMs: number, readonly untilMs: number }
}

export interface EtcdModelConfig {
  /** Rejects MemberAdd while any voter is down, as etcd does up to 3.5.29 and 3.6.10. */
  readonly requiresAllVoters: boolean
  /** etcd's `--max-learners` (since 3.6). Earlier versions allow one learner. */
  readonly maxLearners: number
  /** How long voters must have been connected before a member can be added or removed. etcd uses 5 s. */
  readonly stabilizationMs: number
  /** The minimum and maximum time that a new member needs to load the cluster's data. */
  readonly loadTimeMs: readonly [number, number]
  /** The initial Raft index. It matters because a learner counts as in sync at 90% of the leader's index. */
  readonly initialIndex: number
}

/** A committed membership change. */
export interface MembershipChange {
  readonly kind: 'add' | 'promote' | 'remove'
  readonly member: Member
  readonly previousMembers: readonly Member[]
}

export interface Watcher {
  readonly node: EtcdNode
  readonly onKeysChanged: (keys: readonly Buffer[]) => void
  readonly onLeaderLost: () => void
}

interface LogEntry {
  readonly index: number
  readonly committedAtMs: number
  /** The member list after this entry is applied. */
  readonly members: readonly Member[]
}

type Reply = (result: EtcdResult<unknown>) => void
type Call = keyof UnaryCalls

/** etcd's server-side request timeout: 5 s plus two election timeouts. */
const REQUEST_TIMEOUT_MS = 7_000
/** The interval between checks for expired leases and for watches that have lost their leader. */
const SCAN_INTERVAL_MS = 500
const FOLLOWER_LAG_MS = 2
const MIN_LEASE_TTL_MS = 2_000
const EXIT_AFTER_REMOVAL_MS = 1_000

const etcdError = (message: string): EtcdResult<never> => ({ ok: false, failure: classifyGrpcError(14, message) })
const TIMED_OUT = etcdError('etcdserver: request timed out')
const UNSUPPORTED_FOR_LEARNER = etcdError('etcdserver: rpc not supported for learner')
const MEMBER_NOT_FOUND = etcdError('etcdserver: member not found')
const LEASE_NOT_FOUND = etcdError('etcdserver: requested lease not found')
const UNHEALTHY = etcdError('etcdserver: unhealthy cluster')
const NOT_ENOUGH_STARTED = etcdError('etcdserver: re-configuration failed due to not enough started members')

/** Returns the quorum size for a number of voters. */
export function quorum (voterCount: number): number { return Math.floor(voterCount / 2) + 1 }

/** Returns the members that are not learners. */
export function filterVoters (members: readonly Member[]): readonly Member[] {
  return members.filter(({ isLearner }) => !isLearner)
}

/** A simulated etcd cluster, including the nodes that are not currently members. */
export class EtcdCluster {
  /** Keyed by host. */
  readonly nodes = new Map<string, EtcdNode>()
  readonly store: KvStore
  /** The committed member list. */
  members: readonly Member[] = []
  leader: EtcdNode | undefined
  alarm: { readonly kind: Alarm, readonly sinceMs: number } | undefined
  onMembershipChange: (change: MembershipChange) => void = () => undefined
  onKeysChanged: (keys: readonly Buffer[]) => void = () => undefined
  /** Called when a new member has started and published its name. */
  onMemberStarted: (node: EtcdNode) => void = () => undefined
  commitIndex: number
  readonly config: EtcdModelConfig
  readonly #simulation: Simulation
  readonly #random: Random
  readonly #network: Network
  readonly #removedIds = new Set<MemberId>()
  readonly #watchers = new Set<Watcher>()
  /** The most recent committed entries. */
  #log: LogEntry[] = []
  /** The store's revision at each Raft index since the initial one, except for the latest. */
  readonly #revisions: number[] = []
  /** Keyed by two hostnames separated by a space. */
  readonly #connectedSinceMs = new Map<string, number>()
  readonly #disconnectedAtMs = new Map<string, number>()
  /** The pairs whose first node counts the second as disconnected, until they really have been. */
  readonly #missedReconnections = new Set<string>()
  /** Requests to retry once there is a leader. */
  readonly #blockedRequests: Array<() => void> = []
  #term = 0
  /** The last term in which the leader learned each member's match index. A new leader starts without this data. */
  readonly #lastAckedTerm = new Map<MemberId, number>()
  #isElecting = false
  #hasPendingConfChange = false

  constructor (simulation: Simulation, random: Random, network: Network, config: EtcdModelConfig) {
    this.#simulation = simulation
    this.#random = random
    this.#network = network
    this.config = config
    this.commitIndex = config.initialIndex
    this.store = new KvStore(keys => {
      this.onKeysChanged(keys)
      for (const { node, onKeysChanged } of this.#watchers) if (this.hasLeader(node)) onKeysChanged(keys)
    })
    const scan = (): void => {
      this.#expireLeases()
      for (const watcher of [...this.#watchers]) {
        if (this.hasLeader(watcher.node)) continue
        this.#watchers.delete(watcher)
        watcher.onLeaderLost()
      }
      simulation.after(SCAN_INTERVAL_MS, scan)
    }
    scan()
  }

  // --- Nodes and members ---

  /** Returns the node on a host, creating a stopped node with an empty disk on first use. */
  ensureNode (host: string): EtcdNode {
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
      servesClients: false,
      index: 0,
      inSyncAtMs: Infinity,
      leader: undefined,
      lastLeaderContactMs: -Infinity,
      lastUpMs: -Infinity,
      incarnation: 0,
      onExit: undefined
    }
    this.nodes.set(host, node)
    return node
  }

  findNode (id: string | undefined): EtcdNode | undefined {
    for (const node of this.nodes.values()) if (node.id === id) return node
    return undefined
  }

  findNodeByPeerUrl (peerUrl: string | undefined): EtcdNode | undefined {
    for (const node of this.nodes.values()) if (node.peerUrl === peerUrl) return node
    return undefined
  }

  /** Starts the initial voters, one per host. */
  bootstrap (hosts: readonly string[]): void {
    this.members = hosts.map((host, position) => {
      const node = this.ensureNode(host)
      const id = memberId(String(11 + position))
      node.id = id
      node.isUp = true
      node.hasData = true
      node.index = this.commitIndex
      return { id, name: host, peerUrls: [node.peerUrl], clientUrls: [node.clientUrl], isLearner: false }
    })
    this.#log = [{ index: this.commitIndex, committedAtMs: -Infinity, members: this.members }]
    this.refresh()
  }

  /** Returns the defect that a node has now, if any. */
  activeDefect ({ defect }: EtcdNode): Defect | undefined {
    return defect !== undefined && this.#simulation.nowMs < defect.untilMs ? defect.kind : undefined
  }

  get voters (): readonly Member[] { return filterVoters(this.members) }

  /** Reports whether a node is in the member list and has the cluster's data. */
  isMember (node: EtcdNode): boolean {
    return node.hasData && node.id !== undefined && this.members.some(({ id }) => id === node.id)
  }

  areConnected (a: EtcdNode, b: EtcdNode): boolean {
    return a.isUp && b.isUp && this.#network.areConnected(a.host, b.host)
  }

  /** Returns the last time that two nodes were connected, or 0 if they never were. */
  lastConnectedMs (a: EtcdNode, b: EtcdNode): number {
    return this.areConnected(a, b) ? this.#simulation.nowMs : this.#disconnectedAtMs.get(`${a.host} ${b.host}`) ?? 0
  }

  /** Reports whether a node is a member connected to the leader, and can therefore serve linearizable requests. */
  hasLeader (node: EtcdNode): boolean {
    if (this.isStalled(node)) return false
    return this.leader !== undefined && this.areConnected(node, this.leader) && this.isMember(node)
  }

  isStalled (node: EtcdNode): boolean { return this.activeDefect(node) === 'stall' }

  /** Reports whether a node is running and has caught up with the leader. */
  isInSync (node: EtcdNode | undefined): boolean {
    return node?.isUp === true && node.hasData && node.inSyncAtMs <= this.#simulation.nowMs
  }

  /** Reports whether a node is receiving its initial copy of the data from the leader. */
  isLoading (node: EtcdNode): boolean {
    return !node.hasData && this.leader !== undefined && this.areConnected(node, this.leader)
  }

  /** Returns how long a node has been down or without a leader, or 0 if it is healthy. */
  unhealthyForMs (node: EtcdNode | undefined): number {
    if (node === undefined) return Infinity
    return node.isUp && node.inSyncAtMs !== Infinity ? 0 : this.#simulation.nowMs - node.lastLeaderContactMs
  }

  appliedIndex (node: EtcdNode): number {
    const { nowMs } = this.#simulation
    if (node.inSyncAtMs > nowMs) return node.index
    const cutoffMs = nowMs - (node === this.leader ? 0 : FOLLOWER_LAG_MS)
    return (this.#log.findLast(({ committedAtMs }) => committedAtMs <= cutoffMs) ?? this.#log[0]!).index
  }

  /** Returns the revision of a node's own copy of the store. */
  appliedRevision (node: EtcdNode): number {
    const index = this.appliedIndex(node)
    return index === this.commitIndex ? this.store.revision : this.#revisions[index - this.config.initialIndex] ?? 0
  }

  /** Returns a node's local member list, which may be stale. */
  localMembers (node: EtcdNode): readonly Member[] {
    const appliedIndex = this.appliedIndex(node)
    return (this.#log.findLast(({ index }) => index <= appliedIndex) ?? this.#log[0]!).members
  }

  /** Reports whether a node is a learner according to its local member list. */
  isLearner (node: EtcdNode): boolean {
    return this.localMembers(node).some(({ id, isLearner }) => id === node.id && isLearner)
  }

  // --- Leader election and replication ---

  /** Recomputes leadership and replication state. Call it after any change to a process, a link or the member list. */
  refresh (): void {
    const nodes = [...this.nodes.values()].filter(({ id, isUp }) => isUp || id !== undefined)
    this.#updateConnections(nodes)
    if (this.leader !== undefined && !this.canLead(this.leader)) {
      for (const node of nodes) {
        // A leader that has lost quorum still sends its commit index to the followers that it can reach.
        const receivesCommit = this.isInSync(node) && this.areConnected(node, this.leader)
        this.#stopReplication(node)
        if (receivesCommit) node.index = this.commitIndex
      }
      this.leader = undefined
    }
    const { nowMs } = this.#simulation
    if (this.leader === undefined) this.#scheduleElection(nowMs === 0 ? 0 : this.#random.between(1_000, 2_000))
    for (const node of nodes) {
      if (this.hasLeader(node)) {
        node.leader = this.leader?.id
        node.servesClients = true
        this.#lastAckedTerm.set(node.id!, this.#term)
        if (node.inSyncAtMs === Infinity) {
          node.inSyncAtMs = nowMs + (node === this.leader || nowMs === 0 ? 0 : this.#random.between(20, 400))
        }
      } else {
        const keepsLeader = this.isLearner(node) || this.isStalled(node)
        if (!node.isUp || !keepsLeader) node.leader = undefined
        this.#stopReplication(node)
      }
      this.#scheduleExitIfRemoved(node)
    }
    if (this.leader !== undefined) for (const retry of this.#blockedRequests.splice(0)) retry()
  }

  #updateConnections (nodes: readonly EtcdNode[]): void {
    const { nowMs } = this.#simulation
    for (const a of nodes) {
      for (const b of nodes) {
        const pair = `${a.host} ${b.host}`
        if (!this.areConnected(a, b)) {
          this.#missedReconnections.delete(pair)
          if (this.#connectedSinceMs.delete(pair)) this.#disconnectedAtMs.set(pair, nowMs)
        } else if (!this.#connectedSinceMs.has(pair)) this.#connectedSinceMs.set(pair, nowMs === 0 ? -Infinity : nowMs)
      }
    }
  }

  /** Makes a node count a peer as disconnected, although Raft messages still pass (etcd issue 14523). */
  missReconnection (host: string, peerHost: string): void {
    this.#missedReconnections.add(`${host} ${peerHost}`)
  }

  /** Reports whether a node believes that it is connected to a peer. */
  countsAsConnected (node: EtcdNode, peer: EtcdNode): boolean {
    return this.areConnected(node, peer) && !this.#missedReconnections.has(`${node.host} ${peer.host}`)
  }

  /** Reports whether a node is a voter that has data and is connected to a quorum. */
  canLead (node: EtcdNode): boolean {
    if (this.isStalled(node)) return false
    const { voters } = this
    // A voter that has just started can vote even though its log is still empty.
    const connectedVoters = voters.filter(({ id }) => {
      const voter = this.findNode(id)
      if (voter === undefined || this.isStalled(voter)) return false
      return this.areConnected(node, voter) && !(node === this.leader && this.#hasLostLog(voter))
    })
    return node.hasData && voters.some(({ id }) => id === node.id) && connectedVoters.length >= quorum(voters.length)
  }

  /** Reports whether a node has lost entries that it acknowledged to the current leader, which makes etcd panic. */
  #hasLostLog (node: EtcdNode): boolean {
    return !node.hasData && node.id !== undefined && this.#lastAckedTerm.get(node.id) === this.#term
  }

  #stopReplication (node: EtcdNode): void {
    if (node.inSyncAtMs === Infinity) return
    node.index = this.appliedIndex(node)
    node.lastLeaderContactMs = this.#simulation.nowMs
    node.inSyncAtMs = Infinity
  }

  #scheduleElection (delayMs: number): void {
    if (this.#isElecting) return
    this.#isElecting = true
    this.#simulation.after(delayMs, () => {
      this.#isElecting = false
      if (this.leader !== undefined) return
      const candidates = [...this.nodes.values()].filter(node => this.canLead(node))
      this.leader = candidates.sort((a, b) => b.index - a.index)[0]
      if (this.leader === undefined) return
      this.#term++
      // A new leader resets every lease to its full TTL plus one election timeout.
      for (const lease of this.store.leases.values()) lease.expiresAtMs = this.#simulation.nowMs + lease.ttlMs + 1_000
      this.refresh()
    })
  }

  /** Reports whether a running node has learned of its removal, from its log or from a peer, and is about to exit. */
  isExiting (node: EtcdNode): boolean {
    if (!node.isUp || node.id === undefined || !this.#removedIds.has(node.id)) return false
    const hasAppliedRemoval = node.hasData && this.localMembers(node).every(({ id }) => id !== node.id)
    return hasAppliedRemoval || this.#findConnectedPeer(node) !== undefined
  }

  #findConnectedPeer (node: EtcdNode): EtcdNode | undefined {
    return [...this.nodes.values()].find(peer => peer !== node && this.isMember(peer) && this.areConnected(node, peer))
  }

  #scheduleExitIfRemoved (node: EtcdNode): void {
    if (!this.isExiting(node)) return
    const { incarnation } = node
    this.#simulation.after(EXIT_AFTER_REMOVAL_MS, () => {
      if (node.incarnation === incarnation) this.terminate(node, 'MemberRemoved')
    })
  }

  // --- Unary RPCs ---

  /**
   * Handles a unary RPC on a node. `reply` is never called if the request is dropped.
   *
   * @param deadlineMs the client's deadline, in virtual time
   */
  handle<C extends Call> (node: EtcdNode, call: C, request: UnaryCalls[C][0], deadlineMs: number, reply: Reply): void {
    if (this.isLearner(node) && call !== 'Maintenance.Status') { reply(UNSUPPORTED_FOR_LEARNER); return }
    const handler = this.#handlers[call]
    if (handler === undefined) throw new Error(`${call} is not simulated`)
    const rejection = this.#checkAlarm(call, request)
    if (rejection === undefined) handler(node, request, deadlineMs, reply)
    else reply(rejection)
  }

  /** NOSPACE rejects calls that store data, and CORRUPT all key and lease calls. Membership calls still work. */
  #checkAlarm (call: Call, request: object): EtcdResult<never> | undefined {
    if (this.alarm === undefined) return undefined
    if (this.alarm.kind === 'CORRUPT') {
      return /^(?:KV|Lease)\./.test(call) ? etcdError('etcdserver: corrupt cluster') : undefined
    }
    const { success = [], failure = [] } = request as ITxnRequest
    const storesData = call === 'Lease.LeaseGrant' || [...success, ...failure].some(op => 'request_put' in op)
    return storesData ? etcdError('etcdserver: mvcc: database space exceeded') : undefined
  }

  readonly #handlers: {
    readonly [C in Call]?: (node: EtcdNode, request: UnaryCalls[C][0], deadlineMs: number, reply: Reply) => void
  } = {
    'KV.Txn': (node, request, deadlineMs, reply) => {
      const isWrite = isWriteTxn(request)
      this.#withLeader(node, deadlineMs, reply, () => {
        if (isWrite) this.#commit()
        const result = this.store.txn(request)
        const header = { revision: String(this.store.revision) }
        reply(result === undefined ? LEASE_NOT_FOUND : ok({ header, ...result }))
      }, { isWrite })
    },
    'Lease.LeaseGrant': (node, { TTL = 0 }, deadlineMs, reply) => {
      this.#withLeader(node, deadlineMs, reply, () => {
        this.#commit()
        const ttlMs = Math.max(MIN_LEASE_TTL_MS, Number(TTL) * 1_000)
        reply(ok({ ID: this.store.grant(ttlMs, this.#simulation.nowMs, this.commitIndex) }))
      })
    },
    'Lease.LeaseRevoke': (node, { ID }, deadlineMs, reply) => {
      this.#withLeader(node, deadlineMs, reply, () => {
        this.#commit()
        const existed = this.store.leases.has(String(ID))
        this.store.revoke(String(ID))
        reply(existed ? ok({}) : LEASE_NOT_FOUND)
      })
    },
    // The probes are simulated separately. The client sends this only to compare its endpoints' cluster IDs.
    'Maintenance.Status': (_node, _request, _deadlineMs, reply) => { reply(ok({ header: { cluster_id: '1' } })) },
    'Cluster.MemberList': (node, { linearizable = false }, deadlineMs, reply) => {
      const replyWith = (members: readonly Member[]): void => {
        reply(ok({ header: { cluster_id: '1' }, members: members.map(toWireMember) }))
      }
      if (!linearizable) { replyWith(this.localMembers(node)); return }
      this.#withLeader(node, deadlineMs, reply, () => { replyWith(this.members) }, { isWrite: false })
    },
    'Cluster.MemberAdd': (node, { peerURLs = [], isLearner = false }, deadlineMs, reply) => {
      const error = this.#validateAdd(node, isLearner)
      if (error !== undefined) { reply(error); return }
      const seconds = Math.floor(this.#simulation.nowMs / 1_000)
      const hash = createHash('sha1').update(`${peerURLs.join('')}${seconds}`).digest('hex').slice(0, 16)
      const member: Member = {
        id: memberId(BigInt(`0x${hash}`).toString()), name: '', peerUrls: peerURLs, clientUrls: [], isLearner
      }
      this.#proposeConfChange(node, deadlineMs, reply, () => {
        const conflict = this.#validateNewMember(member)
        if (conflict !== undefined) return conflict
        this.#applyConfChange('add', member, [...this.members, member])
        return ok({ member: toWireMember(member) })
      })
    },
    'Cluster.MemberPromote': (node, { ID }, deadlineMs, reply) => {
      this.#withLeader(node, deadlineMs, reply, () => {
        const error = this.#validatePromote(String(ID))
        if (error === NOT_ENOUGH_STARTED && node !== this.leader) {
          // On this error, a follower keeps forwarding the request to the leader until it times out.
          this.#simulation.after(REQUEST_TIMEOUT_MS, () => { reply(TIMED_OUT) })
          return
        }
        if (error !== undefined) { reply(error); return }
        this.#proposeConfChange(node, deadlineMs, reply, () => {
          const target = this.members.find(({ id }) => id === ID)
          if (target === undefined) return MEMBER_NOT_FOUND
          if (!target.isLearner) return etcdError('etcdserver: can only promote a learner member')
          const promoted = { ...target, isLearner: false }
          this.#applyConfChange('promote', target, this.members.map(member => member === target ? promoted : member))
          return ok({})
        })
      }, { isWrite: false })
    },
    'Cluster.MemberRemove': (node, { ID }, deadlineMs, reply) => {
      const error = this.#validateRemove(node, String(ID))
      if (error !== undefined) { reply(error); return }
      this.#proposeConfChange(node, deadlineMs, reply, () => {
        const target = this.members.find(({ id }) => id === ID)
        if (target === undefined) return MEMBER_NOT_FOUND
        const targetNode = this.findNode(target.id)
        // The leader sometimes disconnects a removed member before that member learns of the commit.
        const receivesCommit = this.isInSync(targetNode) && this.#random.chance(0.8)
        this.#removedIds.add(target.id)
        this.#applyConfChange('remove', target, this.members.filter(member => member !== target))
        if (targetNode !== undefined && receivesCommit) targetNode.index = this.commitIndex
        return ok({})
      })
    },
    'Maintenance.MoveLeader': (node, { targetID }, _deadlineMs, reply) => {
      const transferee = this.findNode(String(targetID))
      if (node !== this.leader || transferee === undefined || !this.canLead(transferee)) {
        reply(etcdError('etcdserver: not leader'))
        return
      }
      this.leader = transferee
      this.#term++
      this.refresh()
      reply(ok({}))
    }
  }

  /** Runs the health checks that etcd performs before it proposes a MemberAdd. */
  #validateAdd (node: EtcdNode, isLearner: boolean): EtcdResult<never> | undefined {
    const { voters, config } = this
    const startedCount = voters.filter(isStarted).length
    const isSingleVoter = startedCount === 1 && voters.length === 1
    if (!isLearner && !isSingleVoter && startedCount < quorum(voters.length + 1)) return NOT_ENOUGH_STARTED
    const requiredCount = config.requiresAllVoters ? voters.length : quorum(voters.length + 1)
    return voters.length > 1 && this.#countStableVoters(node) < requiredCount ? UNHEALTHY : undefined
  }

  /** Runs the conflict checks that etcd performs when it applies a MemberAdd. */
  #validateNewMember ({ id, peerUrls, isLearner }: Member): EtcdResult<never> | undefined {
    const { members, config } = this
    if (this.#removedIds.has(id)) return MEMBER_NOT_FOUND
    if (members.some(member => member.id === id)) return etcdError('etcdserver: member ID already exist')
    if (members.some(member => member.peerUrls.some(url => peerUrls.includes(url)))) {
      return etcdError('etcdserver: Peer URLs already exists')
    }
    const learnerCount = members.length - this.voters.length
    if (!isLearner || learnerCount < config.maxLearners) return undefined
    return etcdError('etcdserver: too many learner members in cluster')
  }

  /** Checks the learner's last known progress. Like etcd, it does not check that the learner is still alive. */
  #validatePromote (id: string): EtcdResult<never> | undefined {
    const target = this.members.find(member => member.id === id)
    if (target === undefined) return MEMBER_NOT_FOUND
    const node = this.findNode(id)
    const hasAcked = this.#lastAckedTerm.get(target.id) === this.#term
    if (node === undefined || !hasAcked || this.appliedIndex(node) < 0.9 * this.commitIndex) {
      return etcdError('etcdserver: can only promote a learner member which is in sync with leader')
    }
    const { voters } = this
    return voters.filter(isStarted).length + 1 < quorum(voters.length + 1) ? NOT_ENOUGH_STARTED : undefined
  }

  #validateRemove (node: EtcdNode, id: string): EtcdResult<never> | undefined {
    const target = this.localMembers(node).find(member => member.id === id)
    if (target?.isLearner === true) return undefined
    const remaining = this.voters.filter(voter => voter.id !== id)
    if (remaining.filter(isStarted).length < quorum(remaining.length)) return NOT_ENOUGH_STARTED
    const targetNode = this.findNode(id)
    const isConnected = target !== undefined && targetNode !== undefined && this.countsAsConnected(node, targetNode)
    const isDown = targetNode !== node && !isConnected
    if (isDown) return undefined
    return this.#countStableVoters(node) - 1 < quorum(this.voters.length - 1) ? UNHEALTHY : undefined
  }

  /** Counts the voters that have been connected to a node for the stabilization period, including the node itself. */
  #countStableVoters (node: EtcdNode): number {
    return this.voters.filter(({ id }) => {
      const voter = this.findNode(id)
      if (voter === undefined || voter === node) return voter === node
      const sinceMs = this.#connectedSinceMs.get(`${node.host} ${voter.host}`) ?? Infinity
      return this.countsAsConnected(node, voter) && this.#simulation.nowMs - sinceMs >= this.config.stabilizationMs
    }).length
  }

  /** Runs `execute` once the node has a leader. An accepted write may commit long after the client's deadline. */
  #withLeader (node: EtcdNode, deadlineMs: number, reply: Reply, execute: () => void, { isWrite = true } = {}): void {
    const { incarnation } = node
    const outlivesDeadline = isWrite && this.#random.chance(0.3)
    let isFinished = false
    let cancelTimeout: (() => void) | undefined
    const finish = (action: () => void): void => {
      if (isFinished || node.incarnation !== incarnation) return
      isFinished = true
      cancelTimeout?.()
      action()
    }
    const attempt = (): void => {
      if (isFinished || (this.#simulation.nowMs > deadlineMs && !outlivesDeadline)) return
      if (!this.hasLeader(node)) {
        cancelTimeout ??= this.#simulation.after(REQUEST_TIMEOUT_MS, () => { finish(() => { reply(TIMED_OUT) }) })
        this.#blockedRequests.push(attempt)
      } else if (isWrite) {
        this.#simulation.after(this.#random.between(0.5, 3), () => {
          if (this.hasLeader(node)) finish(execute)
          else attempt()
        })
      } else finish(execute)
    }
    attempt()
  }

  #proposeConfChange (node: EtcdNode, deadlineMs: number, reply: Reply, apply: () => EtcdResult<unknown>): void {
    this.#withLeader(node, deadlineMs, reply, () => {
      // Raft silently drops a configuration change while the previous one is unapplied, so the client times out.
      if (this.#hasPendingConfChange) return
      this.#hasPendingConfChange = true
      this.#simulation.after(this.#random.between(0.5, 5), () => {
        this.#hasPendingConfChange = false
        reply(this.leader === undefined ? TIMED_OUT : apply())
      })
    })
  }

  /** Applies a MemberUpdate. */
  updatePeerUrls (id: MemberId | undefined, peerUrls: readonly string[]): void {
    this.#commit(this.members.map(member => member.id === id ? { ...member, peerUrls } : member))
  }

  #applyConfChange (kind: MembershipChange['kind'], member: Member, members: readonly Member[]): void {
    const previousMembers = this.members
    this.#commit(members)
    this.refresh()
    this.onMembershipChange({ kind, member, previousMembers })
  }

  #commit (members = this.members): void {
    this.members = members
    this.#revisions.push(this.store.revision)
    this.#log.push({ index: ++this.commitIndex, committedAtMs: this.#simulation.nowMs, members })
    if (this.#log.length > 600) this.#log.splice(0, 300)
  }

  // --- Streaming RPCs ---

  /** Renews a lease. Returns false if the lease does not exist, and undefined if the node has no leader. */
  keepAlive (node: EtcdNode, leaseId: string): boolean | undefined {
    if (!this.hasLeader(node)) return undefined
    const lease = this.store.leases.get(leaseId)
    if (lease === undefined) return false
    lease.expiresAtMs = this.#simulation.nowMs + lease.ttlMs
    return true
  }

  /** Watches all keys. Returns a function that cancels the watch. */
  watch (watcher: Watcher): () => void {
    this.#watchers.add(watcher)
    return () => { this.#watchers.delete(watcher) }
  }

  #expireLeases (): void {
    if (this.leader === undefined || this.alarm?.kind === 'CORRUPT') return
    for (const [id, { expiresAtMs }] of this.store.leases) {
      if (expiresAtMs > this.#simulation.nowMs) continue
      this.#commit()
      this.store.revoke(id)
    }
  }

  // --- Process lifecycle ---

  /**
   * Starts etcd with `--initial-cluster-state existing`.
   *
   * @param peerUrl the advertised peer URL; startup fails if it belongs to another host
   * @param initialCluster the peer URLs in `--initial-cluster`, which etcd ignores if it has data
   * @param onExit called once, when the process exits
   */
  start (
    node: EtcdNode, name: string, peerUrl: string, initialCluster: readonly string[],
    onExit: (cause: NodeExitCause) => void
  ): void {
    node.isUp = true
    node.startedAtMs = this.#simulation.nowMs
    node.servesClients = false
    node.onExit = onExit
    const incarnation = ++node.incarnation
    const isRunning = (): boolean => node.incarnation === incarnation && node.isUp
    if (!node.hasData) node.id = undefined
    this.refresh()
    if (node.hasData) {
      // The previous process may have died before it published the member's name.
      const isUnpublished = this.members.some(member => member.id === node.id && !isStarted(member))
      if (isUnpublished) this.#publish(node, name, isRunning)
      return
    }
    const exitAfter = (delayMs: number, cause: NodeExitCause): void => {
      this.#simulation.after(delayMs, () => { if (isRunning()) this.terminate(node, cause) })
    }
    if (peerUrl !== node.peerUrl) { exitAfter(300, 'PortInUse'); return }
    this.#simulation.after(this.#random.between(100, 700), () => {
      if (!isRunning()) return
      const peer = this.#findConnectedPeer(node)
      if (peer === undefined) { exitAfter(0, 'PeerUnreachable'); return }
      const members = this.localMembers(peer)
      const self = members.find(({ peerUrls }) => peerUrls.includes(peerUrl))
      const urls = members.map(({ peerUrls: [url = ''] }) => url)
      const membersMatch = urls.length === initialCluster.length && urls.every(url => initialCluster.includes(url))
      if (self === undefined || !membersMatch) { exitAfter(0, 'MembershipChanged'); return }
      node.id = self.id
      this.refresh()
      this.#loadData(node, name, isRunning, this.#random.between(...this.config.loadTimeMs))
    })
  }

  /** Transfers the cluster's data to a new member. The transfer stalls while the leader is unreachable. */
  #loadData (node: EtcdNode, name: string, isRunning: () => boolean, remainingMs: number): void {
    if (!isRunning()) return
    if (node.id !== undefined && this.#removedIds.has(node.id)) { this.terminate(node, 'MemberRemoved'); return }
    const isLoading = this.isLoading(node)
    if (isLoading && this.#hasLostLog(node)) {
      this.#simulation.after(this.#random.between(50, 800), () => {
        if (isRunning()) this.terminate(node, 'RaftLogLost')
      })
      return
    }
    if (remainingMs > 0) {
      this.#simulation.after(50, () => { this.#loadData(node, name, isRunning, remainingMs - (isLoading ? 50 : 0)) })
      return
    }
    node.hasData = true
    node.index = this.commitIndex
    node.inSyncAtMs = this.#simulation.nowMs
    this.refresh()
    this.#publish(node, name, isRunning)
  }

  /** Commits the member's name and client URLs, which marks it as started. */
  #publish (node: EtcdNode, name: string, isRunning: () => boolean): void {
    const retry = (): void => { if (isRunning()) this.#publish(node, name, isRunning) }
    this.#withLeader(node, Infinity, retry, () => {
      const clientUrls = [node.clientUrl]
      this.#commit(this.members.map(member => member.id === node.id ? { ...member, name, clientUrls } : member))
      this.onMemberStarted(node)
    })
  }

  /** Stops a node's process, if it is running, and leaves its disk intact. */
  terminate (node: EtcdNode, cause: NodeExitCause): void {
    if (!node.isUp) return
    this.#stopReplication(node)
    node.isUp = false
    node.lastUpMs = this.#simulation.nowMs
    node.incarnation++
    const { onExit } = node
    node.onExit = undefined
    this.refresh()
    onExit?.(cause)
  }
}

function isWriteTxn ({ compare = [], success = [], failure = [] }: ITxnRequest): boolean {
  return compare.length > 0 || [...success, ...failure].some(op => !('request_range' in op))
}

function toWireMember ({ id, name, peerUrls, clientUrls, isLearner }: Member): object {
  return { ID: id, name, peerURLs: peerUrls, clientURLs: clientUrls, isLearner }
}
