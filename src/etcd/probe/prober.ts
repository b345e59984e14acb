/** Probes members at both their client URLs and their peer URLs, since either can be reachable without the other. */
import type { ProbeMode, Prober } from '../../admission/ports.ts'
import { hasData } from '../../admission/rules/observe.ts'
import { normalizePeerUrl } from '../../admission/rules/peer-url.ts'
import { listDisconnected } from '../../admission/rules/quorum.ts'
import type { MemberStatus, PeerPortState, Probe } from '../../admission/rules/types.ts'
import { dial } from '../../lib/dial.ts'
import { resolveHost, resolvesElsewhere } from '../../lib/dns.ts'
import { isPending, isStarted, memberId, primaryPeerUrl } from '../../lib/etcd.ts'
import type { Member, MemberList } from '../../lib/etcd.ts'
import { isLocalAddress, isLoopback, listHosts, replaceHost, urlHost } from '../../lib/net.ts'
import { waitAtMost } from '../../lib/poll.ts'
import type { Validity } from '../../pki/validity.ts'
import { supportsLearners } from '../version.ts'
import { verifyChallenge } from './challenge.ts'
import { createClientPortQuery, isClientPortClosed } from './client-port.ts'
import type { ClientPortResponse } from './client-port.ts'
import { toPeerMembers, trustedPayload, unverifiedPayload, verifiedPayload } from './http-client.ts'
import type { EtcdHttpClient, EtcdHttpResult, PeerMembers } from './http-client.ts'
import { knowsLease, queryLease } from './lease.ts'
import { MAX_URLS_PER_MEMBER } from './member-clients.ts'
import type { MemberClients } from './member-clients.ts'
import { toQuotaBytes } from './metrics.ts'
import type { EtcdMetrics } from './metrics.ts'
import { timePeerPort } from './peer-timing.ts'
import type { PeerPortTiming } from './peer-timing.ts'
import type { StatusReply } from './status.ts'
import { describeVersion, withHiddenVersions } from './versions.ts'

/** What a member returned on its client and peer ports. */
interface MemberResponses extends ClientPortResponse, PeerPortTiming,
  Pick<Probe, 'isClientPortClosed' | 'isUnreachableLocally' | 'resolvesToLoopback'> {
  readonly member: Member
  readonly peerPorts: readonly PeerResponses[]
  readonly lease: EtcdHttpResult
  /** They may be several seconds old. */
  readonly metrics: EtcdMetrics | undefined
}

/** What one peer URL returned. */
interface PeerResponses {
  readonly url: string
  /** Shows whether the member has data. etcd's client port serves it too. Ignored if `/members` fails. */
  readonly version: EtcdHttpResult
  readonly members: EtcdHttpResult
  /** The content of `members`, which shows that this is a peer port, and of which cluster. It may be unverified. */
  readonly memberList: PeerMembers | undefined
  readonly roundTripMs: number | undefined
  /** The validity period of the port's certificate, which it may present even though it rejects this host. */
  readonly certificate: Validity | undefined
  /** Set if the member is behind NAT, and its peer port on loopback responds but cannot be verified. */
  readonly mayListenOnLoopback?: boolean
}

/** The result of probing one peer URL. */
type PeerProbe = Pick<Probe, 'peer' | 'version' | 'tlsError' | 'certificate' | 'isUnverified'>

const LOOKUP_TIMEOUT_MS = 50
const UNREACHABLE: PeerProbe = { peer: 'unreachable' }
const FOREIGN: Probe = { peer: 'foreign', status: undefined }
const MAY_BE_MEMBER: readonly PeerPortState[] = ['member', 'uninitialized', 'unidentified']
/** If a member's peer URLs are in different states, the state listed first wins. */
const STATE_PRECEDENCE: readonly PeerPortState[] = [...MAY_BE_MEMBER, 'foreign', 'other-service']

