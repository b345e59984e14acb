/**
 * Stops a member whose cluster was superseded. Fencing touches no data, and keeps its state in two files:
 * - `fenced.json` holds the notice that the member obeys, so that it stays stopped even if it later reaches only other
 *   superseded members. deploy/systemd/etcd.service checks for this file too.
 * - `dismissed.json` holds the notices that it ignores, so that it can start even while its peers are down.
 */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { FenceNotice } from '../../api/schemas.ts'
import { jsonParser } from '../../lib/json.ts'
import { formatUrl, urlHost, urlPort } from '../../lib/net.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import { readFileIfExists } from '../../pki/files.ts'
import { JoinError } from '../errors.ts'
import { ignoreUnreadableData } from '../etcd/data-file.ts'
import { killDataDirHolder, readHolderUptimeMs } from '../etcd/holder.ts'
import { readOtherPeerUrls } from '../etcd/local-member.ts'
import { findPod } from '../kubernetes/pod.ts'
import { rejoinHint } from '../remediation.ts'
import type { RejoinCommand } from '../remediation.ts'
import { memberCaFiles } from '../state/certificates.ts'
import { readClusterCache, readKnownServers } from '../state/cluster-cache.ts'
import { findEtcdDataDir } from '../state/directory.ts'
import { discardLastGood } from '../state/env-file.ts'
import { isAdmitted, readMemberFile } from '../state/member-file.ts'
import type { AdmittedMember, MemberFile } from '../state/member-file.ts'
import { FENCE_NOTICE, fetchFenceReport } from './client.ts'
import type { NoticeOutcome } from './client.ts'
import { isSignedByCa } from './notice.ts'
import { DISMISSAL } from './records.ts'
import type { ClusterAddresses } from './records.ts'
import { decideNotice, isDismissed } from './rules.ts'
import type { Dismissal, QuorumHistory } from './rules.ts'

export const FENCE_FILE = 'fenced.json'
const DISMISSED_FILE = 'dismissed.json'
const DEFAULT_API_PORT = 9443

const parseNotice = jsonParser(FENCE_NOTICE)
const parseDismissals = jsonParser({ type: 'array', items: DISMISSAL })

/**
 * Returns the notice that fences a member, if any.
 * @throws Error if a file exists but cannot be read
 */
export async function readFence (dataDir: string, member: MemberFile | undefined): Promise<FenceNotice | undefined> {
  const notice = await readJsonFile(join(dataDir, FENCE_FILE), parseNotice)
  if (notice === undefined || notice.clusterId !== member?.clusterId) return undefined
  return isDismissed(notice, await readDismissed(dataDir)) ? undefined : notice
}

/** Deletes a stored notice that no longer applies, because etcd.service cannot check that. */
export async function discardStaleFence (dataDir: string, member: MemberFile): Promise<void> {
  if (await readFence(dataDir, member) === undefined) await rm(join(dataDir, FENCE_FILE), { force: true })
}

/** Returns the dismissals on this host. */
export async function readDismissed (dataDir: string): Promise<readonly Dismissal[]> {
  return await readJsonFile(join(dataDir, DISMISSED_FILE), parseDismissals) ?? []
}

/** Makes a member ignore a notice from now on, which lifts its fence if it obeyed that notice. Idempotent. */
export async function dismissNotice (dataDir: string, notice: FenceNotice): Promise<void> {
  const { clusterId, supersededBy, isForced, issuedAt } = notice
  const clusters = { clusterId, supersededBy }
  await addDismissals(dataDir, [isForced ? { ...clusters, forcedAt: issuedAt } : clusters])
}

/** Adds to the dismissals on this host. Idempotent. */
export async function addDismissals (dataDir: string, dismissals: readonly Dismissal[]): Promise<void> {
  const dismissed = await readDismissed(dataDir)
  const added = dismissals.filter(entry => !dismissed.some(other => isDeepStrictEqual(entry, other)))
  if (added.length > 0) await writeStateFile(join(dataDir, DISMISSED_FILE), [...dismissed, ...added])
}

/** Reports whether the member's etcd CA signed a notice. */
export async function isAuthentic (dataDir: string, notice: FenceNotice): Promise<boolean> {
  const caCert = await readFileIfExists(memberCaFiles(dataDir).cert)
  return caCert !== undefined && isSignedByCa(notice, caCert)
}

/**
 * Verifies a notice, and fences the member in a directory if {@link decideNotice} says so. Idempotent. After `refused`,
 * the caller records the conflict in etcd.
 * @throws Error if the notice cannot be stored. etcd is killed regardless.
 */
