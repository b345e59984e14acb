/** Loads the state of this host's server or member, once src/cli/target.ts has selected it. */
import { existsSync } from 'node:fs'
import { LONG_TIMEOUT_FACTOR } from '../admission/confirm.ts'
import type { SavedSettings } from '../admission/rules/settings.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import { compareClusters, identifyCluster } from '../etcd/cluster-identity.ts'
import { loadEtcdOptions, withEtcd } from '../etcd/connect.ts'
import { readTextFile } from '../lib/text-file.ts'
import { READ_TIMEOUT_MS } from '../lib/timeouts.ts'
import { readKnownServers, readSavedSettings } from '../member/state/cluster-cache.ts'
import { MemberDir } from '../member/state/directory.ts'
import { readMemberInventory, selectActiveMember } from '../member/state/inventory.ts'
import { caKeyFile, hasCaKeys, trustedCaFile } from '../pki/trust/layout.ts'
import { readRosterIdentity } from '../server/roster.ts'
import { readServerFile } from '../server/server-file.ts'
import type { ServerFile } from '../server/server-file.ts'
import { readSettingsFile } from '../server/settings-file.ts'
import { printWarning } from './output/warnings.ts'

export interface LocalNode
  extends Pick<ServerFile, 'etcd' | 'peer' | 'caKeyFile' | 'etcdCaFile' | 'overrides' | 'standalone'> {
  /** Undefined if this host's server is attached to an etcd that another tool runs. */
  readonly memberDir: MemberDir | undefined
  /** Undefined if this host has a member but no server. */
  readonly server: ServerFile | undefined
  /** This host's copy of the cluster settings. */
  readonly savedSettings: readonly SavedSettings[]
  /** The server URLs that this host knows without etcd. */
  readonly serverUrls: readonly string[]
  /** The URL of the local server, or else of the server through which the member joined. */
  readonly configuredUrl: string | undefined
  /** Returns the PEM CA that verifies the servers, if known. */
  readonly readServerCa: () => Promise<string | undefined>
}

/** Reads a server's state file, unless the member that it served has since rejoined without the CA keys. */
export async function readUsableServer (dataDir: string): Promise<ServerFile | undefined> {
  const server = await readServerFile(dataDir)
  return server?.memberDir === undefined || existsSync(server.caFile) ? server : undefined
}

/**
 * Returns the state of the server in a data directory.
 * @returns undefined if there is none, or if `explicitAccess` may lead to another cluster than the server's
 */
export async function loadServerNode (dataDir: string, explicitAccess?: EtcdAccess): Promise<LocalNode | undefined> {
  const server = await readUsableServer(dataDir)
  if (server === undefined) return undefined
  if (explicitAccess !== undefined && !await confirmEndpoints(dataDir, explicitAccess, server.etcd)) return undefined
  const readServerCa = async (): Promise<string> => readTextFile(server.caFile)
  const memberDir = server.memberDir === undefined ? undefined : new MemberDir(server.memberDir)
  const savedSettings = await (memberDir ? readSavedSettings(memberDir) : readSettingsFile(dataDir))
  const { url } = server
  return { ...server, memberDir, server, savedSettings, serverUrls: [url], configuredUrl: url, readServerCa }
}

/** Returns the state of a member without a server, or undefined if the member is not active. */
export async function loadMemberNode (memberDir: MemberDir): Promise<LocalNode | undefined> {
  const found = selectActiveMember(await readMemberInventory(memberDir))
  if (found === undefined) return undefined
  const { etcd: { endpoint, ...files }, standalone = false, server: known } = found.member
  return {
    etcd: { endpoints: [endpoint], ...files },
    ...hasCaKeys(memberDir) && { caKeyFile: caKeyFile(memberDir), etcdCaFile: trustedCaFile(memberDir) },
    overrides: {},
    memberDir,
    standalone,
    server: undefined,
    savedSettings: await readSavedSettings(memberDir),
    serverUrls: await readKnownServers(memberDir, found.member),
    configuredUrl: known?.urls[0],
    readServerCa: async () => known?.ca
  }
}

/** Reports whether the --etcd-endpoints belong to the server's cluster, and warns if they may not. */
async function confirmEndpoints (dataDir: string, access: EtcdAccess, own: EtcdAccess): Promise<boolean> {
  const options = await loadEtcdOptions(access, 'probe')
  const ownCa = own.ca === undefined ? undefined : await readTextFile(own.ca).catch(() => undefined)
  const hasServerUrls = access.endpoints.every(url => own.endpoints.includes(url))
  // Other URLs count only if they respond, so a slow cluster needs more time.
  const timeoutMs = hasServerUrls ? READ_TIMEOUT_MS : READ_TIMEOUT_MS * LONG_TIMEOUT_FACTOR
  const list = await withEtcd(options, async ({ membership }) => membership.readLocal({ timeoutMs }))
  const match = compareClusters(
    { ...await readRosterIdentity(dataDir), etcdCa: ownCa },
    { ...list.ok ? identifyCluster(list.value) : {}, etcdCa: options.credentials.ca?.toString() }
  )
  if (match === 'same' || (match === 'unknown' && hasServerUrls)) return true
  printWarning(`not using the state in ${dataDir}: it is for etcd at ${own.endpoints.join(', ')}, and ` +
    `${access.endpoints.join(', ')} ${list.ok ? 'is' : 'did not list its members, and may be'} another cluster`)
  return false
}
