/** Queries a member's client port for the etcd flags that must match on all members (etcd 3.4 to 3.7). */
import type { EtcdSettings } from '../../admission/ports.ts'
import { ETCD_SETTING_NAMES, pickEtcdSettings, QUOTA_FLAG } from '../../config/settings.ts'
import { jsonParser, STRINGS } from '../../lib/json.ts'
import type { Endpoint } from '../client/endpoint.ts'
import { isWholeConfiguration, parseFlags } from '../flags.ts'
import type { EtcdFlags } from '../flags.ts'
import { trustedPayload } from './http-client.ts'
import type { EtcdHttpClient } from './http-client.ts'
import { fetchMetrics, toQuotaBytes } from './metrics.ts'

/** Keeps the load on etcd independent of the number of joiners. */
const CACHE_TTL_MS = 5_000
/** A failed read is retried sooner, because the member may only have been busy. */
const RETRY_DELAY_MS = 1_000

/** The result if a member does not respond. */
export const UNKNOWN_SETTINGS: EtcdSettings = { flags: {}, unknownFlags: ETCD_SETTING_NAMES }

const parseDebugVars = jsonParser({ type: 'object', properties: { cmdline: STRINGS } })

/**
 * Creates a caching settings reader. A flag that a refresh cannot read keeps its last known value.
 * @param fetch returns undefined if the member does not respond
 */
export function createSettingsReader (
  fetch: (timeoutMs: number) => Promise<EtcdSettings | undefined>
): (timeoutMs: number) => Promise<EtcdSettings> {
  let cached = UNKNOWN_SETTINGS
  let pendingRefresh: Promise<void> | undefined
  let staleAtMs = 0
  return async timeoutMs => {
    if (performance.now() >= staleAtMs) {
      pendingRefresh ??= fetch(timeoutMs).then(settings => {
        pendingRefresh = undefined
        if (settings !== undefined) cached = fillUnknownFlags(settings, cached.flags)
        staleAtMs = performance.now() + (settings === undefined ? RETRY_DELAY_MS : CACHE_TTL_MS)
      })
      await pendingRefresh
    }
    return cached
  }
}

/**
 * Fetches the settings of the member at a configured endpoint, from its Status and over HTTP. Either may be all there
 * is: Status has the quota only since etcd 3.6, and with --listen-client-http-urls, the endpoint serves only gRPC.
 * @returns undefined if the member exposes nothing
 */
export async function fetchEndpointSettings (
  httpClient: EtcdHttpClient, endpoint: Pick<Endpoint, 'url' | 'unary'>, timeoutMs: number
): Promise<EtcdSettings | undefined> {
  const [exposed, status] = await Promise.all([
    fetchSettings(httpClient, endpoint.url, timeoutMs),
    endpoint.unary('Maintenance.Status', {}, { timeoutMs })
  ])
  const quotaBytes = status.ok ? toQuotaBytes(status.value.dbSizeQuota) : undefined
  return quotaBytes === undefined ? exposed : withQuota(exposed ?? UNKNOWN_SETTINGS, quotaBytes)
}

/**
 * Fetches the settings that a member exposes over HTTP. etcd has its quota as a metric, but the other flags only in its
 * command line, so values from the environment or a configuration file are invisible. Never rejects.
 * @returns undefined if the member does not respond
 */
export async function fetchSettings (
  httpClient: EtcdHttpClient, clientUrl: string, timeoutMs: number
): Promise<EtcdSettings | undefined> {
  const [metrics, debugResponse] = await Promise.all([
    fetchMetrics(httpClient, clientUrl, timeoutMs),
    httpClient.get(clientUrl, '/debug/vars', timeoutMs)
  ])
  const visible = parseCommandLine(trustedPayload(debugResponse)?.text ?? '')
  const quotaBytes = metrics?.quotaBytes
  if (quotaBytes === undefined && visible.size === 0) return undefined
  // However complete the command line looks, a wrong guess of the quota could stop the cluster.
  const hiddenFlags = isWholeConfiguration(visible) ? [QUOTA_FLAG] : ETCD_SETTING_NAMES
  const flags = pickEtcdSettings(Object.fromEntries(visible))
  const settings = { flags, unknownFlags: hiddenFlags.filter(name => !(name in flags)) }
  return quotaBytes === undefined ? settings : withQuota(settings, quotaBytes)
}

function withQuota ({ flags, unknownFlags }: EtcdSettings, quotaBytes: number): EtcdSettings {
  return {
    flags: { ...flags, [QUOTA_FLAG]: quotaBytes === Infinity ? '-1' : String(quotaBytes) },
    unknownFlags: unknownFlags.filter(name => name !== QUOTA_FLAG)
  }
}

/** Takes the flags that are unknown from another source, as far as that has them. */
export function fillUnknownFlags (
  { flags, unknownFlags }: EtcdSettings, source: EtcdSettings['flags']
): EtcdSettings {
  const found = Object.entries(source).filter(([name]) => unknownFlags.includes(name))
  return {
    flags: { ...flags, ...Object.fromEntries(found) },
    unknownFlags: unknownFlags.filter(name => !(name in source))
  }
}

/** Returns the command-line flags that are in effect, given the body of `/debug/vars`. Never throws. */
export function parseCommandLine (text: string): EtcdFlags {
  const commandLine = parseFlags(parseDebugVars(text)?.cmdline ?? [])
  // With a configuration file, etcd ignores all other flags.
  return commandLine.has('config-file') ? new Map() : commandLine
}
