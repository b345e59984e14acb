/** Runs the production admission service and etcd client over simulated connections. */
import { NOOP_LOGGER } from '../../../src/admission/ports.ts'
import type { AdmissionDeps, Prober } from '../../../src/admission/ports.ts'
import type { Policy } from '../../../src/admission/rules/policy.ts'
import type { LeaderTraffic, Probe } from '../../../src/admission/rules/types.ts'
import { startAdmission } from '../../../src/admission/start.ts'
import type { AdmissionService } from '../../../src/admission/start.ts'
import { createClusterClient } from '../../../src/etcd/client/cluster-client.ts'
import type { Endpoint, UnaryCalls } from '../../../src/etcd/client/endpoint.ts'
import { createMembershipApi } from '../../../src/etcd/client/membership.ts'
import { createStore } from '../../../src/etcd/client/store.ts'
import type { Member, MemberId } from '../../../src/lib/etcd.ts'
import { createSimulatedEndpoint } from './endpoint.ts'
import type { Caller, Environment, Failpoint, RpcFault } from './endpoint.ts'
import { SimulatedProcess } from './engine.ts'

export interface SimulatedServerOptions {
  readonly name: string
  /** The etcd hosts that the server connects to. */
  readonly endpoints: readonly string[]
  readonly policy: Policy
  readonly isK0s: boolean
  /** If false, simulates k0s, where all members advertise the same client URL, so their Status is unavailable. */
  readonly hasDistinctClientUrls: boolean
  /** The additional round-trip time of probes, by host. */
  readonly distancesMs: Readonly<Record<string, number>>
  readonly failpoints: readonly Failpoint[]
  /** The probability that an RPC or probe is lost or delayed. */
  readonly networkFaultRate: number
  /** Reports whether fault injection has stopped. */
  readonly isHealed: () => boolean
  /** Returns the challenge of the joiner that is listening at a peer URL. */
  readonly findChallenge: (peerUrl: string) => string | undefined
  readonly onCall: (server: SimulatedServer, call: keyof UnaryCalls, request: object) => void
  readonly trace: (line: string) => void
}

interface ProbeRecord {
  readonly atMs: number
  /** Whether the probe showed that the member has the cluster's data. */
  readonly hasData: boolean
  /** The time of the last probe for which `hasData` was true, or of the first probe if it never was. */
  readonly lastHadDataMs: number
  /** Whether the member's Status reported an alarm. */
  readonly hasAlarm: boolean
}

const SHUTDOWN_TIMEOUT_MS = 2_000
/** etcd closes a peer connection that is idle for this long. */
const IDLE_TIMEOUT_MS = 5_000
const UNREACHABLE: Probe = { status: undefined, peer: 'unreachable' }

/** A Lockkeeper server replica that can be crashed, stopped, frozen and restarted. */
export class SimulatedServer {
  readonly options: SimulatedServerOptions
  process: SimulatedProcess
  /** Undefined while the server is down or starting. */
  admission: AdmissionService | undefined
  deps!: AdmissionDeps
  /** The latest probe of each member. The checker uses it to determine what this server could have observed. */
  readonly lastProbes = new Map<MemberId, ProbeRecord>()
  /** The latest probe of each learner at the moment when this server last decided to promote it. */
  readonly probesAtPromotion = new Map<MemberId, ProbeRecord | undefined>()
  /** Callbacks, keyed by host, that run after a probe reaches that host and before the server receives the result. */
  readonly probeHooks = new Map<string, () => void>()
  /** For how long each member had truly been cut off from the leader when this server last sampled the leader. */
  lastLeaderSample: { readonly atMs: number, readonly unhealthyForMs: ReadonlyMap<MemberId, number> } | undefined
  startedAtMs = 0
  /** The version that the server registers at its next start. */
  version = ''
  readonly freezes: Array<{ readonly fromMs: number, readonly toMs: number }> = []
  readonly crashListeners = new Set<() => void>()
  readonly #environment: Environment
  readonly #callCounts = new Map<string, number>()
  #startCount = 0

  constructor (environment: Environment, options: SimulatedServerOptions) {
    this.#environment = environment
    this.options = options
    this.process = new SimulatedProcess(environment.simulation, environment.random)
    this.start()
  }

