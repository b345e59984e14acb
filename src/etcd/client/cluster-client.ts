/**
 * Combines several endpoints into one client. It prefers the endpoint that last succeeded, hedges reads, and fails over
 * only if there is no risk of applying a request twice. All calls fail while the endpoints are in different clusters.
 */
import type { Clock } from '../../lib/clock.ts'
import { ok } from '../../lib/etcd.ts'
import type { CallOptions, EtcdFailure, EtcdResult } from '../../lib/etcd.ts'
import { trackClusterIds } from './cluster-ids.ts'
import type { Endpoint, EtcdCredentials } from './endpoint.ts'

/** A read with no response after this delay is also sent to the next endpoint. */
const HEDGE_DELAY_MS = 300

type Read<T> = (endpoint: Endpoint, options: CallOptions) => Promise<EtcdResult<T>>

export interface ClusterClient {
  readonly endpoints: readonly Endpoint[]
  /** Returns the endpoint that last succeeded. */
  preferred: () => Endpoint
  /** Calls the preferred endpoint, and fails over to the next only if the request provably had no effect. */
  unary: Endpoint['unary']
  /**
   * Runs a read on the preferred endpoint, and on further endpoints if it fails or is slow. The first success wins, and
   * its endpoint becomes preferred. If all endpoints fail, returns the most informative failure.
   */
  read: <T>(read: Read<T>, options: CallOptions) => Promise<EtcdResult<T>>
  /** Calls {@link Endpoint.renew} on every endpoint. */
  renew: (credentials: EtcdCredentials) => void
  close: () => void
}

/** Reports whether the request can safely go to another endpoint: it was never sent, or a learner rejected it. */
function canFailOver (failure: EtcdFailure): boolean {
  return failure.kind === 'never-sent' || failure.kind === 'learner-endpoint'
}

/** Picks the failure to report. An error from etcd is more informative than a network error. */
function pickFailure (a: EtcdFailure | undefined, b: EtcdFailure): EtcdFailure {
  return a === undefined || rankFailure(b) > rankFailure(a) ? b : a
}

function rankFailure ({ kind }: EtcdFailure): number {
  switch (kind) {
    case 'never-sent': return 0
    case 'ambiguous':
    case 'canceled': return 1
    case 'learner-endpoint': return 2
    default: return 3
  }
}

/**
 * Creates a client that initially prefers the first endpoint.
 * @throws Error if `endpoints` is empty
 */
export function createClusterClient (configured: readonly Endpoint[], clock: Clock): ClusterClient {
  const { endpoints, ...clusterIds } = trackClusterIds(configured, clock)
  const [first] = endpoints
  if (first === undefined) throw new Error('an etcd client needs at least one endpoint')
  let preferred: Endpoint = first

  function orderEndpoints (): Endpoint[] {
    const start = endpoints.indexOf(preferred)
    return [...endpoints.slice(start), ...endpoints.slice(0, start)]
  }

  /** The response itself may be the first to show that its endpoint is now in another cluster. */
  function unlessDisputed<T> (result: EtcdResult<T>): EtcdResult<T> {
    const failure = clusterIds.disagreement()
    return failure === undefined ? result : { ok: false, failure }
  }

  return {
    endpoints,
    preferred: () => preferred,
    async unary (call, request, options) {
      const deadlineMs = clock.now() + options.timeoutMs
      await clusterIds.refresh(options.timeoutMs / 2)
      let failure = clusterIds.disagreement()
      if (failure !== undefined) return { ok: false, failure }
      for (const endpoint of orderEndpoints()) {
        const remainingMs = deadlineMs - clock.now()
        if (remainingMs <= 0 || options.signal?.aborted === true) break
        const result = await endpoint.unary(call, request, { ...options, timeoutMs: remainingMs })
        if (result.ok) {
          preferred = endpoint
          return unlessDisputed(result)
        }
        failure = pickFailure(failure, result.failure)
        if (!canFailOver(result.failure)) return result
      }
      return { ok: false, failure: failure ?? { kind: 'never-sent', message: 'request canceled before it was sent' } }
    },
    async read (read, options) {
      const [result] = await Promise.all([
        readHedged(clock, orderEndpoints(), read, options, endpoint => { preferred = endpoint }),
        clusterIds.refresh(options.timeoutMs)
      ])
      return unlessDisputed(result)
    },
    renew (credentials) {
      for (const endpoint of endpoints) endpoint.renew(credentials)
    },
    close () {
      for (const endpoint of endpoints) endpoint.close()
    }
  }
}

/** Implements {@link ClusterClient.read}. Passes the endpoint that succeeded to `onSuccess`. */
async function readHedged<T> (
  clock: Clock,
  endpoints: readonly Endpoint[],
  read: Read<T>,
  options: CallOptions,
  onSuccess: (endpoint: Endpoint) => void
): Promise<EtcdResult<T>> {
  const untried = [...endpoints]
  const hedgeController = new AbortController()
  const signal = options.signal === undefined
    ? hedgeController.signal
    : AbortSignal.any([options.signal, hedgeController.signal])
  const deadlineMs = clock.now() + options.timeoutMs
  return new Promise(resolve => {
    let failure: EtcdFailure | undefined
    let inFlight = 0
    let cancelHedge = (): void => undefined
    const startNext = (): void => {
      cancelHedge()
      const endpoint = untried.shift()
      const remainingMs = deadlineMs - clock.now()
      if (endpoint === undefined || remainingMs <= 0) {
        if (inFlight > 0) return
        resolve({ ok: false, failure: failure ?? { kind: 'ambiguous', message: 'timed out before contacting etcd' } })
        return
      }
      inFlight++
      if (untried.length > 0) cancelHedge = clock.after(HEDGE_DELAY_MS, startNext)
      void read(endpoint, { ...options, timeoutMs: remainingMs, signal }).then(result => {
        inFlight--
        if (result.ok) {
          onSuccess(endpoint)
          cancelHedge()
          resolve(ok(result.value))
          // Without an abort reason, Node allocates an exception and a stack trace on every call.
          if (inFlight > 0) hedgeController.abort('another endpoint responded')
          return
        }
        failure = pickFailure(failure, result.failure)
        startNext()
      })
    }
    startNext()
  })
}