/** Implements the Prober port. */
export function createProber (clients: MemberClients, peerClient: EtcdHttpClient): Prober {
  /** Set once a voter has been verified at its peer URL. From then on, every member must be. */
  let canVerify = false
  const queryClientPort = createClientPortQuery(clients)
  let isFirstRound = true

  async function queryMember (
    member: Member, leaseId: string | undefined, timeoutMs: number, mode: ProbeMode
  ): Promise<MemberResponses> {
    // A command reads only one view, so the first round waits for the client port even if the peer port responds.
    const mustWait = isFirstRound || mode === 'strict'
    const clientPort = queryClientPort(member, timeoutMs)
    const queries = Promise.all(member.peerUrls.slice(0, MAX_URLS_PER_MEMBER).map(async url => {
      return queryPeerPort(peerClient, member, url, timeoutMs, mode)
    }))
    const needsLease = leaseId !== undefined && !isPending(member) && !clientPort.wasResponsive
    const lease = needsLease
      ? queryLease(peerClient, primaryPeerUrl(member), leaseId, timeoutMs, { isStrict: mode === 'strict' })
      : undefined
    const hasResponded = queries.then(results => results.some(({ version }) => version !== undefined))
    // An unstarted member is polled many times per second, and has a diagnosis of its own.
    const timing = isStarted(member) ? await timePeerPort(primaryPeerUrl(member), hasResponded, timeoutMs) : {}
    const peerPorts = await queries
    canVerify ||= !member.isLearner && peerPorts.some(({ version }) => verifiedPayload(version) !== undefined)
    const hasPeerEvidence = peerPorts.some(port => isTrustedPeerPort(port, canVerify))
    const rejectsThisHost = peerPorts.some(({ version }) => version === 'unidentified')
    const isClosed = rejectsThisHost && await isClientPortClosed(clients, member, clientPort.response, timeoutMs)
    const clientResponse = await (hasPeerEvidence && !mustWait ? clientPort.prompt() : clientPort.response)
    // The counters matter most for a member that is too slow to return its Status.
    const metrics = await clients.cachedMetrics(member, 0)
    const resolvesToLoopback = timing.hasDialFailed === true && await hasLoopbackName(primaryPeerUrl(member))
    const responses = {
      member, peerPorts, metrics, isClientPortClosed: isClosed, resolvesToLoopback, ...timing, ...clientResponse
    }
    if (clientResponse.status === undefined) return { ...responses, lease: hasPeerEvidence ? await lease : undefined }
    const isPortMissing = timing.hasDialFailed === true && !peerPorts.some(port => port.mayListenOnLoopback)
    const isUnreachableLocally = isPortMissing && await advertisesThisHost(member)
    return { ...responses, isUnreachableLocally, lease: undefined }
  }

  return {
    probe: withHiddenVersions(async ({ members, clusterId, leaseId }, timeoutMs, mode = 'wait-for-connections') => {
      const all = await Promise.all(members.map(async member => queryMember(member, leaseId, timeoutMs, mode)))
      isFirstRound = false
      const cluster = { members, clusterId }
      const probed = all.map(responses => [responses.member, toProbe(responses, cluster, canVerify)] as const)
      // The cached metrics may predate the link of a member that has just started.
      const running = probed.map(([member, probe]) => ({ ...member, ...probe })).filter(hasData)
      for (const member of listDisconnected(running)) clients.recheckMetrics(member)
      return new Map(probed.map(([{ id }, probe]) => [id, probe]))
    }, clients),
    async hasLease ({ peerUrls }, leaseId, timeoutMs) {
      const results = await Promise.all(peerUrls.slice(0, MAX_URLS_PER_MEMBER).map(async url => {
        return knowsLease(await queryLease(peerClient, url, leaseId, timeoutMs), canVerify)
      }))
      return results.includes(true) ? true : results.find(result => result !== undefined)
    },
    refusesConnections: async (peerUrl, timeoutMs) => (await dial(peerUrl, timeoutMs)).port === 'closed',
    readLeaderTraffic: clients.leaderTraffic,
    readSettings: clients.settings,
    verifyJoiner: async (peerUrl, challenge, timeoutMs) => verifyChallenge(peerClient, peerUrl, challenge, timeoutMs)
  }
}

async function queryPeerPort (
  client: EtcdHttpClient, member: Member, peerUrl: string, timeoutMs: number, mode: ProbeMode
): Promise<PeerResponses> {
  const options = { isStrict: mode === 'strict' }
  async function query (url: string): Promise<PeerResponses> {
    const sentAtMs = performance.now()
    let roundTripMs: number | undefined
    let presented: Validity | undefined
    const [version, members] = await Promise.all([
      client.get(url, '/version', timeoutMs, { ...options, onHandshake: validity => { presented = validity } }),
      // In etcd 3.6, /version waits for a commit to the database, and /members does not.
      client.get(url, '/members', timeoutMs, options).then(response => {
        if (typeof response === 'object') roundTripMs = performance.now() - sentAtMs
        return response
      })
    ])
    const memberList = toPeerMembers(unverifiedPayload(members))
    const isIncomplete = typeof version === 'object' && members === undefined
    const certificate = typeof version === 'object' ? version.validity : presented
    return { url: peerUrl, version: isIncomplete ? undefined : version, members, memberList, roundTripMs, certificate }
  }
  const local = await isBehindNat(member, peerUrl) ? await query(replaceHost(peerUrl, '127.0.0.1')) : undefined
  // The endpoint on loopback may also be a tunnel to another host.
  if (local !== undefined && isTrustedPeerPort(local)) return local
  const mayListenOnLoopback = local?.memberList !== undefined || local?.version === 'unidentified'
  return { ...await query(peerUrl), mayListenOnLoopback }
}

