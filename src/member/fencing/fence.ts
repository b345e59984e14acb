/** Gathers what a member and its peers know about its cluster, and applies {@link decideFence}. */
import { formatUrl, listHosts, replaceHost, urlHost, urlPort } from '../../lib/net.ts'
import { listServiceCas } from '../../pki/trust/trust.ts'
import type { FenceNotice, FenceReport, ServiceRecord } from '../api/fence-schemas.ts'
import { JoinError } from '../errors.ts'
import { listOrigins } from '../etcd/clusters.ts'
import type { Platform } from '../platform.ts'
import { rejoinHint } from '../remedies.ts'
import { readTrust } from '../state/certificates.ts'
import { readClusterCache, readKnownServers } from '../state/cluster-cache.ts'
import type { MemberDir } from '../state/directory.ts'
import { readMemberFile } from '../state/member-file.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { ignoreUnreadableData } from '../storage/data-file.ts'
import { readOtherPeerUrls } from '../storage/local-member.ts'
import { httpFenceClient } from './client.ts'
import type { FenceClient } from './client.ts'
import { liftNoticeFence, readFence, readServedAtMs, recordService } from './files.ts'
import { describeLateWrites, describeNotice, describeService } from './messages.ts'
import type { FenceExplanation } from './messages.ts'
import { isAuthenticNotice, isAuthenticServiceRecord } from './notice.ts'
import type { ClusterAddresses } from './records.ts'
import { decideFence, followNotices, isServingNow, latestPastMs, NEVER } from './rules.ts'
import type { FenceDecision, ServingState } from './rules.ts'
import { fenceMember } from './stop-member.ts'

const DEFAULT_API_PORT = 9443
/** The decision for a member that is no longer in its directory. */
const REPLACED: FenceDecision = { kind: 'undecided' }

/** What other servers have said about a member's cluster, under the signature of its CA. */
export interface PeerEvidence {
  /** The notices against the cluster, and against its successors. */
  readonly notices: readonly FenceNotice[]
  /** The successors that have quorum. */
  readonly quorumIds: readonly string[]
  /** The successors that have quorum, or whose unverified servers claim it. A claim is enough to refuse or to ask. */
  readonly claimedIds: readonly string[]
  /** The latest service record of the member's own cluster, in milliseconds since the epoch. */
  readonly servedAtMs: number
  /** Checked only if there is a notice. */
  readonly isPeerServing: boolean
}

export const NO_EVIDENCE: PeerEvidence =
  { notices: [], quorumIds: [], claimedIds: [], servedAtMs: NEVER, isPeerServing: false }

interface PeerPollOptions {
  /** More server URLs to query. */
  readonly extraServers?: readonly string[]
  /** Authentic notices that the caller already has. */
  readonly notices?: readonly FenceNotice[] | undefined
  /** Called as soon as any server has sent a notice, while others may still be silent. */
  readonly onNotice?: () => void
  readonly client?: Pick<FenceClient, 'fetchReport' | 'findClusters' | 'listQuorumIds'>
}

/** A server's response to a poll. */
interface Response {
  readonly url: string
  readonly report: FenceReport
}

/** Returns the PEM CA whose statements the member in a directory obeys. */
export async function readCaCert (memberDir: MemberDir): Promise<string | undefined> {
  return (await readTrust(memberDir)).ca?.cert
}

/** Returns the notices that the etcd CA of the member in a directory has signed. */
export async function selectAuthentic (memberDir: MemberDir, notices: readonly FenceNotice[]): Promise<FenceNotice[]> {
  const caCert = await readCaCert(memberDir)
  return notices.filter(notice => caCert !== undefined && isAuthenticNotice(notice, caCert))
}

/** Reports whether the etcd CA of the member in a directory has signed a notice. */
export async function isAuthentic (memberDir: MemberDir, notice: FenceNotice): Promise<boolean> {
  return (await selectAuthentic(memberDir, [notice])).length > 0
}

/**
 * Queries the servers on the hosts of the current members, and behind the cluster's external URL. If there is a notice,
 * also checks whether the successor is serving. Changes nothing. Each step takes two seconds if a host is down.
 */
