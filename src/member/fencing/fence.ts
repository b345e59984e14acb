/**
 * Stops a member whose cluster was superseded by a restore. The notice is kept in `fenced.json`, so that the member
 * stays stopped even if it later reaches only other superseded members. The file applies only to the cluster that it
 * names. deploy/systemd/etcd.service checks for it too.
 */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { FENCE_NOTICE, fetchFenceNotices } from '../../api/fences.ts'
import type { FenceNotice } from '../../api/schemas.ts'
import { killDataDirHolder } from '../../etcd/process/holder.ts'
import { ignoreUnreadableData } from '../../etcd/storage/data-file.ts'
import { readOtherPeerUrls } from '../../etcd/storage/local-member.ts'
import { jsonParser } from '../../lib/json.ts'
import { formatUrl, urlHost, urlPort } from '../../lib/net.ts'
import { readStateFile, writeStateFile } from '../../lib/state-file.ts'
import { readFileIfExists } from '../../pki/files.ts'
import { memberCaFiles } from '../certificates.ts'
import { readClusterCache } from '../cluster-cache.ts'
import { findEtcdDataDir } from '../directory.ts'
import { discardLastGood } from '../env-file.ts'
import { JoinError } from '../errors.ts'
import { rejoinHint } from '../remediation.ts'
import type { RejoinCommand } from '../remediation.ts'
import { readMemberFile } from '../state-file.ts'
import type { MemberFile } from '../state-file.ts'
import { isSignedByCa } from './notice.ts'

export const FENCE_FILE = 'fenced.json'
const DEFAULT_API_PORT = 9443

const parseNotice = jsonParser(FENCE_NOTICE)

export type NoticeVerdict = 'valid' | 'other-cluster' | 'bad-signature'

/**
 * Returns the notice that fenced a member, if any.
 * @throws Error if the file exists but cannot be read
 */
export async function readFence (dataDir: string, member: MemberFile | undefined): Promise<FenceNotice | undefined> {
  const notice = parseNotice(await readStateFile(join(dataDir, FENCE_FILE)) ?? '')
  return notice?.clusterId === member?.clusterId ? notice : undefined
}

/** Deletes a notice against a cluster that the host is no longer in, because etcd.service cannot tell the two apart. */
export async function discardStaleFence (dataDir: string, member: MemberFile): Promise<void> {
  if (await readFence(dataDir, member) === undefined) await rm(join(dataDir, FENCE_FILE), { force: true })
}

/** Checks that a notice supersedes the member's cluster, and was signed by that cluster's CA. */
async function verifyNotice (
  dataDir: string, member: MemberFile | undefined, notice: FenceNotice
): Promise<NoticeVerdict> {
  if (member?.standalone !== true || member.clusterId !== notice.clusterId) return 'other-cluster'
  const caCert = await readFileIfExists(memberCaFiles(dataDir).cert)
  return caCert !== undefined && isSignedByCa(notice, caCert) ? 'valid' : 'bad-signature'
}

/**
 * Fences the member in a directory if the notice is valid for it. Idempotent.
 * @throws Error if the notice cannot be stored. etcd is killed regardless.
 */
export async function applyNotice (dataDir: string, notice: FenceNotice): Promise<NoticeVerdict> {
  // Read the state file as late as possible, because the host may just have rejoined.
  const member = await readMemberFile(dataDir)
  const verdict = await verifyNotice(dataDir, member, notice)
  if (verdict !== 'valid') return verdict
  try {
    if (await readFence(dataDir, member) === undefined) await writeStateFile(join(dataDir, FENCE_FILE), notice)
    return verdict
  } catch (error) {
    // Even on a full disk, this keeps etcd.service from starting the member by itself.
    await discardLastGood(dataDir)
    throw error
  } finally {
    await killDataDirHolder(findEtcdDataDir(dataDir))
  }
}

/**
 * Looks for a notice against a member: on disk, and then at every server that it knows. Changes nothing.
 * @param extraServers more server URLs to query
 */
export async function findNotice (
  dataDir: string, member: MemberFile | undefined, extraServers: readonly string[] = []
): Promise<FenceNotice | undefined> {
  if (member?.standalone !== true) return undefined
  const stored = await readFence(dataDir, member)
  if (stored !== undefined) return stored
  const { peerUrls, servers } = await readKnownPeers(dataDir, member)
  const urls = listApiUrls([...servers, ...extraServers], peerUrls)
  // A server that is down must not delay the notice from another.
  return new Promise((resolve, reject) => {
    Promise.all(urls.map(async url => {
      for (const notice of await fetchFenceNotices(url)) {
        if (await verifyNotice(dataDir, member, notice) === 'valid') resolve(notice)
      }
    })).then(() => { resolve(undefined) }, reject)
  })
}

/**
 * Fences the member in a directory if {@link findNotice} finds a notice, and returns that notice.
 * @throws Error in the same case as {@link applyNotice}
 */
export async function enforceFence (dataDir: string): Promise<FenceNotice | undefined> {
  const notice = await findNotice(dataDir, await readMemberFile(dataDir))
  return notice !== undefined && await applyNotice(dataDir, notice) === 'valid' ? notice : undefined
}

/** Returns the peer URLs of the other members and the server URLs, as far as a member's files record them. */
export async function readKnownPeers (
  dataDir: string, { memberId = '', server }: MemberFile
): Promise<{ readonly peerUrls: readonly string[], readonly servers: readonly string[] }> {
  // The data may be corrupt, or a running etcd may change it during the read. The server list is still useful.
  const peers = await readOtherPeerUrls(findEtcdDataDir(dataDir), memberId).catch(ignoreUnreadableData) ?? []
  return { peerUrls: peers.flat(), servers: [...(await readClusterCache(dataDir)).servers, ...server?.urls ?? []] }
}

/**
 * Lists the URLs at which a cluster's nodes may serve the join API. A cached server list can be minutes old, so each
 * peer's host is also tried, on the ports of the known servers and on the default port.
 */
export function listApiUrls (servers: readonly string[], peerUrls: readonly string[]): string[] {
  const known = servers.filter(url => URL.canParse(url))
  const hosts = peerUrls.filter(url => URL.canParse(url)).map(urlHost)
  const ports = [DEFAULT_API_PORT, ...known.map(urlPort)]
  return [...new Set([...known, ...hosts.flatMap(host => ports.map(port => formatUrl('https', host, port)))])]
}

/** Explains why a member is fenced, without the remediation. */
export function describeFence ({ clusterId, supersededBy, restoredOn, restoredAt }: FenceNotice): string {
  return `cluster ${clusterId} was superseded by cluster ${supersededBy}, restored on ${restoredOn} at ${restoredAt}`
}

/** Returns the error with which a fenced member refuses to run. */
export function fencedError ({ node, memberId }: MemberFile, notice: FenceNotice, command: RejoinCommand): JoinError {
  return new JoinError('ClusterSuperseded',
    `${node} is fenced: ${describeFence(notice)}. ${rejoinHint(memberId, command)}`)
}
