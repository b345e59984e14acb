/**
 * A simulated `lockkeeper join`. It uses the production decision logic (src/member/join/decide.ts), which depends
 * only on the state on disk, so the host can crash at any point.
 */
import type { JoinResult } from '../../../src/admission/responses.ts'
import type { JoinRequest } from '../../../src/admission/rules/types.ts'
import { hexId, memberIdFromHex } from '../../../src/lib/etcd.ts'
import type { MemberId } from '../../../src/lib/etcd.ts'
import { urlHost } from '../../../src/lib/net.ts'
import { decideNextStep, planRecovery } from '../../../src/member/join/decide.ts'
import { isAdmitted, withoutMembership } from '../../../src/member/state/member-file.ts'
import type { AdmittedMember, MemberFile } from '../../../src/member/state/member-file.ts'
import type { MemberIds } from '../../../src/member/storage/wal.ts'
import type { Environment } from './endpoint.ts'
import { SimulatedProcess } from './engine.ts'
import type { EtcdNode, NodeExitCause } from './etcd.ts'
import type { SimulatedServer } from './server.ts'

/**
 * How a joiner sends its requests.
 * - normal: behaves like `lockkeeper join`.
 * - short-timeout: disconnects early.
 * - duplicate: sends every request twice, each time to a random server.
 * - k0s: sends no secret, long-polls for 8 s, and backs off exponentially.
 */
export type ClientBehavior = 'normal' | 'short-timeout' | 'duplicate' | 'k0s'

/**
 * A joiner's behavior after it is admitted.
 * - normal: starts etcd.
 * - never: neither starts etcd nor retries.
 * - crash-loop: never starts etcd, but keeps rejoining until fault injection stops.
 * - rollback: is interrupted by the operator and rolls back its membership.
 * - split-brain, hang: stops retrying, and leaves an etcd with that `Defect` at its peer URL.
 */
export type StartupBehavior = 'normal' | 'never' | 'crash-loop' | 'rollback' | 'split-brain' | 'hang'

/** The data that a host loses in a power cycle. `whole-disk` includes the joiner's state file. */
export type DataLoss = 'none' | 'etcd-data' | 'whole-disk'

export interface JoinerSpec {
  readonly host: string
  /** The etcd member name. */
  readonly name: string
  /** The host in the joiner's peer URL. Differs from `host` only if the joiner is misconfigured. */
  readonly advertisedHost: string
  readonly bootAtMs: number
  readonly client: ClientBehavior
  /** The delay between the first admission and the start of etcd. */
  readonly startDelayMs: number
  readonly startup: StartupBehavior
}

export const WELL_BEHAVED_JOINER = {
  client: 'normal', startDelayMs: 100, bootAtMs: 0, startup: 'normal'
} as const satisfies Partial<JoinerSpec>

/** Receives the joiners' requests and responses, for invariant checking and tracing. */
export interface JoinerObserver {
  /** `dataLost` is the membership whose data the joiner reports as lost. */
  readonly onRequest: (joiner: SimulatedJoiner, dataLost: MemberId | undefined) => void
  readonly onRollback: (id: MemberId) => void
  readonly onResponse: (joiner: SimulatedJoiner, server: SimulatedServer, result: JoinResult) => void
  readonly trace: (line: string) => void
}

type FinalResult = JoinResult & { readonly kind: 'member' | 'refuse' }

const HOLD_MS = 25_000
const K0S_HOLD_MS = 8_000
/** Real k0s backs off for up to a minute. */
const K0S_MAX_BACKOFF_MS = 16_000
/** The time a server needs to detect that a partitioned client has disconnected. */
const DEAD_CONNECTION_TIMEOUT_MS = 15_000

/** A host that joins the cluster and supervises its etcd. The initial voters are joiners that have already joined. */
export class SimulatedJoiner {
  readonly spec: JoinerSpec
  readonly node: EtcdNode
  readonly peerUrl: string
  /** True once the joiner has stopped permanently, for example after a refusal. */
  hasGivenUp = false
  isDestroyed = false
  /** The challenge that the joiner serves at its peer URL while it waits for admission. */
  challenge: string | undefined
  /** The long polls that servers currently hold open for this joiner. */
  readonly openRequests = new Map<symbol, { readonly server: SimulatedServer, readonly sinceMs: number }>()
  lastPowerLossMs = -Infinity
  #stateFile: MemberFile | undefined
  #process: SimulatedProcess
  /** The peer URLs from the latest admission. */
  #initialCluster: readonly string[] = []
  #hasStarted = false
  readonly #environment: Environment
  readonly #servers: readonly SimulatedServer[]
  readonly #observer: JoinerObserver
  readonly #healAtMs: number