  get name (): string { return this.options.name }
  get isReady (): boolean { return this.process.isAlive && this.admission?.views.outage() === undefined }

  start (): void {
    const { simulation, random } = this.#environment
    const process = new SimulatedProcess(simulation, random)
    this.process = process
    this.startedAtMs = simulation.nowMs
    this.freezes.length = 0
    this.admission = undefined
    const { name, version } = this
    const replica = { id: `${name}.${++this.#startCount}`, address: '', version, caFingerprint: '' }
    this.deps = this.#createDeps()
    const { isK0s } = this.options
    void startAdmission(this.deps, () => this.options.policy, replica, { isK0s }).then(admission => {
      if (process.isAlive) this.admission = admission
    })
  }

  crash (): void {
    if (!this.process.isAlive) return
    this.process.kill()
    this.admission = undefined
    for (const listener of [...this.crashListeners]) listener()
    this.crashListeners.clear()
  }

  /** Shuts down gracefully, as on SIGTERM: drains open requests, revokes leases and exits. */
  stop (): void {
    const { admission, process } = this
    const exit = (): void => { if (this.process === process) this.crash() }
    if (admission === undefined || !process.isAlive) { exit(); return }
    process.deliver(() => {
      admission.gatekeeper.drain()
      void admission.close().then(exit)
    })
    this.#environment.simulation.after(SHUTDOWN_TIMEOUT_MS, exit)
  }

  freeze (durationMs: number): void {
    const { process } = this
    if (!process.isAlive || process.isFrozen) return
    process.freeze()
    const { simulation } = this.#environment
    this.freezes.push({ fromMs: simulation.nowMs, toMs: simulation.nowMs + durationMs })
    simulation.after(durationMs, () => { process.thaw() })
  }

