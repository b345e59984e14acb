/** Keeps a recent copy of each member's metrics, for its peer connections and its performance counters. */
import { waitAtMost } from '../../lib/poll.ts'
import type { EtcdHttpClient } from './http-client.ts'
import { fetchMetrics } from './metrics.ts'
import type { EtcdMetrics } from './metrics.ts'

/** The metrics response is large, and connectivity rarely changes. */
const CACHE_TTL_MS = 10_000
/** The metrics response takes several round trips to transfer. */
const FETCH_TIMEOUT_MS = 5_000

/** Returns the metrics at a client URL, or undefined if it does not respond. */
export type MetricsReader = (clientUrl: string, timeoutMs: number) => Promise<EtcdMetrics | undefined>

interface CacheEntry {
  dueAtMs: number
  metrics: EtcdMetrics | undefined
}

/**
 * Creates a caching reader. Only the first call for a URL waits. Later ones refresh the entry in the background.
 * @param initialDelayMs postpones the first fetch from each URL. No call waits for a postponed fetch.
 */
export function createMetricsCache (httpClient: EtcdHttpClient, initialDelayMs = 0): MetricsReader {
  const cache = new Map<string, CacheEntry>()
  return async (clientUrl, timeoutMs) => {
    const nowMs = performance.now()
    const isFirst = !cache.has(clientUrl)
    const entry = cache.get(clientUrl) ?? { dueAtMs: nowMs + initialDelayMs, metrics: undefined }
    cache.set(clientUrl, entry)
    if (nowMs < entry.dueAtMs) return entry.metrics
    entry.dueAtMs = nowMs + CACHE_TTL_MS
    const fetched = fetchMetrics(httpClient, clientUrl, FETCH_TIMEOUT_MS).then(metrics => { entry.metrics = metrics })
    if (isFirst) await waitAtMost(timeoutMs, fetched)
    return entry.metrics
  }
}
