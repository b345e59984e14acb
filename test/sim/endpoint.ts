/** A server's connection to one etcd: the network may lose a request or its answer, and a trap may wait in between. */
import { EventEmitter } from 'node:events'
import { fail } from '../../src/admission/ports.ts'
import type { CallOptions, EtcdResult } from '../../src/admission/ports.ts'
import type { DuplexStream, Endpoint, UnaryCalls } from '../../src/etcd/client/endpoint.ts'
import { classifyGrpcError } from '../../src/etcd/client/errors.ts'
import type { Random, Simulation, SimulatedProcess } from './engine.ts'
import type { EtcdCluster, EtcdNode } from './etcd.ts'
import type { Network } from './network.ts'

/** What befalls a call: its server dies or stands still just then, or the network does its worst. */
export type Mishap =
  | 'crash-before' | 'crash-after' | 'freeze-before' | 'freeze-after'
  | 'lose-request' | 'lose-reply' | 'slow' | 'late' | 'reset'

/** Waits for the nth call of this kind. */
export interface Trap {
  readonly server: string
  readonly call: keyof UnaryCalls
  readonly nth: number
  readonly mishap: Mishap
  readonly ms: number
}

/** What all parts of a run share. */
export interface Environment {
  readonly simulation: Simulation
  readonly random: Random
  readonly network: Network
  readonly etcd: EtcdCluster
  readonly latencyMs: readonly [number, number]
}

/** A server that calls etcd. */
export interface Caller extends Environment {
  readonly name: string
  readonly process: SimulatedProcess
  /** The mishap that meets this call, if any. */
  readonly mishapOf: (call: keyof UnaryCalls) => { readonly mishap: Mishap, readonly ms: number } | undefined
  readonly crash: () => void
  readonly freeze: (ms: number) => void
  /** Called when a request leaves. */
  readonly onCall: (call: keyof UnaryCalls, request: object) => void
}

const REFUSED = classifyGrpcError(14, 'No connection established. Last error: connect ECONNREFUSED. Resolution note: ')

export function simulatedEndpoint (caller: Caller, node: EtcdNode): Endpoint {
  return {
    url: node.clientUrl,
    unary: async (call, request, options) => unary(caller, node, call, request, options),
    stream: async (service, _method, deadlineMs) => ({
      ok: true, value: service === 'Lease' ? keepAliveStream(caller, node, deadlineMs) : watchStream(caller, node)
    }),
    renew: () => undefined,
    close: () => undefined
  }
}

async function unary<C extends keyof UnaryCalls> (
  caller: Caller, node: EtcdNode, call: C, request: UnaryCalls[C][0], { timeoutMs, signal }: CallOptions
): Promise<EtcdResult<UnaryCalls[C][1]>> {
  const { name, process, simulation, random, network, etcd, latencyMs } = caller
  if (signal?.aborted === true) return fail('never-sent', 'given up before it was sent')
  const found = caller.mishapOf(call)
  const mishap = found?.mishap
  return new Promise(resolve => {
    const settle = (result: EtcdResult<unknown>): void => {
      cancelTimeout()
      signal?.removeEventListener('abort', onAbort)
      resolve(result as EtcdResult<UnaryCalls[C][1]>)
    }
    const onAbort = (): void => { settle(fail('ambiguous', 'given up while the answer was outstanding')) }
    let isTaken = true
    const cancelTimeout = simulation.after(timeoutMs, () => {
      process.deliver(() => {
        settle(fail(isTaken ? 'ambiguous' : 'never-sent', `no answer within ${timeoutMs} ms`))
      }, true)
    })
    signal?.addEventListener('abort', onAbort, { once: true })
    const answer = (result: EtcdResult<unknown>): void => {
      simulation.after(random.between(...latencyMs), () => {
        if (network.isOpen(node.host, name)) process.deliver(() => { settle(result) })
      })
    }
    if (mishap === 'crash-before') { simulation.after(0, caller.crash); return }
    if (mishap === 'freeze-before') caller.freeze(found!.ms)
    caller.onCall(call, request)
    const untilMs = simulation.nowMs + timeoutMs
    let delayMs = mishap === 'freeze-before' || mishap === 'late' ? found!.ms : 0
    if (mishap === 'slow') delayMs = random.between(50, timeoutMs * 0.9)
    simulation.after(random.between(...latencyMs) + delayMs, () => {
      // A request that had left when its host stood still arrives all the same.
      const isExpired = simulation.nowMs >= untilMs && mishap !== 'late'
      if (isExpired || mishap === 'lose-request' || !network.isOpen(name, node.host)) return
      if (!node.isUp) { answer({ ok: false, failure: REFUSED }); return }
      if (!node.answersClients) { isTaken = false; return }
      if (mishap === 'crash-after') simulation.after(random.between(0, 20), caller.crash)
      if (mishap === 'freeze-after') caller.freeze(found!.ms)
      etcd.ask(node, call, request, mishap === 'late' ? simulation.nowMs + 1_000 : untilMs, result => {
        if (mishap !== 'lose-reply') answer(mishap === 'reset' ? fail('ambiguous', 'the connection was reset') : result)
      })
    })
  })
}

