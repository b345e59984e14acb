/**
 * A host that wants its etcd in the cluster. It decides as `lockkeeper join` does (src/member/decide.ts), from the disk
 * alone, so that it can die at any moment.
 */
import type { JoinResult } from '../../src/admission/responses.ts'
import { hexId, memberIdFromHex } from '../../src/admission/rules/types.ts'
import type { JoinRequest, MemberId } from '../../src/admission/rules/types.ts'
import { planRecovery, decideNextStep } from '../../src/member/decide.ts'
import { withoutMembership } from '../../src/member/state-file.ts'
import type { MemberFile } from '../../src/member/state-file.ts'
import type { Environment } from './endpoint.ts'
import { SimulatedProcess } from './engine.ts'
import type { End, EtcdNode } from './etcd.ts'
import type { SimulatedServer } from './server.ts'

/**
 * How it asks.
 * - steady: as `lockkeeper join`.
 * - hasty: it hangs up early.
 * - double: it sends each request twice, to any two servers.
 * - k0s: with no secret, held for 8 s, and then asleep for longer and longer.
 */
export type Manner = 'steady' | 'hasty' | 'double' | 'k0s'

/**
 * Whether its etcd starts once it was let in.
 * - yes: it does.
 * - never: it does not, and its joiner does not ask again.
 * - loops: it does not, and its joiner asks again at once, until the end of all faults.
 * - gives-back: its user stops it, and it gives its membership back.
 */
export type Start = 'yes' | 'never' | 'loops' | 'gives-back'

export interface JoinerPlan {
  readonly host: string
  /** Its name in the cluster. */
  readonly node: string
  /** The host whose peer URL it gives: its own, but for a mistake. */
  readonly urlOf: string
  readonly comesAtMs: number
  readonly manner: Manner
  /** Between the answer and the start of etcd, at the first try. */
  readonly startsAfterMs: number
  readonly start: Start
}

/** Hears what joiners do. */
export interface Court {
  readonly onAsk: (joiner: Joiner, dataLost: MemberId | undefined) => void
  readonly onAnswer: (joiner: Joiner, server: SimulatedServer, answer: JoinResult) => void
  readonly log: (line: string) => void
}

type Admitted = JoinResult & { readonly kind: 'member' }

const HOLD_MS = 25_000
const K0S_HOLD_MS = 8_000
/** A real k0s sleeps for up to a minute. */
const LONGEST_SLEEP_MS = 16_000
/** How long a server goes on holding a request whose connection is cut. */
const HANG_UP_NOTICED_MS = 15_000

export class Joiner {
  readonly plan: JoinerPlan
  readonly node: EtcdNode
  readonly peerUrl: string
  /** What it has given up for: a refusal, or its user. */
  givenUp: string | undefined
  /** It answers this at its peer URL while it asks. */
  challenge: string | undefined
  /** The requests that servers hold for it, since when and where. */
  readonly held = new Map<object, { readonly server: SimulatedServer, readonly sinceMs: number }>()
  /** When it last lost its power. */
  diedAtMs = -Infinity
  /** Its note on the disk. */
  note: MemberFile | undefined
  #process: SimulatedProcess
  readonly #environment: Environment
  readonly #servers: readonly SimulatedServer[]
  readonly #court: Court
  readonly #loopsUntilMs: number
  #hasStarted = false

