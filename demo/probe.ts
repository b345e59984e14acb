/** Measures availability from a client's perspective by reading and writing continuously. */
import { createEndpoint } from '../src/etcd/client/endpoint.ts'

export interface Availability {
  /** The total number of reads and writes. */
  readonly requests: number
  readonly failures: number
  /** The longest period without a successful request. */
  readonly longestOutageMs: number
}

const REQUEST_INTERVAL_MS = 50
const REQUEST_TIMEOUT_MS = 1_000
const KEY = Buffer.from('demo')

/**
 * Starts sending alternating reads and writes. The rate is fixed, so failures keep accumulating during an outage.
 * @param signal stops the probe and closes its connection
 * @param onChange called when an outage starts or ends
 * @returns a function that stops the probe and returns the measurements
 */
export function startProbe (
  clientUrl: string,
  signal: AbortSignal,
  onChange: (isAvailable: boolean) => void
): () => Promise<Availability> {
  const endpoint = createEndpoint(clientUrl, {})
  const requests: Array<Promise<void>> = []
  let failures = 0
  let longestOutageMs = 0
  let lastSuccessAtMs = performance.now()
  let isAvailable = true
  const updateLongestOutage = (): void => {
    longestOutageMs = Math.max(longestOutageMs, Math.round(performance.now() - lastSuccessAtMs))
  }
  const sendRequest = async (): Promise<void> => {
    const sentAtMs = performance.now()
    const isRead = requests.length % 2 === 0
    // A read-only transaction is linearizable, like a plain read.
    const operation = isRead ? { request_range: { key: KEY } } : { request_put: { key: KEY, value: KEY } }
    const { ok } = await endpoint.unary('KV.Txn', { success: [operation] }, { timeoutMs: REQUEST_TIMEOUT_MS })
    if (ok) {
      updateLongestOutage()
      lastSuccessAtMs = performance.now()
    } else {
      failures++
    }
    // A failure indicates a new outage only if the request was sent after the last success.
    if (ok !== isAvailable && (ok || lastSuccessAtMs < sentAtMs)) {
      isAvailable = ok
      onChange(ok)
    }
  }
  const timer = setInterval(() => { requests.push(sendRequest()) }, REQUEST_INTERVAL_MS)
  signal.addEventListener('abort', () => {
    clearInterval(timer)
    endpoint.close()
  })
  return async () => {
    clearInterval(timer)
    updateLongestOutage()
    await Promise.all(requests)
    return { requests: requests.length, failures, longestOutageMs }
  }
}
