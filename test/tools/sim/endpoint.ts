/** A simulated gRPC connection from a server to one etcd node, with latency, partitions and fault injection. */
import { EventEmitter } from 'node:events'
import type { DuplexStream, Endpoint, UnaryCalls } from '../../../src/etcd/client/endpoint.ts'
import { classifyGrpcError } from '../../../src/etcd/client/errors.ts'
import { fail } from '../../../src/lib/etcd.ts'
import type { CallOptions, EtcdResult } from '../../../src/lib/etcd.ts'
import type { Random, SimulatedProcess, Simulation } from './engine.ts'
import type { EtcdCluster, EtcdNode } from './etcd.ts'
import type { Network } from './network.ts'

/**
 * A fault injected into one RPC.
 * - crash-before, freeze-before: the server crashes or freezes before it sends the request.
 * - crash-after, freeze-after: the server crashes or freezes after etcd receives the request.
 * - drop-request, drop-response: the network loses the message.
 * - slow: the request is delayed by less than its timeout.
 * - late: the request is delayed, and etcd executes it even if the client has already timed out.
 * - reset: etcd executes the request, but the client gets a connection reset.
 * - overloaded: etcd rejects the request with "too many requests".
 */
export interface RpcFault {
  readonly kind:
    | 'crash-before' | 'crash-after' | 'freeze-before' | 'freeze-after'
    | 'drop-request' | 'drop-response' | 'slow' | 'late' | 'reset' | 'overloaded'
  /** The length of a freeze, or the delay of a late request. */
  readonly durationMs: number
}

/** An RPC fault that triggers the nth time a server makes the given call. */
export interface Failpoint extends RpcFault {
  readonly server: string
  readonly call: keyof UnaryCalls
  readonly nth: number
}

/** The state shared by all components of a run. */
export interface Environment {
  readonly simulation: Simulation
  readonly random: Random
  readonly network: Network
  readonly etcd: EtcdCluster
  /** The minimum and maximum one-way network latency. */
  readonly latencyMs: readonly [number, number]
}

/** A server process that calls etcd. */
export interface Caller extends Environment {
  readonly name: string
  readonly process: SimulatedProcess
  /** Returns the fault to inject into this call, if any. */
  readonly nextFault: (call: keyof UnaryCalls) => RpcFault | undefined
  readonly crash: () => void
  readonly freeze: (durationMs: number) => void
  /** Called when a request is sent. */
  readonly onCall: (call: keyof UnaryCalls, request: object) => void
}

const CONNECTION_REFUSED =
  classifyGrpcError(14, 'No connection established. Last error: connect ECONNREFUSED. Resolution note: ')
const TOO_MANY_REQUESTS = classifyGrpcError(8, 'etcdserver: too many requests')
const TCP_RETRANSMIT_MS = 200

/** Creates an endpoint that connects the production etcd client to a simulated node. */
export function createSimulatedEndpoint (caller: Caller, node: EtcdNode): Endpoint {
  return {
    url: node.clientUrl,
    unary: async (call, request, options) => callUnary(caller, node, call, request, options),
    stream: async (service, _method, timeoutMs) => ({
      ok: true,
      value: service === 'Lease' ? openKeepAliveStream(caller, node, timeoutMs) : openWatchStream(caller, node)
    }),
    download: async () => fail('invalid', 'snapshots are not simulated'),
    renew: () => undefined,
    close: () => undefined
  }
}