export async function pollPeers (
  memberDir: MemberDir, member: AdmittedMember, options: PeerPollOptions = {}
): Promise<PeerEvidence> {
  const { extraServers = [], notices: known = [], onNotice, client = httpFenceClient } = options
  const { clusterId } = member
  const trust = await readTrust(memberDir)
  const caCert = trust.ca?.cert
  if (member.standalone !== true || caCert === undefined) return NO_EVIDENCE
  const servers = [...await listServersToPoll(memberDir, member), ...extraServers]
  const urls = new Set([...servers, ...listPeerApiUrls(known.map(({ peerUrl }) => peerUrl), servers)])
  const responses = await Promise.all([...urls].map(async url => {
    const report = await client.fetchReport(url)
    const authentic = report.notices.filter(notice => isAuthenticNotice(notice, caCert))
    if (authentic.some(notice => notice.clusterId === clusterId)) onNotice?.()
    return { url, report: { ...report, notices: authentic } }
  }))

  const notices = followNotices(clusterId, [...known, ...responses.flatMap(({ report }) => report.notices)])
  const quorumIds = notices.length === 0 ? [] : await probeSuccessors(member, notices, responses, client)
  const records = responses.flatMap(({ url, report: { service } }) => service === undefined ? [] : { ...service, url })
    .filter(record => record.clusterId === clusterId)
    .filter(record => listServiceCas(trust).some(cert => isAuthenticServiceRecord(record, cert)))
  const successorIds = [...new Set(notices.map(({ supersededBy }) => supersededBy))]
  const claims = [...quorumIds, ...responses.map(({ report }) => report.servingClusterId)]
  return {
    notices,
    quorumIds: successorIds.filter(id => quorumIds.includes(id)),
    claimedIds: successorIds.filter(id => claims.includes(id)),
    servedAtMs: latestPastMs(records.map(({ servedAt }) => Date.parse(servedAt)), Date.now()),
    isPeerServing: notices.length > 0 && await hasServingPeer(member, records, client)
  }
}

/**
 * Reports whether an authentic record shows a serving peer. One that is not current is either a replay, or from a peer
 * whose clock is wrong. So it counts only if its host also runs a verified member.
 */
async function hasServingPeer (
  member: AdmittedMember, records: ReadonlyArray<ServiceRecord & Pick<Response, 'url'>>,
  client: Pick<FenceClient, 'findClusters'>
): Promise<boolean> {
  if (records.some(record => isServingNow(record, Date.now()))) return true
  const hosts = records.filter(({ isServing }) => isServing).map(({ url }) => urlHost(url))
  if (hosts.length === 0) return false
  const clusters = await client.findClusters(member, hosts.map(host => replaceHost(member.peerUrl, host)))
  const running = clusters.find(({ clusterId }) => clusterId === member.clusterId)?.responses ?? []
  return running.some(({ url }) => hosts.includes(urlHost(url)))
}

/** Lists the clusters that have quorum where the notices point, or on the hosts whose servers claim to have it. */
async function probeSuccessors (
  member: AdmittedMember, notices: readonly FenceNotice[], responses: readonly Response[],
  client: NonNullable<PeerPollOptions['client']>
): Promise<string[]> {
  const peerUrls = notices.flatMap(({ supersededBy, peerUrl }) => {
    const claimants = responses.filter(({ report }) => report.servingClusterId === supersededBy)
    return [peerUrl, ...claimants.map(({ url }) => replaceHost(peerUrl, urlHost(url)))]
  })
  const verifiedIds = await client.listQuorumIds(member, listOrigins(peerUrls))

  // A successor with a new CA cannot be verified, so trust the server on the host that the signed notice names.
  const lockOuts = notices.filter(({ hasNewCa }) => hasNewCa === true)
  const urls = listPeerApiUrls(lockOuts.map(({ peerUrl }) => peerUrl), responses.map(({ url }) => url))
  const reports = await Promise.all(urls.map(client.fetchReport))
  const claimedIds = reports.map(({ servingClusterId }) => servingClusterId)
  return [...verifiedIds, ...lockOuts.map(({ supersededBy }) => supersededBy).filter(id => claimedIds.includes(id))]
}

async function listServersToPoll (memberDir: MemberDir, member: AdmittedMember): Promise<string[]> {
  const { peerUrls, servers } = await readKnownPeers(memberDir, member)
  const urls = listPeerApiUrls(peerUrls, servers)
  const { settings } = await readClusterCache(memberDir)
  const externalUrl = settings['external-url']
  return externalUrl === undefined ? urls : [...urls, externalUrl]
}

/** What a process has observed of the local member. */
export interface SelfObservation {
  readonly service: ServingState
  /** In milliseconds since the epoch. */
  readonly nowMs: number
}

/** Returns the observation of a member whose etcd is not running. */
export function observeStopped (): SelfObservation {
  return { service: 'not-serving', nowMs: Date.now() }
}

