/**
 * Looks at each call, change and answer of a run for a broken promise (docs/protocol.md, "What always holds"). It knows
 * the truth, and forgives what no server could know yet.
 */
import type { JoinResult } from '../../src/admission/responses.ts'
import { hexId, isPending, isStarted } from '../../src/admission/rules/types.ts'
import type { JoinRecord, QueueEntry, Member, MemberId } from '../../src/admission/rules/types.ts'
import type { Policy } from '../../src/admission/rules/policy.ts'
import type { UnaryCalls } from '../../src/etcd/client/endpoint.ts'
import { KEY_PREFIX } from '../../src/etcd/client/txn-codec.ts'
import { msAt } from './engine.ts'
import type { Simulation } from './engine.ts'
import { quorum, votersIn } from './etcd.ts'
import type { Change, EtcdCluster } from './etcd.ts'
import type { Joiner } from './joiner.ts'
import type { Network } from './network.ts'
import type { SimulatedServer } from './server.ts'

/** What Lockkeeper promises. */
export type Promised =
  | 'one pending member'
  | 'the quorum is kept'
  | 'one membership for each joiner'
  | 'no voter is removed unasked'
  | 'every joiner becomes a voter'
  | 'nobody is removed who gets on'
  | 'the oldest comes first'
  | 'whoever is promoted is fit'
  | 'refusals are right'
  | 'whoever waits is told why'

export interface Violation {
  readonly promise: Promised
  readonly atMs: number
  readonly text: string
}

/** A member counts as fit for a second after it was last seen (docs/protocol.md), and a look takes some time. */
const FIT_FOR_MS = 1_100
/** What has reached a learner shows for two seconds that it hears the voters. */
const HEARD_FOR_MS = 2_100
/** An older joiner that has waited for so long is known to its server. */
const PRESENT_MS = 1_000
/** After a fault, servers need some time until they see the same again. */
const TROUBLE_MS = 15_000
const MISTAKEN_CLOCK_MS = 2_500
/** For so long a server may hold a request of a host that has lost its power. */
const FORMER_LIFE_MS = 40_000

export class Checker {
  readonly violations: Violation[] = []
  /** How often something happened that nobody can prevent. */
  unavoidable = 0
  joiners: readonly Joiner[] = []
  readonly counts = { add: 0, promote: 0, remove: 0 }
  /** Until when faults may have kept servers from knowing what they have to. */
  #troubledUntilMs = -Infinity
  /** Whose removal its own node or an administrator has asked for. */
  readonly #unwanted = new Set<MemberId>()
  readonly #lastAskedMs = new Map<string, number>()
  /** Since when each has asked without being let in. */
  readonly #waitsSinceMs = new Map<Joiner, number>()
  readonly #replacedAtMs = new Map<string, number>()
  readonly #addedAtMs = new Map<MemberId, number>()
  /** The peer URLs of those whose last join has come to nothing: they let others go first. */
  readonly #failed = new Set<string>()
  /** The revision at which the slot was taken that was looked at last. */
  #slot: string | undefined
  readonly #memberOf = new Map<Joiner, MemberId>()
  readonly #fitWhenPromoted = new Set<MemberId>()
  readonly #simulation: Simulation
  readonly #network: Network
  readonly #etcd: EtcdCluster
  readonly #policy: Policy
  readonly #log: (line: string) => void

