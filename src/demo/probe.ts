/** Reads and writes all the time, as a cluster's users do, and counts the failures that they would notice. */
import { createEndpoint } from '../etcd/client/endpoint.ts'

export interface Availability {
  /** Reads and writes. */
  readonly requests: number
  readonly failures: number
  /** The longest time without a success. */
  readonly longestOutageMs: number
}

/** Reads and writes take turns. None waits for the one before, so that failures keep counting during an outage. */
const EVERY_MS = 50
const TIMEOUT_MS = 1_000
const KEY = Buffer.from('demo')

/**
 * @param signal also stops it
 * @param onChange called when an outage begins, and when it is over
 * @returns a function that stops it and tells the result
 */
export function startProbe (
  clientUrl: string,
  signal: AbortSignal,
  onChange: (isAnswering: boolean) => void
): () => Promise<Availability> {
  const endpoint = createEndpoint(clientUrl, {})
  const tries: Array<Promise<void>> = []
  let failures = 0
  let longestOutageMs = 0
  let answeredAtMs = performance.now()
  let isAnswering = true
  const noteSilence = (): void => {
    longestOutageMs = Math.max(longestOutageMs, Math.round(performance.now() - answeredAtMs))
  }
  const once = async (): Promise<void> => {
    const sentAtMs = performance.now()
    // A read-only transaction is linearizable, like a plain read.
    const isRead = tries.length % 2 === 0
    const operation = isRead ? { request_range: { key: KEY } } : { request_put: { key: KEY, value: KEY } }
    const { ok } = await endpoint.unary('KV.Txn', { success: [operation] }, { timeoutMs: TIMEOUT_MS })
    if (ok) {
      noteSilence()
      answeredAtMs = performance.now()
    } else failures++
    // A failed request that was sent before the last success is old news.
    if (ok !== isAnswering && (ok || answeredAtMs < sentAtMs)) {
      isAnswering = ok
      onChange(ok)
    }
  }
  const timer = setInterval(() => { tries.push(once()) }, EVERY_MS)
  signal.addEventListener('abort', () => {
    clearInterval(timer)
    endpoint.close()
  })
  return async () => {
    clearInterval(timer)
    noteSilence()
    await Promise.all(tries)
    return { requests: tries.length, failures, longestOutageMs }
  }
}
