/** Queries a member's client port for the etcd settings that a joiner must match (etcd 3.4 to 3.7). */
import type { EtcdSettings } from '../../admission/ports.ts'
import { jsonParser, STRINGS } from '../../lib/json.ts'
import { parseFlags } from '../process/flags.ts'
import { fetchMetrics } from './metrics.ts'
import type { EtcdHttpClient } from './http-client.ts'

/** Keeps the load on etcd independent of the number of joiners. */
const CACHE_TTL_MS = 5_000
/** A failed read is retried sooner, because the member may only have been busy. */
const RETRY_DELAY_MS = 1_000

const parseDebugVars = jsonParser({ type: 'object', properties: { cmdline: STRINGS } })

/**
 * Creates a caching settings reader. If a refresh fails, the reader returns the last known settings.
 * @param getClientUrl returns the client URL of a trusted member
 */
export function createSettingsReader (
  httpClient: EtcdHttpClient, getClientUrl: () => string
): (timeoutMs: number) => Promise<EtcdSettings> {
  let cached: EtcdSettings = {}
  let pendingRefresh: Promise<void> | undefined
  let staleAtMs = 0
  return async timeoutMs => {
    if (performance.now() >= staleAtMs) {
      pendingRefresh ??= fetchSettings(httpClient, getClientUrl(), timeoutMs).then(settings => {
        pendingRefresh = undefined
        const succeeded = settings.quotaBytes !== undefined
        if (succeeded) cached = settings
        staleAtMs = performance.now() + (succeeded ? CACHE_TTL_MS : RETRY_DELAY_MS)
      })
      await pendingRefresh
    }
    return cached
  }
}

/** Fetches a member's settings. Raft timings are visible only if they were set on the command line. Never rejects. */
async function fetchSettings (httpClient: EtcdHttpClient, clientUrl: string, timeoutMs: number): Promise<EtcdSettings> {
  const [metrics, debugResponse] = await Promise.all([
    fetchMetrics(httpClient, clientUrl, timeoutMs),
    httpClient.get(clientUrl, '/debug/vars', timeoutMs)
  ])
  const debugVars = typeof debugResponse === 'object' ? parseDebugVars(debugResponse.text) : undefined
  const flags = parseFlags(debugVars?.cmdline ?? [])
  return {
    quotaBytes: metrics?.quotaBytes,
    heartbeatMs: parsePositiveInteger(flags.get('heartbeat-interval')),
    electionMs: parsePositiveInteger(flags.get('election-timeout'))
  }
}

function parsePositiveInteger (text: string | undefined): number | undefined {
  const value = Number(text)
  return Number.isSafeInteger(value) && value > 0 ? value : undefined
}
