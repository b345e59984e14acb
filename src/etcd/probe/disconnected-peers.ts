/** Detects broken peer connections from each member's metrics. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { MemberId } from '../../admission/rules/types.ts'
import type { EtcdHttpClient } from './http-client.ts'
import { fetchMetrics } from './metrics.ts'

/** The metrics response is large, and connectivity rarely changes. */
const CACHE_TTL_MS = 10_000
/** It takes several round trips to transfer. */
const FETCH_TIMEOUT_MS = 5_000

/** Returns the peers that the member at a client URL is disconnected from, or undefined if it does not respond. */
export type DisconnectedPeersReader = (clientUrl: string, timeoutMs: number) => Promise<readonly MemberId[] | undefined>

interface CacheEntry {
  fetchedAtMs: number
  peers: readonly MemberId[] | undefined
}

/** Creates a caching reader. Only the first call for a URL waits. Later ones refresh the entry in the background. */
export function createDisconnectedPeersReader (httpClient: EtcdHttpClient): DisconnectedPeersReader {
  const cache = new Map<string, CacheEntry>()
  return async (clientUrl, timeoutMs) => {
    const isFirst = !cache.has(clientUrl)
    const entry = cache.get(clientUrl) ?? { fetchedAtMs: -Infinity, peers: undefined }
    cache.set(clientUrl, entry)
    if (performance.now() - entry.fetchedAtMs < CACHE_TTL_MS) return entry.peers
    entry.fetchedAtMs = performance.now()
    const fetched = fetchMetrics(httpClient, clientUrl, FETCH_TIMEOUT_MS)
      .then(metrics => { entry.peers = metrics?.disconnectedPeers })
    if (isFirst) await Promise.race([fetched, sleep(timeoutMs, undefined, { ref: false })])
    return entry.peers
  }
}