  constructor (
    environment: Environment, plan: JoinerPlan, servers: readonly SimulatedServer[], court: Court, loopsUntilMs: number
  ) {
    const { simulation, random, etcd } = environment
    this.#environment = environment
    this.plan = plan
    this.#servers = servers
    this.#court = court
    this.#loopsUntilMs = loopsUntilMs
    this.node = etcd.nodeOn(plan.host)
    this.peerUrl = etcd.nodeOn(plan.urlOf).peerUrl
    this.#process = new SimulatedProcess(simulation, random)
    if (this.node.id !== undefined) {
      this.note = { ...this.#newNote(), phase: 'joined', memberId: hexId(this.node.id) }
      this.node.onEnd = end => { this.#process.deliver(() => { void this.#goOn(end) }) }
    } else simulation.after(plan.comesAtMs, () => { this.#boot() })
  }

  /** The host loses its power, and comes back; its disk may be another one then. */
  cutPower (downMs: number, disk: 'kept' | 'lost' | 'data-lost'): void {
    this.#process.kill()
    this.challenge = undefined
    const { simulation, etcd } = this.#environment
    this.diedAtMs = simulation.nowMs
    etcd.end(this.node, 'killed')
    if (disk !== 'kept') this.node.hasData = false
    if (disk === 'lost') this.note = undefined
    const dead = this.#process
    simulation.after(downMs, () => { if (this.#process === dead) this.#boot() })
  }

  freeze (ms: number): void {
    const process = this.#process
    if (!process.isAlive || process.isFrozen) return
    process.freeze()
    this.#environment.simulation.after(ms, () => { process.thaw() })
  }

  #boot (): void {
    const { simulation, random } = this.#environment
    this.#process = new SimulatedProcess(simulation, random)
    void this.#goOn(undefined)
  }

  /** @param end of its etcd, when that has just ended */
  async #goOn (end: End | undefined): Promise<void> {
    const { clock } = this.#process
    const { random } = this.#environment
    for (let ended = end; this.givenUp === undefined; ended = await this.#runEtcd()) {
      if (ended !== undefined) {
        this.#tidyAfter(ended)
        await clock.sleep(random.between(500, 2_000))
      }
      const next = decideNextStep(this.node.hasData, this.note)
      if (next.kind === 'refuse') this.givenUp = next.message
      else if (next.kind === 'request') await this.#join(next.dataLost)
    }
  }

  #newNote (): MemberFile {
    const { plan: { host, node }, peerUrl } = this
    // On a new disk it has another one.
    const secret = `${host} at ${this.#environment.simulation.nowMs}`
    return { node, peerUrl, clientUrl: '', phase: 'intended', secret }
  }

  /** As src/member/join.ts does. */
  #tidyAfter (end: End): void {
    this.#court.log(`${this.plan.host}: etcd has ended: ${end}`)
    if (end === 'killed') return
    const note = this.note ?? this.#newNote()
    const reached = note.phase === 'started' && !this.node.hasData && end !== 'log-lost' ? 'admitted' : note.phase
    const { moveDataAside: isUseless, phase } = planRecovery(end, reached)
    if (isUseless) this.node.hasData = false
    this.note = phase === 'intended' ? withoutMembership(note) : { ...note, phase }
  }

  /** Asks until it is let in, or gives up. */
  async #join (dataLost: string | undefined): Promise<void> {
    const { clock } = this.#process
    const { plan } = this
    const { random, simulation } = this.#environment
    this.note = { ...this.#newNote(), ...this.note }
    this.challenge = `${plan.host} at ${simulation.nowMs}`
    const lostId = dataLost === undefined ? undefined : memberIdFromHex(dataLost)
    const answer = await this.#untilAnswered(lostId)
    this.challenge = undefined
    if (answer.kind === 'refuse') {
      this.#court.log(`${plan.host}: gives up: ${answer.reason}: ${answer.detail}`)
      // One that is told that it is running already looks again later: its service manager starts it anew.
      if (answer.reason === 'AlreadyMember') await clock.sleep(random.between(5_000, 15_000))
      else this.givenUp = answer.reason
      return
    }
    this.note = { ...this.note, phase: 'admitted', memberId: hexId(answer.memberId) }
    this.#cluster = answer.initialCluster.map(entry => entry.slice(entry.indexOf('=') + 1))
    switch (plan.start) {
      case 'never': this.givenUp = 'it never starts'; return
      case 'gives-back': await this.#giveBack(answer.memberId); return
      case 'loops':
        if (simulation.nowMs > this.#loopsUntilMs) this.givenUp = 'it has looped for long enough'
        await clock.sleep(random.between(500, 5_000))
        return
      case 'yes':
        await clock.sleep(this.#hasStarted ? random.between(20, 500) : plan.startsAfterMs)
        this.#hasStarted = true
    }
  }

  #cluster: readonly string[] = []

  async #giveBack (id: MemberId): Promise<void> {
    this.givenUp = 'its user stopped it'
    const server = this.#servers.find(({ isReady }) => isReady)
    if (server === undefined) return
    this.#court.onAsk(this, id)
    server.process.deliver(() => { void server.admission?.removeMember(id, 'given back', 4_000) })
  }

  /** Resolves when it has ended; at once when there is nothing to start. */
  async #runEtcd (): Promise<End | undefined> {
    const { node, plan, peerUrl } = this
    const { etcd } = this.#environment
    if (this.givenUp !== undefined || (!node.hasData && this.note?.phase !== 'admitted')) return undefined
    if (!node.hasData && plan.start !== 'yes') return undefined
    const process = this.#process
    const note = this.note ?? this.#newNote()
    this.note = { ...note, phase: note.phase === 'joined' ? 'joined' : 'started' }
    void this.#noteVoter(process)
    return new Promise(resolve => {
      etcd.start(node, plan.node, peerUrl, this.#cluster, end => { process.deliver(() => { resolve(end) }) })
    })
  }

  /** As src/member/runners/child-process.ts does. */
  async #noteVoter ({ clock }: SimulatedProcess): Promise<void> {
    const { etcd } = this.#environment
    const { node } = this
    const { run } = node
    do {
      await clock.sleep(250)
      if (!node.isUp || node.run !== run + 1 || this.note === undefined) return
    } while (!node.hasData || !etcd.membersAt(node).some(({ id, isLearner }) => id === node.id && !isLearner))
    this.note = { ...this.note, phase: 'joined' }
  }

  async #untilAnswered (dataLost: MemberId | undefined): Promise<JoinResult & { readonly kind: 'member' | 'refuse' }> {
    const { clock } = this.#process
    const { random } = this.#environment
    for (let tries = 0; ; tries++) {
      const manner = tries > 12 && this.plan.manner === 'hasty' ? 'steady' : this.plan.manner
      const isK0s = manner === 'k0s'
      const holdMs = isK0s ? K0S_HOLD_MS : Math.min(tries, 1) * HOLD_MS
      const patienceMs = manner === 'hasty' ? random.between(5, 4_000) : holdMs + (isK0s ? 2_000 : 20_000)
      const sentAtMs = clock.now()
      const requests = [this.#ask(holdMs, patienceMs, dataLost)]
      if (manner === 'double') {
        await clock.sleep(random.between(1, 500))
        requests.push(this.#ask(holdMs, patienceMs, dataLost))
      }
      const answers = await Promise.all(requests)
      const final = answers.find(isAdmitted) ?? answers.find(answer => answer?.kind === 'refuse')
      if (final?.kind === 'member' || final?.kind === 'refuse') return final
      const [answer] = answers
      const wasHeld = holdMs > 0 && answer !== undefined && clock.now() - sentAtMs >= holdMs
      const retryAfterMs = answer?.kind === 'wait' ? answer.retryAfterSeconds * 1_000 : Math.min(5_000, 1_000 * 2 ** tries)
      const pauseMs = wasHeld ? 1 : retryAfterMs * (1 + random.next() / 4)
      await clock.sleep(isK0s ? Math.min(LONGEST_SLEEP_MS, 1_000 * 2 ** tries) : pauseMs)
    }
  }

  /** One request to a server that the balancer chooses; undefined when no answer comes. */
  async #ask (holdMs: number, patienceMs: number, dataLost: MemberId | undefined): Promise<JoinResult | undefined> {
    const { simulation, random, network, latencyMs } = this.#environment
    const process = this.#process
    const { plan: { host }, held } = this
    // It asks each server for /readyz now and then.
    const ready = this.#servers.filter(({ isReady }) => isReady)
    const server = random.pick(ready.length > 0 && random.chance(0.9) ? ready : this.#servers)
    const { process: serving, admission } = server
    const passOn = (work: () => void): void => { simulation.after(random.between(...latencyMs), work) }
    return new Promise(resolve => {
      const request = {}
      const hangUp = new AbortController()
      const letGo = (): void => {
        if (!held.delete(request)) return
        serving.deliver(() => { hangUp.abort() })
      }
      const finish = (answer: JoinResult | undefined): void => {
        cancelTimeout()
        process.deliver(() => { resolve(answer) })
      }
      const cancelTimeout = simulation.after(patienceMs, () => {
        if (network.isOpen(host, server.name)) passOn(letGo)
        else simulation.after(HANG_UP_NOTICED_MS, letGo)
        process.deliver(() => { resolve(undefined) })
      })
      if (!serving.isAlive || admission === undefined) { passOn(() => { finish(undefined) }); return }
      passOn(() => {
        if (!network.isOpen(host, server.name)) return
        serving.deliver(() => {
          this.#court.onAsk(this, dataLost)
          const reset = (): void => { held.delete(request); passOn(() => { finish(undefined) }) }
          server.held.add(reset)
          held.set(request, { server, sinceMs: simulation.nowMs })
          void admission.gatekeeper.join(this.#request(dataLost), { holdMs, signal: hangUp.signal }).then(answer => {
            held.delete(request)
            server.held.delete(reset)
            this.#court.onAnswer(this, server, answer)
            if (answer.kind === 'disconnected') return
            passOn(() => { if (network.isOpen(server.name, host)) finish(answer) })
          })
        })
      })
    })
  }

  #request (dataLost: MemberId | undefined): JoinRequest {
    const { plan: { node, manner }, peerUrl, challenge } = this
    const token = { id: 't', node: undefined, uses: undefined }
    const request = { node, peerUrl, peerAddress: peerUrl, token }
    const proof = { dataLost, secretHash: this.note?.secret, challenge, isWaiting: true }
    return manner === 'k0s' ? request : { ...request, ...proof }
  }
}

function isAdmitted (answer: JoinResult | undefined): answer is Admitted { return answer?.kind === 'member' }
