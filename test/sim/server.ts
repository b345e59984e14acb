/** A Lockkeeper server: its own admission core and etcd clients, over simulated connections. */
import { NOOP_LOGGER } from '../../src/admission/ports.ts'
import type { Prober, AdmissionDeps } from '../../src/admission/ports.ts'
import type { Policy } from '../../src/admission/rules/policy.ts'
import type { Member, MemberId, Probe } from '../../src/admission/rules/types.ts'
import { startAdmission } from '../../src/admission/start.ts'
import type { AdmissionService } from '../../src/admission/start.ts'
import { createClusterClient } from '../../src/etcd/client/cluster-client.ts'
import type { UnaryCalls } from '../../src/etcd/client/endpoint.ts'
import { createMembership } from '../../src/etcd/client/membership.ts'
import { createStore } from '../../src/etcd/client/store.ts'
import { simulatedEndpoint } from './endpoint.ts'
import type { Caller, Environment, Mishap, Trap } from './endpoint.ts'
import { SimulatedProcess } from './engine.ts'
import type { EtcdNode } from './etcd.ts'

export interface ServerOptions {
  readonly name: string
  /** The hosts whose etcd it uses. */
  readonly endpoints: readonly string[]
  readonly policy: Policy
  /** Members can be asked at client URLs of their own; in k0s all advertise the same one. */
  readonly hasClientUrls: boolean
  readonly traps: readonly Trap[]
  /** How often a message is lost or late. */
  readonly mishapRate: number
  /** False once nothing fails any more. */
  readonly canFail: () => boolean
  /** The joiner that listens at a peer URL answers this. */
  readonly challengeAt: (peerUrl: string) => string | undefined
  readonly onCall: (server: SimulatedServer, call: keyof UnaryCalls, request: object) => void
  readonly log: (line: string) => void
}

const LEAST_STOP_MS = 2_000

export class SimulatedServer {
  readonly options: ServerOptions
  process: SimulatedProcess
  /** Undefined until it has started. */
  admission: AdmissionService | undefined
  /** When it last looked at each member, whether that then had the cluster's data, and when it last had. */
  readonly looks = new Map<MemberId, { readonly atMs: number, readonly hasData: boolean, readonly hadAtMs: number }>()
  /** Called when it has looked at the member on this host, before it reads what it saw. */
  readonly onLook = new Map<string, () => void>()
  /** Hang up on joiners whose requests it holds. */
  readonly held = new Set<() => void>()
  readonly #environment: Environment
  readonly #calls = new Map<string, number>()
  #starts = 0

