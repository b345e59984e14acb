/**
 * Combines several endpoints into one client. It hedges reads, and sends a write to an endpoint that has just shown
 * that it has quorum. It fails over only if there is no risk of applying a request twice. All calls fail while the
 * endpoints are in different clusters.
 */
import type { Clock } from '../../lib/clock.ts'
import { isOutcomeUnknown, ok } from '../../lib/etcd.ts'
import type { CallOptions, EtcdFailure, EtcdResult } from '../../lib/etcd.ts'
import { QUORUM_CHECK, trackEndpoints } from './endpoint-tracker.ts'
import type { EndpointTracker } from './endpoint-tracker.ts'
import type { Endpoint, EtcdCredentials, UnaryCalls } from './endpoint.ts'

/** A read with no response after this delay is also sent to the next endpoint. */
const HEDGE_DELAY_MS = 300
/** How long a response is held for the query to its endpoint, which may show that it came from another cluster. */
const QUERY_WAIT_MS = 300
/** For this long after a linearizable read, its endpoint receives writes without another quorum check. */
const QUORUM_TRUST_MS = 1_000

type Read<T> = (endpoint: Endpoint, options: CallOptions) => Promise<EtcdResult<T>>

export interface ClusterClient {
  readonly endpoints: readonly Endpoint[]
  /** Returns the endpoint that last succeeded. */
  preferred: () => Endpoint
  /**
   * Calls one endpoint, and fails over to the next only if the request provably had no effect. Up to half of the
   * timeout goes to finding an endpoint that has quorum.
   */
  unary: Endpoint['unary']
  /**
   * Runs a linearizable read on the preferred endpoint, and on further endpoints if it fails or is slow. The first
   * success wins, and its endpoint becomes preferred. If all endpoints fail, returns the most informative failure.
   */
  read: <T>(read: Read<T>, options: CallOptions) => Promise<EtcdResult<T>>
  /** Like `read`, for a read that an endpoint serves even without quorum. */
  readLocal: ClusterClient['read']
  /** Calls {@link Endpoint.renew} on every endpoint. */
  renew: (credentials: EtcdCredentials) => void
  close: () => void
}

/** State shared by all calls of one client. */
interface Routing {
  readonly clock: Clock
  readonly tracker: EndpointTracker
  preferred: Endpoint
  /** The last linearizable read that succeeded, unless a call has been lost since. */
  lastQuorum: { readonly endpoint: Endpoint, readonly atMs: number } | undefined
}

/** Reports whether the request can safely go to another endpoint: it has not reached a voter of the cluster. */
function canFailOver ({ kind }: EtcdFailure): boolean {
  return kind === 'never-sent' || kind === 'learner-endpoint' || kind === 'other-cluster'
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
  const tracker = trackEndpoints(configured, clock)
  const { endpoints } = tracker
  const [first] = endpoints
  if (first === undefined) throw new Error('an etcd client needs at least one endpoint')
  const routing: Routing = { clock, tracker, preferred: first, lastQuorum: undefined }

  return {
    endpoints,
    preferred: () => routing.preferred,
    unary: async (call, request, options) => callWithFailover(routing, call, request, options),
    read: async (read, options) => readFromAny(routing, 'linearizable', read, options),
    readLocal: async (read, options) => readFromAny(routing, 'local', read, options),
    renew (credentials) {
      for (const endpoint of endpoints) endpoint.renew(credentials)
    },
    close () {
      for (const endpoint of endpoints) endpoint.close()
    }
  }
}

/** Implements {@link ClusterClient.unary}. */
async function callWithFailover<C extends keyof UnaryCalls> (
  routing: Routing, call: C, request: UnaryCalls[C][0], options: CallOptions
): Promise<EtcdResult<UnaryCalls[C][1]>> {
  const { clock, tracker } = routing
  const deadlineMs = clock.now() + options.timeoutMs
  const endpoints = await chooseEndpoints(routing, call, { ...options, timeoutMs: options.timeoutMs / 2 })
  let failure = tracker.disagreement()
  if (failure !== undefined) return { ok: false, failure }
  for (const endpoint of endpoints) {
    const remainingMs = deadlineMs - clock.now()
    if (remainingMs <= 0 || options.signal?.aborted === true) break
    const result = await endpoint.unary(call, request, { ...options, timeoutMs: remainingMs })
    if (result.ok) {
      routing.preferred = endpoint
      return unlessDisputed(tracker, result)
    }
    const isLost = canFailOver(result.failure) || isOutcomeUnknown(result.failure)
    if (isLost) routing.lastQuorum = undefined
    failure = pickFailure(failure, result.failure)
    if (!canFailOver(result.failure)) return result
  }
  return { ok: false, failure: failure ?? { kind: 'never-sent', message: 'request canceled before it was sent' } }
}

/** Orders the endpoints for a call that cannot be repeated elsewhere once it has been sent. */
async function chooseEndpoints (routing: Routing, call: keyof UnaryCalls, options: CallOptions): Promise<Endpoint[]> {
  const { clock, tracker, lastQuorum } = routing
  const hasChoice = tracker.endpoints.length > 1
  const needsQuorum = call !== 'Maintenance.Status'
  const isTrusted = lastQuorum?.endpoint === routing.preferred && clock.now() - lastQuorum.atMs < QUORUM_TRUST_MS
  if (!hasChoice || !needsQuorum || isTrusted) {
    await tracker.refresh(options.timeoutMs)
    return listPreferredFirst(routing)
  }
  const checkQuorum: Read<unknown> = async (endpoint, attempt) => endpoint.unary('KV.Txn', QUORUM_CHECK, attempt)
  const check = await readFromAny(routing, 'linearizable', checkQuorum, options)
  const endpoints = listPreferredFirst(routing)
  if (check.ok) return endpoints
  // The call may still succeed, as after an election or under a CORRUPT alarm, which rejects every read.
  return [...endpoints.filter(tracker.hasLeader), ...endpoints.filter(endpoint => !tracker.hasLeader(endpoint))]
}

function listPreferredFirst ({ tracker: { endpoints }, preferred }: Routing): Endpoint[] {
  const start = endpoints.indexOf(preferred)
  return [...endpoints.slice(start), ...endpoints.slice(0, start)]
}

/** The response itself may be the first to show that its endpoint is now in another cluster. */
function unlessDisputed<T> (tracker: EndpointTracker, result: EtcdResult<T>): EtcdResult<T> {
  const failure = tracker.disagreement()
  return failure === undefined ? result : { ok: false, failure }
}

/** Implements {@link ClusterClient.read} and {@link ClusterClient.readLocal}. */
async function readFromAny<T> (
  routing: Routing, consistency: 'linearizable' | 'local', read: Read<T>, options: CallOptions
): Promise<EtcdResult<T>> {
  const { clock, tracker } = routing
  const deadlineMs = clock.now() + options.timeoutMs
  const prefer = (endpoint: Endpoint): void => {
    routing.preferred = endpoint
    if (consistency === 'linearizable') routing.lastQuorum = { endpoint, atMs: clock.now() }
  }
  const [result] = await Promise.all([
    readHedged(clock, listPreferredFirst(routing), read, options, prefer),
    tracker.refresh(options.timeoutMs)
  ])
  if (result.ok) await tracker.awaitQuery(routing.preferred, Math.min(QUERY_WAIT_MS, deadlineMs - clock.now()))
  return unlessDisputed(tracker, result)
}

/** Starts the read on one endpoint after another. Passes the endpoint that succeeded to `onSuccess`. */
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
