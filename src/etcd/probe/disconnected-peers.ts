/** Detects broken peer connections from each member's metrics. */
import type { MemberId } from '../../admission/rules/types.ts'
import { fetchMetrics } from './metrics.ts'
import type { EtcdHttpClient } from './http-client.ts'

/** The metrics response is large, and connectivity rarely changes. */
const CACHE_TTL_MS = 10_000

/** Returns the peers that the member at a client URL is disconnected from, or undefined if it does not respond. */
export type DisconnectedPeersReader = (clientUrl: string, timeoutMs: number) => Promise<readonly MemberId[] | undefined>

interface CacheEntry {
  readonly fetchedAtMs: number
  readonly peers: Promise<readonly MemberId[] | undefined>
}

/** Creates a caching reader. A call that finds a stale entry returns it and starts a refresh in the background. */
export function createDisconnectedPeersReader (httpClient: EtcdHttpClient): DisconnectedPeersReader {
  const cache = new Map<string, CacheEntry>()
  return async (clientUrl, timeoutMs) => {
    const nowMs = performance.now()
    const cached = cache.get(clientUrl)
    if (cached !== undefined && nowMs - cached.fetchedAtMs < CACHE_TTL_MS) return cached.peers
    const peers = fetchMetrics(httpClient, clientUrl, timeoutMs).then(metrics => metrics?.disconnectedPeers)
    cache.set(clientUrl, { fetchedAtMs: nowMs, peers })
    return cached?.peers ?? peers
  }
}