  constructor (environment: Environment, options: ServerOptions) {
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
    this.admission = undefined
    const id = `${this.name}.${++this.#starts}`
    const own = { id, address: '', version: '', caFingerprint: '' }
    void startAdmission(this.#world(), this.options.policy, own).then(admission => {
      if (process.isAlive) this.admission = admission
    })
  }

  crash (): void {
    if (!this.process.isAlive) return
    this.process.kill()
    this.admission = undefined
    for (const hangUp of [...this.held]) hangUp()
    this.held.clear()
  }

  /** As on SIGTERM: it answers what it holds, gives its leases back, and ends. */
  stop (): void {
    const { admission, process } = this
    const end = (): void => { if (this.process === process) this.crash() }
    if (admission === undefined || !process.isAlive) { end(); return }
    process.deliver(() => {
      admission.gatekeeper.drain()
      void admission.close().then(end)
    })
    this.#environment.simulation.after(LEAST_STOP_MS, end)
  }

  freeze (ms: number): void {
    const { process } = this
    if (!process.isAlive || process.isFrozen) return
    process.freeze()
    this.#environment.simulation.after(ms, () => { process.thaw() })
  }

  #world (): AdmissionDeps {
    const { clock } = this.process
    const { name, options } = this
    const caller: Caller = {
      ...this.#environment,
      name,
      process: this.process,
      mishapOf: call => this.#mishapOf(call),
      crash: () => { this.crash() },
      freeze: ms => { this.freeze(ms) },
      onCall: (call, request) => { options.onCall(this, call, request) }
    }
    const { etcd } = caller
    const endpoints = options.endpoints.map(host => simulatedEndpoint(caller, etcd.nodeOn(host)))
    const client = createClusterClient(endpoints, clock)
    const verified = (member: Member): ReturnType<typeof simulatedEndpoint> | undefined => {
      const node = options.hasClientUrls ? etcd.nodeOf(member.id) : undefined
      return node === undefined ? undefined : simulatedEndpoint(caller, node)
    }
    const log = (fields: object, message: string): void => {
      options.log(`${name}: ${message} ${JSON.stringify(fields)}`)
    }
    return {
      clock,
      store: createStore(client, clock),
      membership: createMembership(client, { verifiedEndpoint: verified, retainOnly: () => undefined }, clock),
      prober: this.#prober(caller),
      resolveHost: async host => [host],
      logger: { ...NOOP_LOGGER, warn: log, step: (step, about) => { log(about, step) } }
    }
  }

  #mishapOf (call: keyof UnaryCalls): { readonly mishap: Mishap, readonly ms: number } | undefined {
    const nth = (this.#calls.get(call) ?? 0) + 1
    this.#calls.set(call, nth)
    const { traps, mishapRate, canFail, log } = this.options
    if (!canFail()) return undefined
    const trap = traps.find(each => each.server === this.name && each.call === call && each.nth === nth)
    if (trap !== undefined) {
      log(`${this.name}: ${trap.mishap} at ${call} ${nth} (${Math.round(trap.ms)} ms)`)
      return trap
    }
    const { random } = this.#environment
    if (mishapRate === 0 || !random.chance(mishapRate)) return undefined
    return { mishap: random.pick(['lose-request', 'lose-reply', 'slow', 'reset']), ms: 0 }
  }

  /** What a member shows at its client URL and at its peer port. */
  #look (caller: Caller, { id, peerUrls, clientUrls }: Member): Probe | undefined {
    const { network, etcd, name, random } = caller
    const { hasClientUrls, mishapRate, canFail } = this.options
    const node = etcd.nodeAt(peerUrls[0])
    const isHeard = node !== undefined && network.isOpen(name, node.host) && network.isOpen(node.host, name)
    if (!isHeard || (mishapRate > 0 && canFail() && random.chance(mishapRate))) return undefined
    if (!node.isUp) return { status: undefined, peer: 'unreachable' }
    this.onLook.get(node.host)?.()
    const { requiresAllVoters: needsEveryVoter, loadingMs: [, longestMs] } = etcd.rules
    const known = { version: needsEveryVoter ? '3.5.16' : '3.6.17', requiresAllVoters: needsEveryVoter }
    const applied = BigInt(etcd.appliedBy(node))
    const isSeen = hasClientUrls && node.answersClients && node.id === id && clientUrls.length > 0
    const isApart = (other: Member): boolean => {
      const peer = etcd.nodeAt(other.peerUrls[0])
      return peer === undefined || !etcd.areLinked(node, peer)
    }
    return {
      ...known,
      // Real ones notice it some seconds later.
      disconnectedPeers: isSeen ? etcd.members.filter(isApart).map(other => other.id) : undefined,
      peer: node.hasData ? 'member' : 'uninitialized',
      status: isSeen
        ? {
            // At the slowest rate that servers expect, in bytes a millisecond.
            dbSizeBytes: longestMs * 1_000,
            leader: node.leader,
            raftIndex: applied,
            raftAppliedIndex: applied,
            errors: []
          }
        : undefined
    }
  }

  #prober (caller: Caller): Prober {
    const { simulation, random, process, network, etcd, latencyMs, name } = caller
    const isHeard = ({ host }: EtcdNode): boolean => network.isOpen(name, host) && network.isOpen(host, name)
    /** One that is not heard takes all the time that it may. */
    const ask = async <T>(timeoutMs: number, look: () => T | undefined, otherwise: T): Promise<T> => {
      return new Promise(resolve => {
        const askedAtMs = simulation.nowMs
        simulation.after(random.between(...latencyMs), () => {
          const seen = look()
          const takesMs = seen === undefined ? timeoutMs - (simulation.nowMs - askedAtMs) : random.between(...latencyMs)
          simulation.after(takesMs, () => { process.deliver(() => { resolve(seen ?? otherwise) }) })
        })
      })
    }
    return {
      probe: async ({ members }, timeoutMs) => {
        const atMs = simulation.nowMs
        const silent: Probe = { status: undefined, peer: 'unreachable' }
        if (members.length === 0) return new Map()
        const probes = new Map<MemberId, Probe>()
        await ask(timeoutMs, () => {
          const looks = members.map(member => [member.id, this.#look(caller, member)] as const)
          for (const [id, probe] of looks) probes.set(id, probe ?? silent)
          return looks.some(([, probe]) => probe === undefined) ? undefined : true
        }, true)
        for (const [id, { status, peer }] of probes) {
          const hasData = status !== undefined || peer === 'member'
          this.looks.set(id, { atMs, hasData, hadAtMs: hasData ? atMs : this.looks.get(id)?.hadAtMs ?? atMs })
        }
        return probes
      },
      hasLease: async ({ id, peerUrls }, leaseId, timeoutMs) => ask(timeoutMs, () => {
        const node = etcd.nodeAt(peerUrls[0])
        if (node?.isUp !== true || !isHeard(node)) return undefined
        const lease = etcd.store.leases.get(leaseId)
        return node.id === id && node.hasData && lease !== undefined && lease.index <= etcd.appliedBy(node)
      }, false),
      verifyJoiner: async (peerUrl, challenge, timeoutMs) => ask(timeoutMs, () => {
        const node = etcd.nodeAt(peerUrl)
        if (node === undefined || !isHeard(node)) return undefined
        return this.options.challengeAt(peerUrl) === challenge
      }, false),
      readSettings: async () => ({})
    }
  }
}