export async function receiveNotice (
  dataDir: string, notice: FenceNotice, history: QuorumHistory
): Promise<NoticeOutcome> {
  // Read the state file as late as possible, because the host may just have rejoined.
  const member = await readMemberFile(dataDir)
  if (member?.standalone !== true || member.clusterId !== notice.clusterId) return 'other-cluster'
  if (!await isAuthentic(dataDir, notice)) return 'bad-signature'
  const etcdUptimeMs = await readHolderUptimeMs(findEtcdDataDir(dataDir)) ?? 0
  const outcome = decideNotice(notice, { ...history, etcdUptimeMs, dismissed: await readDismissed(dataDir) })
  if (outcome === 'fenced') await fenceMember(dataDir, member, notice)
  // Best effort: the record in etcd has the same effect.
  if (outcome === 'refused') await dismissNotice(dataDir, notice).catch(() => undefined)
  return outcome
}

async function fenceMember (dataDir: string, member: MemberFile, notice: FenceNotice): Promise<void> {
  try {
    const current = await readFence(dataDir, member)
    // A refusal by the other members lifts an unforced notice, so a forced one replaces it.
    const isStronger = current === undefined || (notice.isForced && !current.isForced)
    if (isStronger) await writeStateFile(join(dataDir, FENCE_FILE), notice)
  } catch (error) {
    // Even on a full disk, this keeps etcd.service from starting the member by itself.
    await discardLastGood(dataDir)
    throw error
  } finally {
    await killDataDirHolder(findEtcdDataDir(dataDir))
  }
}

/**
 * Looks for an authentic notice against a member that it has not dismissed: on disk, and then on the hosts of the
 * current members and behind the cluster's external URL. Changes nothing.
 * @param extraServers more server URLs to query
 */
export async function findNotice (
  dataDir: string, member: MemberFile | undefined, extraServers: readonly string[] = []
): Promise<FenceNotice | undefined> {
  if (!isAdmitted(member) || member.standalone !== true) return undefined
  const stored = await readFence(dataDir, member)
  if (stored !== undefined) return stored
  const { peerUrls, servers } = await readKnownPeers(dataDir, member)
  const urls = new Set([...listPeerApiUrls(peerUrls, servers), ...extraServers])
  const { settings: { 'external-url': externalUrl } } = await readClusterCache(dataDir)
  if (externalUrl !== undefined) urls.add(externalUrl)
  const dismissed = await readDismissed(dataDir)
  // A server that is down must not delay the notice from another.
  return new Promise((resolve, reject) => {
    Promise.all([...urls].map(async url => {
      for (const notice of (await fetchFenceReport(url)).notices) {
        const isRelevant = notice.clusterId === member.clusterId && !isDismissed(notice, dismissed)
        if (isRelevant && await isAuthentic(dataDir, notice)) resolve(notice)
      }
    })).then(() => { resolve(undefined) }, reject)
  })
}

/** Returns the peer URLs of the other members and the server URLs, as far as a member's files record them. */
export async function readKnownPeers (dataDir: string, member: AdmittedMember): Promise<ClusterAddresses> {
  // The data may be corrupt, or a running etcd may change it during the read.
  const peers = await readOtherPeerUrls(findEtcdDataDir(dataDir), member.memberId).catch(ignoreUnreadableData) ?? []
  return { peerUrls: peers.flat(), servers: await readKnownServers(dataDir, member) }
}

/** Lists the URLs at which a cluster may serve the join API. The known servers can be minutes out of date. */
export function listApiUrls ({ peerUrls, servers }: ClusterAddresses): string[] {
  return [...new Set([...servers.filter(url => URL.canParse(url)), ...listPeerApiUrls(peerUrls, servers)])]
}

/** Combines each peer's host with the default port and with those of the known servers. */
function listPeerApiUrls (peerUrls: readonly string[], servers: readonly string[]): string[] {
  const hosts = peerUrls.filter(url => URL.canParse(url)).map(urlHost)
  const ports = new Set([DEFAULT_API_PORT, ...servers.filter(url => URL.canParse(url)).map(urlPort)])
  return hosts.flatMap(host => [...ports].map(port => formatUrl('https', host, port)))
}

/** Explains why a member is fenced, without the remediation. */
export function describeFence ({ clusterId, supersededBy, peerUrl, issuedAt }: FenceNotice): string {
  return `cluster ${clusterId} was superseded by cluster ${supersededBy} (${peerUrl}) at ${issuedAt}`
}

/** Returns the two remedies for a fenced member. */
export function fenceRemediation (dataDir: string, { memberId }: MemberFile, command: RejoinCommand): string {
  const option = command === 'install member' ? '' : ` --data-dir ${quoteShellArg(dataDir)}`
  return `If that was a mistake, run \`lockkeeper member unfence${option}\`; the data is intact. ` +
    (findPod() === undefined ? rejoinHint(memberId, command) : 'Otherwise the pod rejoins by itself')
}

/** Returns the error with which a fenced member refuses to run. */
export function fencedError (
  dataDir: string, member: MemberFile, notice: FenceNotice, command: RejoinCommand
): JoinError {
  return new JoinError('ClusterSuperseded',
    `${member.node} is fenced: ${describeFence(notice)}. ${fenceRemediation(dataDir, member, command)}`)
}