  constructor (
    simulation: Simulation, network: Network, etcd: EtcdCluster, policy: Policy, log: (line: string) => void
  ) {
    this.#simulation = simulation
    this.#network = network
    this.#etcd = etcd
    this.#policy = policy
    this.#log = log
    etcd.onChange = change => { this.#onChange(change) }
  }

  violated (promise: Promised, text: string): void {
    const atMs = this.#simulation.nowMs
    this.violations.push({ promise, atMs, text })
    this.#log(`!!! ${promise}: ${text}`)
  }

  trouble (forMs: number): void {
    this.#troubledUntilMs = Math.max(this.#troubledUntilMs, this.#simulation.nowMs + forMs + TROUBLE_MS)
  }

  /** An administrator, or its own node, wants the member gone. */
  allowRemoval (id: MemberId): void { this.#unwanted.add(id) }
  isUnwanted (id: MemberId): boolean { return this.#unwanted.has(id) }

  onAsk (joiner: Joiner, dataLost: MemberId | undefined): void {
    const { nowMs } = this.#simulation
    this.#lastAskedMs.set(joiner.peerUrl, nowMs)
    if (!this.#waitsSinceMs.has(joiner)) this.#waitsSinceMs.set(joiner, nowMs)
    if (dataLost !== undefined) this.allowRemoval(dataLost)
  }

  onCall (server: SimulatedServer, call: keyof UnaryCalls, request: object): void {
    const { peerURLs: [peerUrl] = [], ID } = request as { peerURLs?: readonly string[], ID?: string }
    const member = this.#etcd.members.find(({ id }) => id === ID)
    if (call === 'Cluster.MemberAdd' && peerUrl !== undefined) this.#checkOrder(server, peerUrl)
    if (call === 'Cluster.MemberPromote' && member?.isLearner === true) this.#checkPromotion(server, member)
    if (call === 'Cluster.MemberRemove' && member !== undefined) this.#checkRemoval(server, member)
  }

  #nameOf (id: MemberId): string { return this.#etcd.nodeOf(id)?.host ?? hexId(id) }
  #isFit ({ id }: Member): boolean { return this.#etcd.badForMs(this.#etcd.nodeOf(id)) <= FIT_FOR_MS }

  /** @param isSeen a Status would show that it is cut off from the leader */
  #seemsFit (member: Member, isSeen: boolean): boolean {
    const node = this.#etcd.nodeOf(member.id)
    return this.#isFit(member) || (!isSeen && node?.isUp === true && node.hasData)
  }

  /** How many voters may fail until the quorum is lost; negative when it is. */
  #tolerance (members: readonly Member[], isFit = (member: Member): boolean => this.#isFit(member)): number {
    const voters = votersIn(members)
    return voters.filter(voter => isStarted(voter) && isFit(voter)).length - quorum(voters.length)
  }

  #checkPromotion ({ name, looks, options: { hasClientUrls } }: SimulatedServer, learner: Member): void {
    const { nowMs } = this.#simulation
    const who = `${name} promotes ${this.#nameOf(learner.id)}`
    const look = looks.get(learner.id)
    if (look?.hasData !== true || nowMs - look.atMs > FIT_FOR_MS) {
      this.violated('whoever is promoted is fit', `${who} without having seen that it has the data`)
    }
    const node = this.#etcd.nodeOf(learner.id)
    const isFit = this.#etcd.badForMs(node) <= (node?.isUp === true ? HEARD_FOR_MS : FIT_FOR_MS)
    if (isFit) this.#fitWhenPromoted.add(learner.id)
    else this.violated('whoever is promoted is fit', `${who}, which has not been a working member for a while`)
    const promoted = { ...learner, isLearner: false }
    const members = this.#etcd.members.map(member => member === learner ? promoted : member)
    // During an election it waits for the next leader, which needs a quorum to become one.
    const hasLeader = hasClientUrls && this.#etcd.leader !== undefined
    const seemsFit = (member: Member): boolean => member === promoted || this.#seemsFit(member, hasLeader)
    if (isFit && this.#tolerance(members, seemsFit) < 0) {
      this.violated('the quorum is kept', `${who} while too few of the voters are there`)
    }
  }

  #checkRemoval ({ name, looks, options: { hasClientUrls } }: SimulatedServer, member: Member): void {
    const { id, isLearner, peerUrls: [peerUrl = ''] } = member
    const node = this.#etcd.nodeOf(id)
    const who = `${name} removes ${this.#nameOf(id)}`
    if (isLearner) {
      // It gets no longer than loading takes, once it should have started: anything may answer at its peer URL.
      const longestMs = this.#policy.startTimeoutMs + this.#etcd.rules.loadingMs[1]
      const isOverdue = this.#simulation.nowMs - (this.#addedAtMs.get(id) ?? 0) >= longestMs
      const isLoading = node?.id === id && this.#etcd.isLoading(node) && !isOverdue
      const sinceMs = (isLoading ? node.startedAtMs : node?.inSyncAtMs) ?? Infinity
      const isWorking = isLoading || (this.#etcd.isInSync(node) && this.#simulation.nowMs - sinceMs > 5_000)
      // A server that could not reach it when it last looked cannot know.
      const ways = [[name, node?.host ?? ''], [node?.host ?? '', name]] as const
      const isSeen = ways.every(([from, to]) => this.#network.openForMs(from, to) > FIT_FOR_MS)
      const visibleSinceMs = Math.max(sinceMs, this.#network.openSinceMs(node?.host ?? ''))
      if (isWorking && isSeen && !this.#unwanted.has(id) && !this.#wasGivenUp(id, visibleSinceMs)) {
        this.violated('nobody is removed who gets on', `${who}, which works`)
      }
      return
    }
    this.#replacedAtMs.set(peerUrl, this.#simulation.nowMs)
    const others = this.#etcd.members.filter(other => other !== member)
    if (this.#tolerance(others, other => this.#seemsFit(other, hasClientUrls)) < 0) {
      this.violated('the quorum is kept', `${who}, and the others are no quorum`)
    }
    const badForMs = this.#etcd.badForMs(node)
    const hasAskedSince = (this.#lastAskedMs.get(peerUrl) ?? -Infinity) > this.#simulation.nowMs - badForMs
    // Somebody with its name and address has come, and it has been silent for longer than a restart takes. The server
    // may not have heard it for some time before.
    const silentForMs = badForMs <= FIT_FOR_MS ? 0 : this.#simulation.nowMs - (looks.get(id)?.hadAtMs ?? Infinity)
    const isReplaced = hasAskedSince && silentForMs >= Math.min(10_000, this.#policy.replaceAfterMs)
    if (!this.#unwanted.has(id) && !isReplaced) {
      this.violated('no voter is removed unasked', `${who}, which was there ${Math.round(badForMs)} ms ago`)
    }
  }

  /** Its removal was recorded before anybody could see it work: then it goes on. */
  #wasGivenUp (id: MemberId, beforeMs: number): boolean {
    const pair = this.#etcd.store.pairs.get(`${KEY_PREFIX}joins/${hexId(id)}`)
    const { evictingAt } = JSON.parse(pair?.value.toString() ?? '{}') as Partial<JoinRecord>
    return evictingAt !== undefined && msAt(evictingAt) < beforeMs + MISTAKEN_CLOCK_MS
  }

  /** Has an older joiner waited, which could have been let in? */
  #checkOrder (server: SimulatedServer, peerUrl: string): void {
    // Its first call decides: it may have to be repeated for some time.
    const slot = this.#etcd.store.pairs.get(`${KEY_PREFIX}slot`)?.create_revision
    if (slot === this.#slot) return
    this.#slot = slot
    const { nowMs } = this.#simulation
    const isReplacement = (this.#replacedAtMs.get(peerUrl) ?? -Infinity) > nowMs - 30_000
    const isShared = this.joiners.filter(joiner => joiner.peerUrl === peerUrl).length > 1
    if (isReplacement || isShared || nowMs < this.#troubledUntilMs) return
    const line = this.#line()
    const own = line.findIndex(entry => entry.peerAddress === peerUrl)
    const added = this.joiners.find(joiner => joiner.peerUrl === peerUrl)
    // Its former life and this one share a place in the line, which the end of either request gives up.
    if (added !== undefined && nowMs - added.diedAtMs < FORMER_LIFE_MS) return
    for (const { node, peerAddress } of own === -1 ? line : line.slice(0, own)) {
      const older = this.joiners.find(joiner => joiner.peerUrl === peerAddress && joiner.plan.node === node)
      const isExcepted = this.#isMember(peerAddress) || this.#failed.has(peerAddress)
      if (older === undefined || isExcepted || this.#sharesWithAnother(older)) continue
      // One that has lost its place may have waited longer all the same.
      if (this.#waitedMs(older) <= this.#waitedMs(added)) continue
      const seat = [...older.held.values()].find(({ server: { process }, sinceMs }) => {
        return process.isAlive && !process.isFrozen && nowMs - sinceMs > PRESENT_MS
      })
      if (seat === undefined) continue
      this.violated('the oldest comes first', `${server.name} adds ${peerUrl} before ${older.plan.host}, which is ` +
      `older and has waited at ${seat.server.name} for ${Math.round(nowMs - seat.sinceMs)} ms`)
      return
    }
  }

  #waitedMs (joiner: Joiner | undefined): number {
    const sinceMs = joiner === undefined ? undefined : this.#waitsSinceMs.get(joiner)
    return sinceMs === undefined ? 0 : this.#simulation.nowMs - sinceMs
  }

  #line (): ReadonlyArray<Pick<QueueEntry, 'node' | 'peerAddress'>> {
    return [...this.#etcd.store.pairs]
      .filter(([key]) => key.startsWith(`${KEY_PREFIX}line/`))
      .sort(([, a], [, b]) => Number(a.create_revision) - Number(b.create_revision))
      .map(([, { value }]) => JSON.parse(value.toString()) as QueueEntry)
  }

  #isMember (peerUrl: string): boolean {
    return this.#etcd.members.some(({ peerUrls }) => peerUrls.includes(peerUrl))
  }

  /** By mistake two joiners may have one name or one peer URL: then one of them is refused, or waits for ever. */
  #sharesWithAnother (joiner: Joiner): boolean {
    return this.joiners.some(other => other !== joiner &&
      (other.plan.node === joiner.plan.node || other.peerUrl === joiner.peerUrl))
  }

  #onChange ({ kind, member, before }: Change): void {
    const { id, peerUrls: [peerUrl = ''] } = member
    const { members } = this.#etcd
    this.counts[kind]++
    if (kind === 'add') this.#addedAtMs.set(id, this.#simulation.nowMs)
    if (kind === 'remove' && member.isLearner) this.#failed.add(peerUrl)
    if (kind === 'promote') this.#failed.delete(peerUrl)
    const voters = votersIn(members).map(voter => this.#nameOf(voter.id))
    this.#log(`etcd: ${kind} ${this.#nameOf(id)}; voters: ${voters.join(' ')}`)
    const pending = members.filter(isPending)
    if (kind === 'add' && pending.length > 1) {
      this.violated('one pending member', pending.map(one => this.#nameOf(one.id)).join(', '))
    }
    if (kind !== 'promote') return
    const hasData = this.#etcd.nodeOf(id)?.hasData === true
    if (hasData && this.#tolerance(members) >= this.#tolerance(before)) return
    // It has died since the request was sent.
    if (this.#fitWhenPromoted.has(id)) this.unavoidable++
    else this.violated('the quorum is kept', `the promotion of ${this.#nameOf(id)} lowers how many voters may fail`)
  }

  onAnswer (joiner: Joiner, { name }: SimulatedServer, answer: JoinResult): void {
    if (answer.kind === 'disconnected') return
    if (answer.kind !== 'wait') this.#waitsSinceMs.delete(joiner)
    const { host, node } = joiner.plan
    const what = answer.kind === 'member' ? hexId(answer.memberId) : `${answer.reason}: ${answer.detail}`
    this.#log(`${name} to ${host}: ${answer.kind} ${what}`)
    switch (answer.kind) {
      case 'member': {
        const names = answer.initialCluster.map(entry => entry.slice(0, entry.indexOf('=')))
        if (new Set(names).size < names.length || !answer.initialCluster.includes(`${node}=${joiner.peerUrl}`)) {
          this.violated('one membership for each joiner', `${host} cannot start with ${answer.initialCluster.join()}`)
        }
        this.#checkMembership(joiner, answer.memberId)
        return
      }
      case 'wait':
        if (answer.detail === '' || answer.retryAfterSeconds < 1 || answer.retryAfterSeconds > 60) {
          this.violated('whoever waits is told why', `${host} is told ${answer.retryAfterSeconds} s, ${answer.detail}`)
        }
        return
      case 'refuse': {
        if (this.#sharesWithAnother(joiner)) return
        const wasUp = joiner.node.isUp || this.#simulation.nowMs - joiner.node.lastUpMs <= FIT_FOR_MS + 1_500
        const isRight = answer.reason === 'ClusterFull'
          ? this.#etcd.members.length >= this.#policy.maxMembers
          : answer.reason === 'AlreadyMember' && wasUp
        if (!isRight) this.violated('refusals are right', `${name} refuses ${host}: ${what}`)
      }
    }
  }

  #checkMembership (joiner: Joiner, id: MemberId): void {
    const { members } = this.#etcd
    const last = this.#memberOf.get(joiner)
    if (last !== undefined && last !== id && members.some(member => member.id === last)) {
      this.violated('one membership for each joiner', `${joiner.plan.host} has ${hexId(last)}, and gets ${hexId(id)}`)
    }
    const holder = [...this.#memberOf].find(([other, theirs]) => other !== joiner && theirs === id)?.[0]
    // k0s shows nothing that would tell two nodes with one name, URL and token apart.
    if (holder !== undefined && holder.plan.manner !== 'k0s' && joiner.plan.manner !== 'k0s') {
      this.violated('one membership for each joiner', `${joiner.plan.host} gets that of ${holder.plan.host}`)
    }
    this.#memberOf.set(joiner, id)
  }
}