  #createDeps (): AdmissionDeps {
    const { clock } = this.process
    const { name, options } = this
    const caller: Caller = {
      ...this.#environment,
      name,
      process: this.process,
      nextFault: call => this.#nextFault(call),
      crash: () => { this.crash() },
      freeze: durationMs => { this.freeze(durationMs) },
      onCall: (call, request) => { options.onCall(this, call, request) }
    }
    const { etcd } = caller
    const endpoints = options.endpoints.map(host => createSimulatedEndpoint(caller, etcd.ensureNode(host)))
    const client = createClusterClient(endpoints, clock)
    const verifiedEndpoint = (member: Member): Endpoint | undefined => {
      const node = options.hasDistinctClientUrls ? etcd.findNode(member.id) : undefined
      return node === undefined ? undefined : createSimulatedEndpoint(caller, node)
    }
    const log = (fields: object, message: string): void => {
      options.trace(`${name}: ${message} ${JSON.stringify(fields)}`)
    }
    const membership = createMembershipApi(client, { verifiedEndpoint, retainOnly: () => undefined }, clock)
    const promote: typeof membership.promote = async (id, ...rest) => {
      this.probesAtPromotion.set(id, this.lastProbes.get(id))
      return membership.promote(id, ...rest)
    }
    return {
      clock,
      store: createStore(client, clock),
      membership: { ...membership, promote },
      prober: this.#createProber(caller),
      resolveHost: async host => [host],
      logger: { ...NOOP_LOGGER, warn: log, step: (step, fields) => { log(fields, step) } }
    }
  }

  #nextFault (call: keyof UnaryCalls): RpcFault | undefined {
    const nth = (this.#callCounts.get(call) ?? 0) + 1
    this.#callCounts.set(call, nth)
    const { name, failpoints, networkFaultRate, isHealed, trace } = this.options
    if (isHealed()) return undefined
    const failpoint = failpoints.find(point => point.server === name && point.call === call && point.nth === nth)
    if (failpoint !== undefined) {
      trace(`${name}: failpoint ${failpoint.kind} on ${call} #${nth} (${Math.round(failpoint.durationMs)} ms)`)
      return failpoint
    }
    const { random } = this.#environment
    if (networkFaultRate === 0 || !random.chance(networkFaultRate)) return undefined
    return { kind: random.pick(['drop-request', 'drop-response', 'slow', 'reset']), durationMs: 0 }
  }

  #dropsProbe (): boolean {
    const { networkFaultRate, isHealed } = this.options
    return networkFaultRate > 0 && !isHealed() && this.#environment.random.chance(networkFaultRate)
  }

  /** Probes a member's client and peer ports. Returns undefined if the network drops the probe. */
  #probeMember ({ id, peerUrls, clientUrls }: Member, leaseId: string | undefined): Probe | undefined {
    const { network, etcd } = this.#environment
    const { name, hasDistinctClientUrls } = this.options
    const node = etcd.findNodeByPeerUrl(peerUrls[0])
    if (node === undefined || !network.areConnected(name, node.host)) return undefined
    if (this.#dropsProbe()) return undefined
    const defect = etcd.activeDefect(node)
    if (defect === 'split-brain') return { status: undefined, peer: 'foreign' }
    if (defect === 'other-service') return { status: undefined, peer: 'other-service' }
    if (defect === 'hang') return { status: undefined, peer: 'uninitialized' }
    if (!node.isUp) return { ...UNREACHABLE, peerFailure: 'refused' }
    this.probeHooks.get(node.host)?.()
    const { requiresAllVoters, loadTimeMs: [, maxLoadTimeMs] } = etcd.config
    const appliedIndex = BigInt(etcd.appliedIndex(node))
    const hasStatus = hasDistinctClientUrls && node.servesClients && node.id === id && clientUrls.length > 0
    const isDisconnected = (peer: Member): boolean => {
      const peerNode = etcd.findNodeByPeerUrl(peer.peerUrls[0])
      return peerNode === undefined || !etcd.countsAsConnected(node, peerNode)
    }
    const peer = node.hasData ? 'member' : 'uninitialized'
    const lease = leaseId === undefined ? undefined : etcd.store.leases.get(leaseId)
    return {
      lacksLease: !hasStatus && lease !== undefined && lease.index > appliedIndex,
      version: requiresAllVoters ? '3.5.16' : '3.6.17',
      supportsLearners: defect === 'hidden-version' ? undefined : defect !== 'old-version',
      requiresAllVoters,
      // The model reports a disconnected peer immediately, whereas real etcd takes a few seconds.
      connectedPeers: hasStatus ? etcd.members.filter(peer => !isDisconnected(peer)).map(peer => peer.id) : undefined,
      disconnectedPeers: hasStatus ? etcd.members.filter(isDisconnected).map(peer => peer.id) : undefined,
      peer: defect === 'blocked-peer-port' ? 'unreachable' : peer,
      tlsError: defect === 'bad-certificate' ? 'has expired' : undefined,
      status: hasStatus
        ? {
            // Matches the load time at 1,000 bytes per ms, the slowest transfer rate that servers allow for.
            dbSizeBytes: maxLoadTimeMs * 1_000,
            leader: node.leader,
            raftIndex: appliedIndex,
            raftAppliedIndex: appliedIndex,
            revision: BigInt(etcd.appliedRevision(node)),
            errors: etcd.alarm === undefined ? [] : [`memberID:${id} alarm:${etcd.alarm.kind}`]
          }
        : undefined
    }
  }

  /** Models the leader's counters as growing by one byte per millisecond of connection. */
  #sampleLeader ({ id }: Member): LeaderTraffic | undefined {
    const { simulation, network, etcd, etcd: { leader, members } } = this.#environment
    if (leader?.id !== id || !network.areConnected(this.name, leader.host)) return undefined
    const nodes = members.map(member => [member.id, etcd.findNode(member.id)] as const)
    const unhealthyForMs = new Map(nodes.map(([peerId, node]) => [peerId, etcd.unhealthyForMs(node)]))
    this.lastLeaderSample = { atMs: simulation.nowMs, unhealthyForMs }
    const receivedBytes = new Map(nodes.map(([peerId, node]) => {
      return [peerId, node === undefined ? 0 : etcd.lastConnectedMs(leader, node)]
    }))
    return { leader: id, receivedBytes }
  }

  #createProber ({ simulation, random, process, network, etcd, latencyMs, name }: Caller): Prober {
    /** Simulates a request. If `respond` returns undefined, the request times out and resolves to `fallback`. */
    const roundTrip = async <T>(timeoutMs: number, respond: () => T | undefined, fallback: T): Promise<T> => {
      return new Promise(resolve => {
        const sentAtMs = simulation.nowMs
        simulation.after(random.between(...latencyMs), () => {
          const response = respond()
          const remainingMs = timeoutMs - (simulation.nowMs - sentAtMs)
          const delayMs = response === undefined ? remainingMs : random.between(...latencyMs)
          simulation.after(delayMs, () => { process.deliver(() => { resolve(response ?? fallback) }) })
        })
      })
    }
    // Keyed by member, because the connection that verifies a joiner does not carry over to its etcd.
    const lastUsedMs = new Map<MemberId, number>()
    /** Returns the delay that a member's distance adds to a probe, or undefined if that exceeds `limitMs`. */
    const crossLink = ({ id, peerUrls }: Member, limitMs: number): number | undefined => {
      const { host = '' } = etcd.findNodeByPeerUrl(peerUrls[0]) ?? {}
      const isConnected = simulation.nowMs - (lastUsedMs.get(id) ?? -Infinity) < IDLE_TIMEOUT_MS
      // TCP and TLS each take a round trip, and a timeout destroys the connection.
      const delayMs = (isConnected ? 1 : 3) * (this.options.distancesMs[host] ?? 0)
      lastUsedMs.set(id, delayMs > limitMs ? -Infinity : simulation.nowMs)
      return delayMs > limitMs ? undefined : delayMs
    }
    return {
      probe: async ({ members, leaseId }, timeoutMs, mode) => {
        const atMs = simulation.nowMs
        if (members.length === 0) return new Map()
        const probes = new Map<MemberId, Probe>()
        const delaysMs = members.map(member => crossLink(member, mode === 'strict' ? timeoutMs : Infinity))
        await roundTrip(timeoutMs, () => {
          const results = members.map((member, index) =>
            [member.id, delaysMs[index] === undefined ? undefined : this.#probeMember(member, leaseId)] as const)
          for (const [id, probe] of results) probes.set(id, probe ?? UNREACHABLE)
          // One dropped probe delays the whole round until the timeout.
          return results.some(([, probe]) => probe === undefined) ? undefined : true
        }, true)
        const remainingMs = atMs + Math.max(...delaysMs.map(delayMs => delayMs ?? 0)) - simulation.nowMs
        if (remainingMs > 0) await process.clock.sleep(remainingMs)
        for (const [id, { status, peer }] of probes) {
          const hasData = status !== undefined || peer === 'member'
          const lastHadDataMs = hasData ? atMs : this.lastProbes.get(id)?.lastHadDataMs ?? atMs
          this.lastProbes.set(id, { atMs, hasData, lastHadDataMs, hasAlarm: (status?.errors.length ?? 0) > 0 })
        }
        return probes
      },
      hasLease: async ({ id, peerUrls }, leaseId, timeoutMs) => roundTrip(timeoutMs, () => {
        const node = etcd.findNodeByPeerUrl(peerUrls[0])
        if (node?.isUp !== true || !network.areConnected(name, node.host)) return undefined
        if (etcd.activeDefect(node) === 'blocked-peer-port' || this.#dropsProbe()) return undefined
        const lease = etcd.store.leases.get(leaseId)
        return node.id === id && node.hasData && lease !== undefined && lease.index <= etcd.appliedIndex(node)
      }, undefined),
      verifyJoiner: async (peerUrl, challenge, timeoutMs) => roundTrip(timeoutMs, () => {
        const node = etcd.findNodeByPeerUrl(peerUrl)
        if (node === undefined || !network.areConnected(name, node.host)) return undefined
        return this.options.findChallenge(peerUrl) === challenge
      }, false),
      refusesConnections: async (peerUrl, timeoutMs) => roundTrip(timeoutMs, () => {
        const node = etcd.findNodeByPeerUrl(peerUrl)
        if (node === undefined) return true // The host runs no etcd.
        if (!network.areConnected(name, node.host)) return undefined
        return !node.isUp && this.options.findChallenge(peerUrl) === undefined
      }, false),
      readLeaderTraffic: async (leader, timeoutMs) => roundTrip(timeoutMs, () => this.#sampleLeader(leader), undefined),
      readSettings: async () => ({ flags: {}, unknownFlags: [] })
    }
  }
}