/** Decides whether a member may run, from its own files and the evidence of its peers. Changes nothing. */
export async function assessFence (
  memberDir: MemberDir, member: AdmittedMember, evidence: PeerEvidence, observation: SelfObservation
): Promise<FenceDecision> {
  return decideFence({
    ...observation,
    clusterId: member.clusterId,
    fence: await readFence(memberDir, member),
    notices: evidence.notices,
    quorumIds: evidence.quorumIds,
    isPeerServing: evidence.isPeerServing,
    servedAtMs: Math.max(evidence.servedAtMs, await readServedAtMs(memberDir, member))
  })
}

/**
 * Fences a member or lifts its fence, as {@link assessFence} decides. Idempotent.
 * @throws Error if a fence cannot be stored. etcd is killed regardless.
 */
export async function enforceFence (
  memberDir: MemberDir, member: AdmittedMember, evidence: PeerEvidence, observation: SelfObservation
): Promise<FenceDecision> {
  async function decide (): Promise<FenceDecision> {
    // The host may have rejoined while the evidence was gathered.
    const current = await readMemberFile(memberDir)
    const isSameMember = current?.memberId === member.memberId && current.clusterId === member.clusterId
    return isSameMember ? assessFence(memberDir, member, evidence, observation) : REPLACED
  }

  const wasFenced = await readFence(memberDir, member) !== undefined
  const decision = await decide()
  if (decision === REPLACED) return decision
  if (decision.kind === 'stop') {
    const isFenced = await fenceMember(memberDir, member, decision.fence, async () => (await decide()).kind === 'stop')
    return isFenced ? decision : { kind: 'undecided' }
  }
  // Best effort: the member runs on a full disk too. With the record, it can also start while its peers are down.
  const servedAtMs = observation.service === 'serving' ? observation.nowMs : NEVER
  await recordService(memberDir, member, Math.max(servedAtMs, evidence.servedAtMs)).catch(() => undefined)
  if (wasFenced) await liftNoticeFence(memberDir, member)
  return decision
}

/** Returns the peer URLs of the other members and the server URLs, as far as a member's files record them. */
export async function readKnownPeers (memberDir: MemberDir, member: AdmittedMember): Promise<ClusterAddresses> {
  // The data may be corrupt, or a running etcd may change it during the read.
  const peers = await readOtherPeerUrls(memberDir.findEtcdDir(), member.memberId).catch(ignoreUnreadableData) ?? []
  return { peerUrls: peers.flat(), servers: await readKnownServers(memberDir, member) }
}

/** Lists the URLs at which a cluster may serve the join API. The known servers can be minutes out of date. */
export function listApiUrls ({ peerUrls, servers }: ClusterAddresses): string[] {
  return [...new Set([...servers.filter(url => URL.canParse(url)), ...listPeerApiUrls(peerUrls, servers)])]
}

/** Combines each peer's host with the default port and with those of the known servers. */
export function listPeerApiUrls (peerUrls: readonly string[], servers: readonly string[]): string[] {
  const ports = new Set([DEFAULT_API_PORT, ...servers.filter(url => URL.canParse(url)).map(urlPort)])
  return listHosts(peerUrls).flatMap(host => [...ports].map(port => formatUrl('https', host, port)))
}

/**
 * Explains a fence. The remedies that keep the member's data come first.
 * @param options `omitLateWrites` is for a caller that reports {@link describeLateWrites} separately
 */
export async function explainFence (
  { memberDir, remedies }: Platform, member: AdmittedMember, notice: FenceNotice, { omitLateWrites = false } = {}
): Promise<FenceExplanation> {
  const cause = `${member.node} is fenced: ${describeNotice(notice)}`
  const keep = `To keep cluster ${notice.clusterId}, ${remedies.unfence}, which stops cluster ${notice.supersededBy}`
  const remediation = `Its data is intact. ${keep}. ${rejoinHint(member.memberId, remedies)}`
  if ((await readFence(memberDir, member))?.hadQuorum !== true) {
    return { message: `${cause}. ${describeService(notice, await readServedAtMs(memberDir, member))}`, remediation }
  }
  if (omitLateWrites) return { message: cause, remediation }
  const lateWrites = describeLateWrites(notice, memberDir.findEtcdDir())
  return { message: `${cause}. ${lateWrites.message}`, remediation: `${lateWrites.remediation}. ${remediation}` }
}

/** Returns the error with which a fenced member refuses to run. */
export async function fencedError (
  platform: Platform, member: AdmittedMember, notice: FenceNotice
): Promise<JoinError> {
  const { message, remediation } = await explainFence(platform, member, notice)
  return new JoinError('ClusterSuperseded', message, { hint: remediation })
}