  constructor (
    environment: Environment, spec: JoinerSpec, servers: readonly SimulatedServer[], observer: JoinerObserver,
    healAtMs: number
  ) {
    const { simulation, random, etcd } = environment
    this.#environment = environment
    this.spec = spec
    this.#servers = servers
    this.#observer = observer
    this.#healAtMs = healAtMs
    this.node = etcd.ensureNode(spec.host)
    this.peerUrl = etcd.ensureNode(spec.advertisedHost).peerUrl
    this.#process = new SimulatedProcess(simulation, random)
    if (this.node.id !== undefined) {
      this.#stateFile = { ...this.#createStateFile(), phase: 'joined', ...toIds(this.node.id) }
      this.node.onExit = cause => { this.#process.deliver(() => { void this.#supervise(cause) }) }
    } else {
      // An earlier power cycle boots the host itself. The directory lock allows only one joiner per host.
      simulation.after(spec.bootAtMs, () => { if (this.lastPowerLossMs === -Infinity) this.#boot() })
    }
  }

  /** Kills the joiner and its etcd, and boots the host again after `downtimeMs`. */
  powerCycle (downtimeMs: number, dataLoss: DataLoss): void {
    this.#process.kill()
    this.challenge = undefined
    const { simulation, etcd } = this.#environment
    this.lastPowerLossMs = simulation.nowMs
    etcd.terminate(this.node, 'Killed')
    if (dataLoss !== 'none') this.node.hasData = false
    if (dataLoss === 'whole-disk') this.#stateFile = undefined
    const killedProcess = this.#process
    simulation.after(downtimeMs, () => { if (this.#process === killedProcess) this.#boot() })
  }

  /** Terminates the host permanently, as an autoscaling group does. */
  destroy (): void {
    this.hasGivenUp = true
    this.isDestroyed = true
    this.powerCycle(0, 'whole-disk')
  }

  /** Suspends the joiner process. Its etcd keeps running. */
  freeze (durationMs: number): void {
    const process = this.#process
    if (!process.isAlive || process.isFrozen) return
    process.freeze()
    this.#environment.simulation.after(durationMs, () => { process.thaw() })
  }

  #boot (): void {
    const { simulation, random } = this.#environment
    this.#process = new SimulatedProcess(simulation, random)
    void this.#supervise(undefined)
  }

  /** Joins if necessary, runs etcd, and repeats after every exit. `lastExit` is set if etcd has just exited. */
  async #supervise (lastExit: NodeExitCause | undefined): Promise<void> {
    const { clock } = this.#process
    const { random } = this.#environment
    for (let cause = lastExit; !this.hasGivenUp; cause = await this.#runEtcd()) {
      if (cause !== undefined) {
        this.#recoverFromExit(cause)
        await clock.sleep(random.between(500, 2_000))
      }
      const step = decideNextStep(this.node.hasData, this.#stateFile)
      if (step.kind === 'refuse') this.hasGivenUp = true
      else if (step.kind === 'request') await this.#join(step.dataLost)
    }
  }

  #createStateFile (): MemberFile {
    const { spec: { host, name }, peerUrl } = this
    // The timestamp gives the host a different secret after it loses its disk.
    const secret = `${host} at ${this.#environment.simulation.nowMs}`
    return { node: name, peerUrl, clientUrl: '', phase: 'intended', secret }
  }

  #admittedState (): AdmittedMember {
    if (!isAdmitted(this.#stateFile)) throw new Error(`${this.spec.host} runs etcd without a membership`)
    return this.#stateFile
  }

  /** Updates the disk after etcd exits, as `lockkeeper join` does. */
  #recoverFromExit (cause: NodeExitCause): void {
    this.#observer.trace(`${this.spec.host}: etcd exited (${cause})`)
    if (cause === 'Killed') return
    const state = this.#admittedState()
    const neverWroteData = state.phase === 'started' && !this.node.hasData && cause !== 'RaftLogLost'
    const { moveDataAside, phase } = planRecovery(cause, neverWroteData ? 'admitted' : state.phase)
    if (moveDataAside) this.node.hasData = false
    this.#stateFile = phase === 'intended' ? withoutMembership(state) : { ...state, phase }
  }

  /** Requests a membership and, once admitted, follows the configured startup behavior. */
  async #join (dataLost: string | undefined): Promise<void> {
    const { clock } = this.#process
    const { spec } = this
    const { random, simulation } = this.#environment
    this.#stateFile ??= this.#createStateFile()
    this.challenge = spec.client === 'k0s' ? undefined : `${spec.host} at ${simulation.nowMs}`
    const result = await this.#requestWithRetry(dataLost === undefined ? undefined : memberIdFromHex(dataLost))
    this.challenge = undefined
    if (result.kind === 'refuse') {
      this.#observer.trace(`${spec.host}: join refused (${result.reason}): ${result.detail}`)
      // After AlreadyMember, the service manager restarts the joiner, which then tries again.
      if (result.reason === 'AlreadyMember') await clock.sleep(random.between(5_000, 15_000))
      else this.hasGivenUp = true
      return
    }
    this.#stateFile = { ...this.#stateFile, phase: 'admitted', ...toIds(result.memberId) }
    this.#initialCluster = result.initialCluster.map(entry => entry.slice(entry.indexOf('=') + 1))
    switch (spec.startup) {
      case 'never': this.hasGivenUp = true; return
      case 'split-brain':
      case 'hang':
        this.node.defect = { kind: spec.startup, sinceMs: simulation.nowMs, untilMs: Infinity }
        this.hasGivenUp = true
        return
      case 'rollback': this.#rollBack(result.memberId); return
      case 'crash-loop':
        if (simulation.nowMs > this.#healAtMs) this.hasGivenUp = true
        await clock.sleep(random.between(500, 5_000))
        return
      case 'normal':
        await clock.sleep(this.#hasStarted ? random.between(20, 500) : spec.startDelayMs)
        this.#hasStarted = true
    }
  }

  #rollBack (id: MemberId): void {
    this.hasGivenUp = true
    const server = this.#servers.find(({ isReady }) => isReady)
    if (server === undefined) return
    this.#observer.onRollback(id)
    server.process.deliver(() => { void server.admission?.removeMember(id, 'rolled back', 4_000) })
  }

  /** Runs etcd until it exits and returns the cause. Returns undefined immediately if etcd should not start. */
  async #runEtcd (): Promise<NodeExitCause | undefined> {
    const { node, spec, peerUrl } = this
    const { etcd } = this.#environment
    if (this.hasGivenUp || (!node.hasData && this.#stateFile?.phase !== 'admitted')) return undefined
    if (!node.hasData && spec.startup !== 'normal') return undefined
    const process = this.#process
    const state = this.#admittedState()
    this.#stateFile = { ...state, phase: state.phase === 'joined' ? 'joined' : 'started' }
    void this.#awaitPromotion(process)
    return new Promise(resolve => {
      etcd.start(node, spec.name, peerUrl, this.#initialCluster, cause => { process.deliver(() => { resolve(cause) }) })
    })
  }

  /** Polls the local member until it is a voter and then updates the state file, as `lockkeeper join` does. */
  async #awaitPromotion ({ clock }: SimulatedProcess): Promise<void> {
    const { etcd } = this.#environment
    const { node } = this
    // The caller is about to start etcd, which increments the incarnation.
    const incarnation = node.incarnation + 1
    do {
      await clock.sleep(250)
      if (!node.isUp || node.incarnation !== incarnation || this.#stateFile === undefined) return
    } while (!node.hasData || !etcd.localMembers(node).some(({ id, isLearner }) => id === node.id && !isLearner))
    this.#stateFile = { ...this.#admittedState(), phase: 'joined' }
  }

  /** Repeats the join request until the joiner is admitted or refused. */
  async #requestWithRetry (dataLost: MemberId | undefined): Promise<FinalResult> {
    const { clock } = this.#process
    const { random } = this.#environment
    for (let attempt = 0; ; attempt++) {
      const client = attempt > 12 && this.spec.client === 'short-timeout' ? 'normal' : this.spec.client
      const isK0s = client === 'k0s'
      const holdMs = isK0s ? K0S_HOLD_MS : Math.min(attempt, 1) * HOLD_MS
      const timeoutMs = client === 'short-timeout' ? random.between(5, 4_000) : holdMs + (isK0s ? 2_000 : 20_000)
      const sentAtMs = clock.now()
      const requests = [this.#sendRequest(holdMs, timeoutMs, dataLost)]
      if (client === 'duplicate') {
        await clock.sleep(random.between(1, 500))
        requests.push(this.#sendRequest(holdMs, timeoutMs, dataLost))
      }
      const results = await Promise.all(requests)
      const finalResult = results.find(result => result?.kind === 'member') ??
        results.find(result => result?.kind === 'refuse')
      if (finalResult !== undefined) return finalResult
      const [result] = results
      const longPollExpired = holdMs > 0 && result !== undefined && clock.now() - sentAtMs >= holdMs
      const backoffMs = 1_000 * 2 ** attempt
      const retryAfterMs = result?.kind === 'wait' ? result.retryAfterSeconds * 1_000 : Math.min(5_000, backoffMs)
      const delayMs = longPollExpired ? 1 : retryAfterMs * (1 + random.next() / 4)
      await clock.sleep(isK0s ? Math.min(K0S_MAX_BACKOFF_MS, backoffMs) : delayMs)
    }
  }

  /** Sends one request through a simulated load balancer. Returns undefined on a timeout or connection error. */
  async #sendRequest (
    holdMs: number, timeoutMs: number, dataLost: MemberId | undefined
  ): Promise<JoinResult | undefined> {
    const { simulation, random, network, latencyMs } = this.#environment
    const process = this.#process
    const { spec: { host }, openRequests } = this
    // The load balancer polls /readyz only periodically, so it sometimes picks a server that is not ready.
    const readyServers = this.#servers.filter(({ isReady }) => isReady)
    const server = random.pick(readyServers.length > 0 && random.chance(0.9) ? readyServers : this.#servers)
    const { process: serverProcess, admission } = server
    const afterLatency = (callback: () => void): void => { simulation.after(random.between(...latencyMs), callback) }
    return new Promise(resolve => {
      const requestId = Symbol('request')
      const controller = new AbortController()
      const abortOnServer = (): void => {
        if (!openRequests.delete(requestId)) return
        serverProcess.deliver(() => { controller.abort() })
      }
      const finish = (result: JoinResult | undefined): void => {
        cancelTimeout()
        process.deliver(() => { resolve(result) })
      }
      const cancelTimeout = simulation.after(timeoutMs, () => {
        if (network.canSend(host, server.name)) afterLatency(abortOnServer)
        else simulation.after(DEAD_CONNECTION_TIMEOUT_MS, abortOnServer)
        process.deliver(() => { resolve(undefined) })
      })
      if (!serverProcess.isAlive || admission === undefined) { afterLatency(() => { finish(undefined) }); return }
      afterLatency(() => {
        if (!network.canSend(host, server.name)) return
        serverProcess.deliver(() => {
          this.#observer.onRequest(this, dataLost)
          const resetConnection = (): void => {
            openRequests.delete(requestId)
            afterLatency(() => { finish(undefined) })
          }
          server.crashListeners.add(resetConnection)
          openRequests.set(requestId, { server, sinceMs: simulation.nowMs })
          const request = this.#buildRequest(dataLost)
          void admission.gatekeeper.join(request, { holdMs, signal: controller.signal }).then(result => {
            openRequests.delete(requestId)
            server.crashListeners.delete(resetConnection)
            this.#observer.onResponse(this, server, result)
            if (result.kind === 'disconnected') return
            afterLatency(() => { if (network.canSend(server.name, host)) finish(result) })
          })
        })
      })
    })
  }

  #buildRequest (dataLost: MemberId | undefined): JoinRequest {
    const { spec: { name, client }, peerUrl, challenge } = this
    const request: JoinRequest = {
      node: name, peerUrl, peerAddress: peerUrl, sourceAddress: urlHost(this.node.peerUrl),
      token: { id: 't', node: undefined, uses: undefined }
    }
    if (client === 'k0s') return request
    return { ...request, dataLost, secretHash: this.#stateFile?.secret, challenge, isWaiting: true }
  }
}

function toIds (id: MemberId): MemberIds {
  return { memberId: hexId(id), clusterId: '1' }
}
