/**
 * A member's copy of the cluster settings and the server URLs, in `cluster.json`. With it, the member can start and
 * renew its certificate without quorum. It is separate from the state file because other processes update it.
 */
import { isDeepStrictEqual } from 'node:util'
import { selectCopy } from '../../admission/rules/settings.ts'
import type { SavedSettings } from '../../admission/rules/settings.ts'
import type { SettingsVersion } from '../../admission/rules/types.ts'
import { readClusterConfig } from '../../admission/state/stored-settings.ts'
import type { ClusterConfig } from '../../admission/state/stored-settings.ts'
import { MAX_FALLBACK_SERVERS } from '../../api/tokens/join-token.ts'
import { listRegisteredUrls } from '../../api/tokens/servers.ts'
import { filterSettings, hasTimingConflict, pickEtcdSettings, resolveSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import type { EtcdResult } from '../../lib/etcd.ts'
import { BOOLEAN, HEX_ID, jsonParser, NUMBER, STRINGS } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import { readTextFile } from '../../lib/text-file.ts'
import type { MemberDir } from './directory.ts'
import { readEnvFile } from './env-file.ts'
import { readMemberFile } from './member-file.ts'
import type { MemberFile } from './member-file.ts'

export const CLUSTER_CACHE_FILE = 'cluster.json'

const CLUSTER_CACHE = {
  type: 'object',
  properties: {
    /** The settings as stored in etcd, without defaults. Invalid ones are dropped when they are read. */
    settings: { type: 'object' },
    /** Where and when the settings were stored. Unknown until the member first reads them from etcd. */
    origin: {
      type: 'object', properties: { clusterId: HEX_ID, revision: NUMBER }, required: ['clusterId', 'revision']
    },
    /** The servers that were running at the last update, followed by those that were known before. */
    servers: STRINGS,
    /** A copy of the state file's field, for use if that file is lost. */
    standalone: BOOLEAN
  },
  required: ['settings', 'servers']
} as const

const parseCache = jsonParser(CLUSTER_CACHE)

export interface ClusterCache extends FromSchema<typeof CLUSTER_CACHE> {
  readonly settings: Settings
}

/**
 * Reads the cache. If it is missing or malformed, returns only the etcd settings that last worked.
 * @throws Error if the file exists but cannot be read
 */
export async function readClusterCache (memberDir: MemberDir): Promise<ClusterCache> {
  const cache = await readJsonFile(memberDir.join(CLUSTER_CACHE_FILE), parseCache)
  const { settings, origin, servers, standalone } = cache ?? await recoverCache(memberDir)
  // The URLs come from etcd, where any client can write them, so an invalid one must not invalidate the settings.
  const validServers = servers.filter(isServerUrl).slice(0, MAX_FALLBACK_SERVERS)
  return { settings: filterSettings({ ...settings }), origin, servers: validServers, standalone }
}

/** Returns a member's copy of the settings, or none if it is missing or unreadable. */
export async function readSavedSettings (memberDir: MemberDir): Promise<SavedSettings[]> {
  const cache = await readJsonFile(memberDir.join(CLUSTER_CACHE_FILE), parseCache).catch(() => undefined)
  if (cache === undefined) return []
  const { clusterId, revision = 0 } = { ...await readMemberFile(memberDir).catch(() => undefined), ...cache.origin }
  return clusterId === undefined ? [] : [{ clusterId, revision, settings: filterSettings({ ...cache.settings }) }]
}

/** Like {@link readSavedSettings}, but ignores a copy from a cluster to which the member no longer belongs. */
export async function readSettingsCopy (
  memberDir: MemberDir, { clusterId = '' }: Pick<MemberFile, 'clusterId'>
): Promise<SettingsVersion | undefined> {
  return selectCopy(await readSavedSettings(memberDir), clusterId)
}

async function recoverCache (memberDir: MemberDir): Promise<ClusterCache> {
  const lastGood = await readEnvFile(memberDir.lastGoodFile)
  return { settings: pickEtcdSettings(Object.fromEntries(lastGood ?? [])), servers: [] }
}

function isServerUrl (url: string): boolean {
  return /^https:/i.test(url) && URL.canParse(url) && sanitize(url) === url
}

/** Returns the server URLs that a member knows without etcd: those in the cache, then those from its token. */
export async function readKnownServers (memberDir: MemberDir, { server }: MemberFile): Promise<string[]> {
  return [...(await readClusterCache(memberDir)).servers, ...server?.urls ?? []]
}

/** Writes the cache atomically, unless it is unchanged. */
export async function writeClusterCache (memberDir: MemberDir, cache: ClusterCache): Promise<void> {
  if (isDeepStrictEqual(await readClusterCache(memberDir), cache)) return
  await writeStateFile(memberDir.join(CLUSTER_CACHE_FILE), cache)
}

/**
 * Updates the cache from etcd. Needs no quorum. Keeps the cached settings if etcd has lost them.
 * @throws Error if the file cannot be written, or etcd's CA cannot be read
 */
export async function refreshClusterCache (
  memberDir: MemberDir, member: MemberFile, { store }: EtcdConnection, timeoutMs: number
): Promise<EtcdResult<ClusterConfig>> {
  const { server, standalone, etcd, clusterId } = member
  const read = await readClusterConfig(store, timeoutMs, await readSettingsCopy(memberDir, member))
  if (!read.ok) return read
  const etcdCa = etcd?.ca === undefined ? undefined : await readTextFile(etcd.ca)
  const running = server === undefined ? [] : listRegisteredUrls(read.value.replicas, server.ca, etcdCa)
  // Keep the servers that are down, because they may be the first to return after an outage.
  const previous = await readClusterCache(memberDir)
  const servers = [...new Set([...running, ...previous.servers])]
  const { version } = read.value.settingsSource
  // A standalone cluster always stores settings. If the cache is lost too, the last flags that worked are all it has.
  const fallback = standalone === true ? previous.settings : {}
  await writeClusterCache(memberDir, {
    settings: filterSettings(version?.settings ?? fallback),
    origin: version === undefined || clusterId === undefined ? undefined : { clusterId, revision: version.revision },
    servers: servers.slice(0, MAX_FALLBACK_SERVERS),
    standalone
  })
  return read
}

/**
 * Returns the etcd flags that a member takes from its cluster. Cluster settings override inherited flags.
 * @param overrides the member's own etcd flags. If etcd would reject them in combination with the cluster's timing
 *   settings, the member keeps the timing with which it last started, and `doctor` reports the drift.
 */
export function selectSharedFlags (
  { standalone = false, inheritedFlags, runningFlags }: Partial<MemberFile>,
  stored: Readonly<Record<string, unknown>>,
  overrides: Readonly<Record<string, unknown>> = {}
): Settings {
  const shared = filterSettings(pickEtcdSettings({ ...inheritedFlags, ...resolveSettings(stored, standalone) }))
  if (!hasTimingConflict({ ...shared, ...overrides })) return shared
  const { 'heartbeat-interval': heartbeat, 'election-timeout': election } = runningFlags ?? shared
  return filterSettings({ ...shared, 'heartbeat-interval': heartbeat, 'election-timeout': election })
}
