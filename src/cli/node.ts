import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { SavedSettings } from '../admission/rules/settings.ts'
import type { ClusterFlags } from '../config/options.ts'
import { poll } from '../lib/poll.ts'
import { findMemberCas } from '../member/state/certificates.ts'
import { readClusterCache, readSavedSettings } from '../member/state/cluster-cache.ts'
import { MemberDir } from '../member/state/directory.ts'
import { findHostMember, serverMemberDir } from '../member/state/discovery.ts'
import { isMemberDirReserved } from '../member/state/member-file.ts'
import { readServerFile } from '../server/server-file.ts'
import type { ServerFile } from '../server/server-file.ts'
import { readSettingsFile } from '../server/settings-file.ts'
import { listCandidateDirs } from './state-owner.ts'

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

/** Returns the state of the local server, or else that of the local member. Undefined if this host has neither. */
export async function findLocalNode (flags: ClusterFlags): Promise<LocalNode | undefined> {
  const server = await findServer(flags)
  // The member that a former server used may have rejoined without the CA keys.
  if (server !== undefined && (server.memberDir === undefined || existsSync(server.caFile))) {
    const readServerCa = async (): Promise<string> => readFile(server.caFile, 'utf8')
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