function keepAliveStream<Request, Reply> (
  { name, process, simulation, random, network, etcd, latencyMs }: Caller, node: EtcdNode, deadlineMs = Infinity
): DuplexStream<Request, Reply> {
  const stream = new EventEmitter()
  const untilMs = simulation.nowMs + deadlineMs
  return asStream(stream, request => {
    const { ID } = request as { ID: string }
    simulation.after(random.between(...latencyMs), () => {
      if (!network.isOpen(name, node.host) || simulation.nowMs > untilMs) return
      const isAlive = node.isUp && node.hasData ? etcd.keepAlive(node, ID) : undefined
      simulation.after(random.between(...latencyMs), () => {
        if (!network.isOpen(node.host, name)) return
        process.deliver(() => {
          if (isAlive === undefined) stream.emit('error', new Error('etcdserver: no leader'))
          else stream.emit('data', { ID, TTL: isAlive ? '10' : '0' })
        })
      })
    })
  })
}

/** What TCP does with what was lost, as long as the connection lasts. */
const RESENT_AFTER_MS = 200

function watchStream<Request, Reply> (
  { name, process, simulation, random, network, etcd, latencyMs }: Caller, node: EtcdNode
): DuplexStream<Request, Reply> {
  const stream = new EventEmitter()
  let stop = (): void => undefined
  const tell = (event: 'data' | 'error', what: unknown, afterMs = random.between(...latencyMs)): void => {
    simulation.after(afterMs, () => {
      if (network.isOpen(node.host, name)) process.deliver(() => { stream.emit(event, what) })
      else tell(event, what, RESENT_AFTER_MS)
    })
  }
  return asStream(stream, () => {
    simulation.after(random.between(...latencyMs), () => {
      if (!network.isOpen(name, node.host)) return
      if (!etcd.serves(node)) { tell('error', new Error('etcdserver: no leader')); return }
      stop = etcd.watch({
        node,
        onKeys: keys => { tell('data', { events: keys.map(key => ({ kv: { key } })) }) },
        onBroken: () => { tell('error', new Error('etcdserver: no leader')) }
      })
      tell('data', { created: true, events: [] })
    })
  }, () => { stop() })
}

function asStream<Request, Reply> (
  stream: EventEmitter, write: (request: Request) => void, onCancel = (): void => undefined
): DuplexStream<Request, Reply> {
  const on: DuplexStream<Request, Reply>['on'] = (event: string, listener: (what: never) => void) => {
    return stream.on(event, listener as (what: unknown) => void)
  }
  return {
    write,
    on,
    cancel () {
      stream.removeAllListeners()
      // Node throws an error that nobody listens for.
      stream.on('error', () => undefined)
      onCancel()
    }
  }
}
