/** Queries a member's client port for the etcd flags that must match on all members (etcd 3.4 to 3.7). */
import type { EtcdSettings } from '../../admission/ports.ts'
import { ETCD_SETTING_NAMES, pickEtcdSettings } from '../../config/settings.ts'
import { jsonParser, STRINGS } from '../../lib/json.ts'
import { isWholeConfiguration, parseFlags } from '../flags.ts'
import type { EtcdFlags } from '../flags.ts'
import { trustedPayload } from './http-client.ts'
import type { EtcdHttpClient } from './http-client.ts'
import { fetchMetrics } from './metrics.ts'

/** Keeps the load on etcd independent of the number of joiners. */
const CACHE_TTL_MS = 5_000
/** A failed read is retried sooner, because the member may only have been busy. */
const RETRY_DELAY_MS = 1_000

/** The result if a member does not respond. */
export const UNKNOWN_SETTINGS: EtcdSettings = { flags: {}, unknownFlags: ETCD_SETTING_NAMES }

const parseDebugVars = jsonParser({ type: 'object', properties: { cmdline: STRINGS } })

/**
 * Creates a caching settings reader. If a refresh fails, the reader returns the last known settings.
 * @param getClientUrl returns the client URL of a trusted member
 */
export function createSettingsReader (
  httpClient: EtcdHttpClient, getClientUrl: () => string
): (timeoutMs: number) => Promise<EtcdSettings> {
  let cached = UNKNOWN_SETTINGS
  let pendingRefresh: Promise<void> | undefined
  let staleAtMs = 0
  return async timeoutMs => {
    if (performance.now() >= staleAtMs) {
      pendingRefresh ??= fetchSettings(httpClient, getClientUrl(), timeoutMs).then(settings => {
        pendingRefresh = undefined
        cached = settings ?? cached
        staleAtMs = performance.now() + (settings === undefined ? RETRY_DELAY_MS : CACHE_TTL_MS)
      })
      await pendingRefresh
    }
    return cached
  }
}

/**
 * Fetches a member's settings. etcd exposes its quota as a metric, but the other flags only through its command line,
 * so values from the environment or a configuration file are invisible. Never rejects.
 * @returns undefined if the member does not respond
 */
export async function fetchSettings (
  httpClient: EtcdHttpClient, clientUrl: string, timeoutMs: number
): Promise<EtcdSettings | undefined> {
  const [metrics, debugResponse] = await Promise.all([
    fetchMetrics(httpClient, clientUrl, timeoutMs),
    httpClient.get(clientUrl, '/debug/vars', timeoutMs)
  ])
  if (metrics?.quotaBytes === undefined) return undefined
  const visible = parseCommandLine(trustedPayload(debugResponse)?.text ?? '')
  const flags = pickEtcdSettings({ ...Object.fromEntries(visible), 'quota-backend-bytes': String(metrics.quotaBytes) })
  const isComplete = isWholeConfiguration(visible)
  return { flags, unknownFlags: isComplete ? [] : ETCD_SETTING_NAMES.filter(name => flags[name] === undefined) }
}

/** Returns the command-line flags that are in effect, given the body of `/debug/vars`. Never throws. */
export function parseCommandLine (text: string): EtcdFlags {
  const commandLine = parseFlags(parseDebugVars(text)?.cmdline ?? [])
  // With a configuration file, etcd ignores all other flags.
  return commandLine.has('config-file') ? new Map() : commandLine
}