/** @param canVerify see {@link trustedPayload} */
function isTrustedPeerPort ({ version, memberList }: PeerResponses, canVerify?: boolean): boolean {
  return memberList !== undefined && trustedPayload(version, canVerify) !== undefined
}

/**
 * Reports whether a member has a client URL on this host. etcd publishes those at every start, so unlike a peer URL,
 * they follow a move. An endpoint on loopback does not show this, because it may be a tunnel.
 */
async function advertisesThisHost ({ clientUrls }: Member): Promise<boolean> {
  const addresses = await resolvePromptly(listHosts(clientUrls.slice(0, MAX_URLS_PER_MEMBER)))
  return addresses.some(isLocalAddress)
}

/** Reports whether a URL that is meant for other hosts has a name that this host resolves to loopback. */
async function hasLoopbackName (url: string): Promise<boolean> {
  if (isLoopback(urlHost(url))) return false
  const addresses = await resolvePromptly([urlHost(url)])
  return addresses.length > 0 && addresses.every(isLoopback)
}

/** A slow name server must not delay the probes. The lookup still fills the cache for the next one. */
async function resolvePromptly (hosts: readonly string[]): Promise<string[]> {
  const addresses = await waitAtMost(LOOKUP_TIMEOUT_MS, Promise.all(hosts.map(resolveHost))) ?? []
  return addresses.flat()
}

/** The latest result of {@link isBehindNat}, by peer URL. */
const natByUrl = new Map<string, boolean>()

/**
 * Reports whether the member on this host advertises an address that the host lacks, and may be unable to reach. Only
 * the first call waits for DNS, because a slow name server must not delay the probes.
 */
async function isBehindNat ({ localUrl }: Member, peerUrl: string): Promise<boolean> {
  if (localUrl === undefined || !URL.canParse(peerUrl)) return false
  const updated = resolvesElsewhere(urlHost(peerUrl)).then(result => natByUrl.set(peerUrl, result))
  if (!natByUrl.has(peerUrl)) await updated
  return natByUrl.get(peerUrl) === true
}

/**
 * Returns the probe, without anything that another cluster's etcd has said. A rebuilt host that has bootstrapped alone
 * can have its old member ID, because etcd derives that from the peer URL and the cluster token.
 */
function toProbe (responses: MemberResponses, cluster: MemberList, canVerify: boolean): Probe {
  const probe = parseResponses(responses, cluster.clusterId, canVerify)
  const statusClusterId = responses.status?.header.cluster_id
  const hasOtherClusterId = statusClusterId !== undefined && statusClusterId !== cluster.clusterId
  if (hasOtherClusterId || isServingAlone(responses, cluster, canVerify)) return FOREIGN
  // If the Status has this cluster's ID, the member is running, and only its peer URL leads elsewhere.
  return probe.peer === 'foreign' && statusClusterId === undefined ? FOREIGN : probe
}

/** Detects a rebuilt first host, which bootstraps with the same configuration, and so with the same cluster ID too. */
function isServingAlone (
  { member, status, peerPorts }: MemberResponses, cluster: MemberList, canVerify: boolean
): boolean {
  const hasOtherVoters = cluster.members.some(({ id, isLearner }) => id !== member.id && !isLearner)
  // A member that is still replaying its log has an old member list, but serves no Status yet.
  if (!hasOtherVoters || status === undefined) return false
  return peerPorts.some(({ members, memberList }) => {
    const listsOnlyItself = memberList?.members.length === 1 && memberList.members[0]?.id === member.id
    return listsOnlyItself && trustedPayload(members, canVerify) !== undefined
  })
}