async function callUnary<C extends keyof UnaryCalls> (
  caller: Caller, node: EtcdNode, call: C, request: UnaryCalls[C][0], { timeoutMs, signal }: CallOptions
): Promise<EtcdResult<UnaryCalls[C][1]>> {
  const { name, process, simulation, random, network, etcd, latencyMs } = caller
  if (signal?.aborted === true) return fail('never-sent', 'canceled before the request was sent')
  const fault = caller.nextFault(call)
  return new Promise(resolve => {
    const settle = (result: EtcdResult<unknown>): void => {
      cancelTimeout()
      signal?.removeEventListener('abort', onAbort)
      resolve(result)
    }
    const onAbort = (): void => { settle(fail('ambiguous', 'canceled while waiting for the response')) }
    let wasSent = true
    const cancelTimeout = simulation.after(timeoutMs, () => {
      process.deliver(() => {
        settle(fail(wasSent ? 'ambiguous' : 'never-sent', `timed out after ${timeoutMs} ms`))
      }, true)
    })
    signal?.addEventListener('abort', onAbort, { once: true })
    const respond = (result: EtcdResult<unknown>): void => {
      simulation.after(random.between(...latencyMs), () => {
        if (network.canSend(node.host, name)) process.deliver(() => { settle(result) })
      })
    }
    if (fault?.kind === 'crash-before') { simulation.after(0, caller.crash); return }
    if (fault?.kind === 'freeze-before') caller.freeze(fault.durationMs)
    caller.onCall(call, request)
    const deadlineMs = simulation.nowMs + timeoutMs
    let delayMs = fault?.kind === 'freeze-before' || fault?.kind === 'late' ? fault.durationMs : 0
    if (fault?.kind === 'slow') delayMs = random.between(50, timeoutMs * 0.9)
    simulation.after(random.between(...latencyMs) + delayMs, () => {
      // A late request models one that was already sent when its host froze: it still arrives after the deadline.
      const isExpired = simulation.nowMs >= deadlineMs && fault?.kind !== 'late'
      if (isExpired || fault?.kind === 'drop-request' || !network.canSend(name, node.host)) return
      if (!node.isUp) { respond({ ok: false, failure: CONNECTION_REFUSED }); return }
      if (!node.servesClients) { wasSent = false; return }
      if (fault?.kind === 'overloaded') { respond({ ok: false, failure: TOO_MANY_REQUESTS }); return }
      if (fault?.kind === 'crash-after') simulation.after(random.between(0, 20), caller.crash)
      if (fault?.kind === 'freeze-after') caller.freeze(fault.durationMs)
      etcd.handle(node, call, request, fault?.kind === 'late' ? simulation.nowMs + 1_000 : deadlineMs, result => {
        if (fault?.kind === 'drop-response') return
        respond(fault?.kind === 'reset' ? fail('ambiguous', 'connection reset') : result)
      })
    })
  })
}

function openKeepAliveStream<Request, Reply> (
  { name, process, simulation, random, network, etcd, latencyMs }: Caller, node: EtcdNode, timeoutMs = Infinity
): DuplexStream<Request, Reply> {
  const emitter = new EventEmitter()
  const deadlineMs = simulation.nowMs + timeoutMs
  return toDuplexStream(emitter, request => {
    const { ID } = request as { ID: string }
    simulation.after(random.between(...latencyMs), () => {
      if (!network.canSend(name, node.host) || simulation.nowMs > deadlineMs) return
      const isRenewed = node.isUp && node.hasData ? etcd.keepAlive(node, ID) : undefined
      simulation.after(random.between(...latencyMs), () => {
        if (!network.canSend(node.host, name)) return
        process.deliver(() => {
          if (isRenewed === undefined) emitter.emit('error', new Error('etcdserver: no leader'))
          else emitter.emit('data', { ID, TTL: isRenewed ? '10' : '0' })
        })
      })
    })
  })
}

function openWatchStream<Request, Reply> (
  { name, process, simulation, random, network, etcd, latencyMs }: Caller, node: EtcdNode
): DuplexStream<Request, Reply> {
  const emitter = new EventEmitter()
  let cancelWatch = (): void => undefined
  const send = (event: 'data' | 'error', payload: unknown, delayMs = random.between(...latencyMs)): void => {
    simulation.after(delayMs, () => {
      if (network.canSend(node.host, name)) process.deliver(() => { emitter.emit(event, payload) })
      else send(event, payload, TCP_RETRANSMIT_MS)
    })
  }
  return toDuplexStream(emitter, () => {
    simulation.after(random.between(...latencyMs), () => {
      if (!network.canSend(name, node.host)) return
      if (!etcd.hasLeader(node)) { send('error', new Error('etcdserver: no leader')); return }
      cancelWatch = etcd.watch({
        node,
        onKeysChanged: keys => { send('data', { events: keys.map(key => ({ kv: { key } })) }) },
        onLeaderLost: () => { send('error', new Error('etcdserver: no leader')) }
      })
      send('data', { created: true, events: [] })
    })
  }, () => { cancelWatch() })
}

function toDuplexStream<Request, Reply> (
  emitter: EventEmitter, write: (request: Request) => void, onCancel = (): void => undefined
): DuplexStream<Request, Reply> {
  const on: DuplexStream<Request, Reply>['on'] = (event: string, listener: (payload: never) => void) => {
    return emitter.on(event, listener as (payload: unknown) => void)
  }
  return {
    write,
    on,
    end: () => undefined,
    cancel () {
      emitter.removeAllListeners()
      // An error event may still be in flight, and EventEmitter throws if it has no listener.
      emitter.on('error', () => undefined)
      onCancel()
    }
  }
}
