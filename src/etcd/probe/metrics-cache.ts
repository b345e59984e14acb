/** Keeps a recent copy of each member's metrics, for its peer connections and its performance counters. */
import { waitAtMost } from '../../lib/poll.ts'
import type { EtcdHttpClient } from './http-client.ts'
import { fetchMetrics } from './metrics.ts'
import type { EtcdMetrics } from './metrics.ts'

/** The metrics response is large, and connectivity rarely changes. */
const CACHE_TTL_MS = 10_000
/** Replaces the TTL for metrics that are in doubt. */
const RECHECK_INTERVAL_MS = 1_000
/** The metrics response takes several round trips to transfer. */
const FETCH_TIMEOUT_MS = 5_000

interface MetricsCache {
  /** Returns the metrics at a client URL, or undefined if it does not respond. */
  read: (clientUrl: string, timeoutMs: number) => Promise<EtcdMetrics | undefined>
  /** Has the metrics at a client URL fetched again soon, by a read that waits for them. */
  recheck: (clientUrl: string) => void
}

interface CacheEntry {
  dueAtMs: number
  /** Whether the read that starts the next fetch waits for it. */
  isAwaited: boolean
  metrics: EtcdMetrics | undefined
}

/**
 * Creates a cache. The first read of a URL waits. Later ones refresh the entry in the background.
 * @param initialDelayMs postpones the first fetch from each URL. No call waits for a postponed fetch.
 */
export function createMetricsCache (httpClient: EtcdHttpClient, initialDelayMs = 0): MetricsCache {
  const cache = new Map<string, CacheEntry>()
  return {
    async read (clientUrl, timeoutMs) {
      const nowMs = performance.now()
      const entry = cache.get(clientUrl) ??
        { dueAtMs: nowMs + initialDelayMs, isAwaited: initialDelayMs === 0, metrics: undefined }
      cache.set(clientUrl, entry)
      if (nowMs < entry.dueAtMs) return entry.metrics
      const { isAwaited } = entry
      entry.dueAtMs = nowMs + CACHE_TTL_MS
      entry.isAwaited = false
      const fetched = fetchMetrics(httpClient, clientUrl, FETCH_TIMEOUT_MS)
        .then(metrics => { entry.metrics = metrics })
      if (isAwaited) await waitAtMost(timeoutMs, fetched)
      return entry.metrics
    },
    recheck (clientUrl) {
      const entry = cache.get(clientUrl)
      if (entry === undefined || entry.isAwaited) return
      entry.dueAtMs -= CACHE_TTL_MS - RECHECK_INTERVAL_MS
      entry.isAwaited = true
    }
  }
}