function parseResponses (responses: MemberResponses, clusterId: string, canVerify: boolean): Probe {
  const { member, status, connectedPeers, disconnectedPeers, metrics, peerPorts, peerFailure, responseMs } = responses
  const clientUrls = status === undefined ? [] : member.clientUrls.slice(0, MAX_URLS_PER_MEMBER).map(normalizePeerUrl)
  const probes = peerPorts.map((port): PeerProbe => {
    const probe = toPeerProbe(port, clusterId, canVerify)
    // If clients and peers have different CAs, the client port rejects this host as a peer port would.
    const isClientPort = probe.peer === 'unidentified' && clientUrls.includes(normalizePeerUrl(port.url))
    if (isClientPort) return { ...probe, peer: 'other-service' }
    return MAY_BE_MEMBER.includes(probe.peer) ? { ...probe, certificate: port.certificate } : probe
  })
  const ranked = STATE_PRECEDENCE.flatMap(state => probes.filter(({ peer }) => peer === state))
  const best = ranked.find(({ isUnverified }) => isUnverified !== true) ?? ranked[0] ?? UNREACHABLE
  const release = describeVersion(best.version ?? status?.version)
  return {
    ...best,
    ...release,
    hasExpiredCertificate: best.certificate === undefined ? undefined : best.certificate.notAfterMs < Date.now(),
    peerFailure,
    responseMs,
    roundTripMs: peerPorts[0]?.roundTripMs,
    status: status && toStatus(status, metrics),
    isClientPortClosed: responses.isClientPortClosed,
    isUnreachableLocally: responses.isUnreachableLocally,
    resolvesToLoopback: responses.resolvesToLoopback,
    lookupFailure: responses.lookupFailure,
    lacksLease: knowsLease(responses.lease, canVerify) === false,
    // The metric came with learners, in etcd 3.4.
    connectedPeers: release.supportsLearners === false ? undefined : connectedPeers,
    disconnectedPeers,
    counters: metrics?.counters,
    descriptors: metrics?.descriptors
  }
}

function toPeerProbe (responses: PeerResponses, clusterId: string, canVerify: boolean): PeerProbe {
  const { version, members, memberList } = responses
  if (typeof members !== 'object') {
    return version === undefined ? UNREACHABLE : { peer: 'unidentified', isUnverified: canVerify }
  }
  const isUnverified = trustedPayload(members, canVerify) === undefined
  if (memberList === undefined) return { peer: 'other-service', isUnverified }
  if (BigInt(`0x${memberList.clusterId}`) === BigInt(clusterId)) return parseVersionResponse(version, canVerify)
  // A host that was wiped and then bootstrapped a new cluster also responds, but is no longer this member.
  return isUnverified ? UNREACHABLE : { peer: 'foreign' }
}

/**
 * Interprets a `/version` response, such as `{"etcdserver":"3.5.16","etcdcluster":"3.5.0"}`. `etcdcluster` is
 * `not_decided` until the member has received the cluster's data.
 */
function parseVersionResponse (response: EtcdHttpResult, canVerify: boolean): PeerProbe {
  if (response === undefined) return UNREACHABLE
  if (response === 'unidentified') return { peer: 'unidentified', isUnverified: canVerify }
  const readField = (field: string): string | undefined =>
    new RegExp(`"${field}"\\s*:\\s*"([^"]*)"`).exec(unverifiedPayload(response)?.text ?? '')?.[1]
  const clusterVersion = readField('etcdcluster')
  const isUnverified = trustedPayload(response, canVerify) === undefined
  if (clusterVersion === undefined) return { peer: 'other-service', isUnverified }
  return {
    peer: clusterVersion === 'not_decided' ? 'uninitialized' : 'member',
    isUnverified,
    version: isUnverified ? undefined : readField('etcdserver'),
    // An unknown CA is inconclusive, because the members may trust more CAs than this server does.
    tlsError: isUnverified && !response.isVerified && !response.hasUnknownCa ? response.tlsError : undefined
  }
}

function toStatus (reply: StatusReply, metrics: EtcdMetrics | undefined): MemberStatus {
  // The applied index came with learners. Without it, every member would appear to be stalled.
  const hasAppliedIndex = supportsLearners(reply.version) !== false
  return {
    dbSizeBytes: Number(reply.dbSize),
    // An etcd without this field appears to report 0.
    dbSizeInUseBytes: Number(reply.dbSizeInUse) || undefined,
    // Status has the quota only since etcd 3.6.
    quotaBytes: toQuotaBytes(reply.dbSizeQuota) ?? metrics?.quotaBytes,
    hasCompacted: metrics?.compactRevision === undefined ? undefined : metrics.compactRevision > 0,
    leader: reply.leader === '0' ? undefined : memberId(reply.leader),
    raftIndex: BigInt(reply.raftIndex),
    raftAppliedIndex: BigInt(hasAppliedIndex ? reply.raftAppliedIndex : reply.raftIndex),
    revision: reply.header.revision === undefined ? undefined : BigInt(reply.header.revision),
    metricsRevision: reply.metricsRevision === undefined ? undefined : BigInt(reply.metricsRevision),
    errors: reply.errors
  }
}
