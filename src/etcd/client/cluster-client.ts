/**
 * Several endpoints as one client. It prefers the endpoint that answered last, fails over only where nothing can be
 * done twice, and hedges reads.
 */
import { ok } from '../../admission/ports.ts'
import type { CallOptions, EtcdFailure, EtcdResult } from '../../admission/ports.ts'
import type { Clock } from '../../lib/clock.ts'
import type { Endpoint, EtcdCredentials } from './endpoint.ts'

/** A read that is not answered within this time is sent to the next endpoint too; the first good answer counts. */
const HEDGE_AFTER_MS = 300

type Read<T> = (endpoint: Endpoint, options: CallOptions) => Promise<EtcdResult<T>>

export interface ClusterClient {
  readonly endpoints: readonly Endpoint[]
  /** The endpoint that answered last. */
  preferred: () => Endpoint
  /** Asks the endpoints in turn from the preferred one, going on only when the request provably had no effect. */
  unary: Endpoint['unary']
  /**
   * Runs a read on the preferred endpoint, and on the next ones when it fails or does not answer. The first good answer
   * wins, and its endpoint becomes the preferred one. When all fail, returns the failure that says most about etcd.
   */
  read: <T>(run: Read<T>, options: CallOptions) => Promise<EtcdResult<T>>
  /** @throws Error as {@link Endpoint.renew} */
  renew: (credentials: EtcdCredentials) => void
  close: () => void
}

/** Nothing was done, and another endpoint may answer: the request was never sent, or a learner refused it. */
function isSafeElsewhere (failure: EtcdFailure): boolean {
  return failure.kind === 'never-sent' || failure.kind === 'learner-endpoint'
}

/** What etcd said itself tells more than what only the network said. */
function moreTelling (a: EtcdFailure | undefined, b: EtcdFailure): EtcdFailure {
  return a === undefined || rank(b) > rank(a) ? b : a
}

function rank ({ kind }: EtcdFailure): number {
  switch (kind) {
    case 'never-sent': return 0
    case 'ambiguous':
    case 'canceled': return 1
    case 'learner-endpoint': return 2
    default: return 3
  }
}

/** @param endpoints at least one */
export function createClusterClient (endpoints: readonly Endpoint[], clock: Clock): ClusterClient {
  const [first] = endpoints
  if (first === undefined) throw new Error('an etcd client needs at least one endpoint')
  let preferred: Endpoint = first

  function inOrder (): Endpoint[] {
    const at = endpoints.indexOf(preferred)
    return [...endpoints.slice(at), ...endpoints.slice(0, at)]
  }

  return {
    endpoints,
    preferred: () => preferred,
    async unary (call, request, options) {
      const untilMs = clock.now() + options.timeoutMs
      let worst: EtcdFailure | undefined
      for (const endpoint of inOrder()) {
        const left = untilMs - clock.now()
        if (left <= 0 || options.signal?.aborted === true) break
        const result = await endpoint.unary(call, request, { ...options, timeoutMs: left })
        if (result.ok) {
          preferred = endpoint
          return result
        }
        worst = moreTelling(worst, result.failure)
        if (!isSafeElsewhere(result.failure)) return result
      }
      return { ok: false, failure: worst ?? { kind: 'never-sent', message: 'given up before it was sent' } }
    },
    read: (run, options) => readHedged(clock, inOrder(), run, options, endpoint => { preferred = endpoint }),
    renew (renewed) {
      for (const endpoint of endpoints) endpoint.renew(renewed)
    },
    close () {
      for (const endpoint of endpoints) endpoint.close()
    }
  }
}

/** @param onAnswer gets the endpoint whose answer is returned */
async function readHedged<T> (
  clock: Clock,
  endpoints: readonly Endpoint[],
  run: Read<T>,
  options: CallOptions,
  onAnswer: (endpoint: Endpoint) => void
): Promise<EtcdResult<T>> {
  const queue = [...endpoints]
  const others = new AbortController()
  const signal = options.signal === undefined ? others.signal : AbortSignal.any([options.signal, others.signal])
  const untilMs = clock.now() + options.timeoutMs
  return new Promise(resolve => {
    let worst: EtcdFailure | undefined
    let running = 0
    let stopHedge = (): void => undefined
    const startNext = (): void => {
      stopHedge()
      const endpoint = queue.shift()
      const left = untilMs - clock.now()
      if (endpoint === undefined || left <= 0) {
        if (running > 0) return
        resolve({ ok: false, failure: worst ?? { kind: 'ambiguous', message: 'no endpoint was asked in time' } })
        return
      }
      running++
      if (queue.length > 0) stopHedge = clock.after(HEDGE_AFTER_MS, startNext)
      void run(endpoint, { timeoutMs: left, signal }).then(result => {
        running--
        if (result.ok) {
          onAnswer(endpoint)
          stopHedge()
          resolve(ok(result.value))
          // Without a reason Node makes an exception, with its stack, each time.
          if (running > 0) others.abort('answered')
          return
        }
        worst = moreTelling(worst, result.failure)
        startNext()
      })
    }
    startNext()
  })
}
