import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { LONG_TIMEOUT_FACTOR } from '../admission/confirm.ts'
import type { SavedSettings } from '../admission/rules/settings.ts'
import { parseEtcdAccess } from '../config/etcd-access.ts'
import type { ClusterFlags } from '../config/options.ts'
import { loadEtcdOptions, withEtcd } from '../etcd/connect.ts'
import { poll } from '../lib/poll.ts'
import { readTextFile } from '../lib/text-file.ts'
import { READ_TIMEOUT_MS } from '../lib/timeouts.ts'
import { findMemberCas } from '../member/state/certificates.ts'
import { readClusterCache, readSavedSettings } from '../member/state/cluster-cache.ts'
import { MemberDir } from '../member/state/directory.ts'
import { findHostMember, serverMemberDir } from '../member/state/discovery.ts'
import { isMemberDirReserved } from '../member/state/member-file.ts'
import { areRelatedCas } from '../pki/authority.ts'
import { readRosterIds, sharesMember } from '../server/roster.ts'
import { readServerFile } from '../server/server-file.ts'
import type { ServerFile } from '../server/server-file.ts'
import { readSettingsFile } from '../server/settings-file.ts'
import { printWarningOnce } from './output/warnings.ts'
import { listCandidateDirs } from './state-owner.ts'
import { isServersCluster } from './state-rules.ts'

/** A server's first start normally takes a few seconds. */
const FIRST_START_TIMEOUT_MS = 15_000
const POLL_INTERVAL_MS = 200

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

/**
 * Returns the state of the local server, or else that of the local member.
 * @param flags with the directory that `selectDataDir` returned
 * @returns undefined if this host has neither, or if --etcd-endpoints may lead to another cluster than the server's
 */
export async function findLocalNode (flags: ClusterFlags): Promise<LocalNode | undefined> {
  const server = await findServer(flags)
  if (server !== undefined && !await confirmEndpoints(flags, server)) return undefined
  // The member that a former server used may have rejoined without the CA keys.
  if (server !== undefined && (server.memberDir === undefined || existsSync(server.caFile))) {
    const readServerCa = async (): Promise<string> => readTextFile(server.caFile)
    const memberDir = server.memberDir === undefined ? undefined : new MemberDir(server.memberDir)
    const savedSettings = await (memberDir ? readSavedSettings(memberDir) : readSettingsFile(flags.dataDir))
    const { url } = server
    return { ...server, memberDir, server, savedSettings, serverUrls: [url], configuredUrl: url, readServerCa }
  }
  const found = flags.etcdEndpoints === undefined ? await findHostMember(listCandidateDirs(flags.dataDir)) : undefined
  if (found === undefined) return undefined
  const { memberDir, member: { etcd: { endpoint, ...files }, standalone = false, server: known } } = found
  const ca = findMemberCas(memberDir)?.etcdCa
  return {
    etcd: { endpoints: [endpoint], ...files },
    caKeyFile: ca?.key,
    etcdCaFile: ca?.cert,
    overrides: {},
    memberDir,
    standalone,
    server: undefined,
    savedSettings: await readSavedSettings(memberDir),
    serverUrls: [...(await readClusterCache(memberDir)).servers, ...known?.urls ?? []],
    configuredUrl: known?.urls[0],
    readServerCa: async () => known?.ca
  }
}

/** Reports whether any --etcd-endpoints belong to the server's cluster, and warns if they may not. */
async function confirmEndpoints (flags: ClusterFlags, { etcd: own }: ServerFile): Promise<boolean> {
  const access = parseEtcdAccess(flags)
  if (access === undefined) return true
  const options = await loadEtcdOptions(access)
  const givenCa = options.credentials.ca?.toString()
  const ownCa = own.ca === undefined ? undefined : await readTextFile(own.ca).catch(() => undefined)
  const hasServerUrls = access.endpoints.every(url => own.endpoints.includes(url))
  // Other URLs count only if they respond, so a slow cluster needs more time.
  const timeoutMs = hasServerUrls ? READ_TIMEOUT_MS : READ_TIMEOUT_MS * LONG_TIMEOUT_FACTOR
  const list = await withEtcd(options, async ({ membership }) => membership.readLocal({ timeoutMs }))
  const isConfirmed = isServersCluster({
    hasOtherCa: givenCa !== undefined && ownCa !== undefined && !areRelatedCas(givenCa, ownCa),
    sharesMember: sharesMember(await readRosterIds(flags.dataDir), list.ok ? list.value.members : []),
    hasServerUrls
  })
  if (!isConfirmed) {
    printWarningOnce(`not using the state in ${flags.dataDir}: it is for etcd at ${own.endpoints.join(', ')}, and ` +
      `${access.endpoints.join(', ')} ${list.ok ? 'is' : 'did not list its members, and may be'} another cluster`)
  }
  return isConfirmed
}

/** Returns the local server's state file, if any. Waits for the file if the server is starting for the first time. */
async function findServer ({ dataDir, etcdEndpoints }: ClusterFlags): Promise<ServerFile | undefined> {
  const server = await readServerFile(dataDir)
  // A server creates its CA or its member first, and writes the state file only once it is listening.
  const hasBegun = [join(dataDir, 'pki'), serverMemberDir(dataDir).path].some(path => existsSync(path))
  const isMemberDir = isMemberDirReserved(new MemberDir(dataDir))
  const isStarting = server === undefined && etcdEndpoints === undefined && hasBegun && !isMemberDir
  // The timeout counts from process start, because a command may call this function several times.
  const timeoutMs = FIRST_START_TIMEOUT_MS - performance.now()
  if (!isStarting || timeoutMs <= 0) return server
  process.stderr.write('waiting for the server to start…\n')
  return poll(async () => readServerFile(dataDir), Boolean, { intervalMs: POLL_INTERVAL_MS, timeoutMs })
}
