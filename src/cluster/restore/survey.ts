/**
 * Finds the clusters that a restore would supersede, and determines whether they are still running. The survey must
 * reach every host that a notice would. A compromised member can respond too, so its results are bounded.
 */
import { SETTINGS_KEY } from '../../admission/state/stored-settings.ts'
import { withEtcd } from '../../etcd/connect.ts'
import { createEtcdHttpClient, verifiedPayload } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { resolveHost } from '../../lib/dns.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { formatUrl, isLocalAddress, replaceHost, toTlsUrls, urlHost } from '../../lib/net.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { FenceNotice, FenceReport } from '../../member/api/fence-schemas.ts'
import { toEtcdOptions } from '../../member/etcd/access.ts'
import { findRunningClusters, hasMajority, listOrigins } from '../../member/etcd/clusters.ts'
import type { RunningCluster } from '../../member/etcd/clusters.ts'
import { fetchFenceReport } from '../../member/fencing/client.ts'
import { listApiUrls } from '../../member/fencing/fence.ts'
import { isAuthenticNotice } from '../../member/fencing/notice.ts'
import type { ClusterAddresses } from '../../member/fencing/records.ts'
import { isSameCa } from '../../pki/authority.ts'
import { fingerprint, issueCertificate, MEMBER_PROFILE } from '../../pki/certificates.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { listSigners, NO_TRUST, selectIssuer, toTransitionalBundle } from '../../pki/trust/trust.ts'
import type { Authority } from '../../pki/trust/trust.ts'
import { expiresAfter } from '../../pki/validity.ts'

const CALL_OPTIONS = { timeoutMs: READ_TIMEOUT_MS }
const MAX_CLUSTERS = 8
/** Each round follows the addresses that the previous one revealed. */
const MAX_ROUNDS = 3
const SILENT_CLIENT_PORT = { revision: undefined, isLeaderless: false, isServing: false }

/** What a backup or a member directory records about a cluster. */
export interface KnownCluster extends ClusterAddresses {
  /** In hexadecimal. If undefined, the addresses are only places to look, and count only if a member responds. */
  readonly clusterId: string | undefined
  /** The etcd CA. */
  readonly ca: Authority
  /** A member's certificate, for use if the CA key is unavailable. */
  readonly leaf?: CertifiedKey | undefined
  /** The peer URLs of its members, according to each source that lists them. Any of these may be out of date. */
  readonly memberLists?: ReadonlyArray<readonly string[]>
  /** A notice against this cluster, which names its successor. */
  readonly notice?: FenceNotice | undefined
}

interface IdentifiedCluster extends KnownCluster {
  readonly clusterId: string
}

export interface SurveyedCluster extends IdentifiedCluster {
  /**
   * - present: verified members have quorum.
   * - reported: only an unverified server says so.
   * - not-found: the members that responded have none. That says nothing about the silent ones.
   * - unknown: there is no certificate with which to query the members.
   */
  readonly quorum: 'present' | 'reported' | 'not-found' | 'unknown'
  readonly memberLists: ReadonlyArray<readonly string[]>
  readonly running: readonly RespondingMember[]
  /** The unverified servers that say that it has quorum, and that they obey a CA whose key this host lacks. */
  readonly otherCaUrls?: readonly string[]
}

/** A member that has responded. One that has not had quorum since it started serves no client, and reveals little. */
export interface RespondingMember {
  /** Its peer URL, or else its server's URL. */
  readonly url: string
  readonly revision: bigint | undefined
  /** The hash of its keys at that revision. Only survivors that are compared have one. */
  readonly hash?: string
  /** The hash covers the history since this revision. */
  readonly compactRevision?: bigint
  /** True only if it has said that it has no leader. A timeout proves nothing. */
  readonly isLeaderless: boolean
}

interface SurveyOptions {
  /** The host that this machine's member advertises. Behind NAT, that member responds only on loopback. */
  readonly localHost?: string | undefined
  /** Unverified notices, in addition to those that the servers publish. */
  readonly notices?: readonly FenceNotice[] | undefined
}

/** Returns the URLs to dial for an advertised URL, in order of preference. */
type ListAliases = (url: string) => readonly string[]

interface Responses {
  readonly found: readonly RunningCluster[]
  readonly reports: ReadonlyArray<FenceReport & { readonly url: string }>
}

/**
 * Queries the known clusters. The result also includes any other cluster with the same CA that runs on their hosts, or
 * that an authentic notice names as their successor. Changes nothing.
 */
export async function surveyClusters (
  known: readonly KnownCluster[], { localHost, notices = [] }: SurveyOptions = {}
): Promise<readonly SurveyedCluster[]> {
  const listAliases: ListAliases = url => urlHost(url) === localHost ? [replaceHost(url, '127.0.0.1'), url] : [url]
  const groups = mergeCas(known.map(({ ca }) => ca)).map(async ca => {
    return surveyCa(ca, known.filter(cluster => isSameCa(cluster.ca.cert, ca.cert)), listAliases, notices)
  })
  return (await Promise.all(groups)).flat()
}

/** Deduplicates CAs. Keeps the certificate that expires last, and the key if any duplicate has it. */
function mergeCas (cas: ReadonlyArray<KnownCluster['ca']>): Array<KnownCluster['ca']> {
  const merged: Array<KnownCluster['ca']> = []
  for (const ca of cas) {
    const index = merged.findIndex(other => isSameCa(other.cert, ca.cert))
    const other = merged[index]
    if (other === undefined) merged.push(ca)
    else merged[index] = mergeCa(other, ca)
  }
  return merged
}

function mergeCa (one: Authority, other: Authority): Authority {
  const cert = expiresAfter(other.cert, one.cert) ? other.cert : one.cert
  const replaces = one.replaces?.key === undefined ? other.replaces ?? one.replaces : one.replaces
  return { cert, key: one.key ?? other.key, replaces }
}

async function surveyCa (
  ca: KnownCluster['ca'], known: readonly KnownCluster[], listAliases: ListAliases, notices: readonly FenceNotice[]
): Promise<SurveyedCluster[]> {
  // If a certificate has names, a peer port checks the source address against them. NAT may change that address.
  const issuer = selectIssuer({ ...NO_TRUST, ca }, 'peer')
  const leaf = issuer === undefined
    ? known.find(cluster => cluster.leaf !== undefined)?.leaf
    : await issueCertificate(issuer, { ...MEMBER_PROFILE, names: [] })
  let clusters = mergeClusters(known.map(cluster => ({ ...cluster, ca, leaf })))
  for (let round = 1; ; round++) {
    const queried = new Set(clusters.flatMap(listApiUrls))
    const responses = await query(clusters, toTransitionalBundle(ca), leaf, listAliases)
    const discovered = listDiscovered(clusters, responses, notices).map(more => ({ ...more, ca, leaf }))
    clusters = mergeClusters([...clusters, ...discovered])
    const isComplete = clusters.flatMap(listApiUrls).every(url => queried.has(url))
    if (isComplete || round === MAX_ROUNDS) {
      return Promise.all(clusters.filter(isIdentified).map(async cluster => assess(cluster, responses, listAliases)))
    }
  }
}

function isIdentified (cluster: KnownCluster): cluster is IdentifiedCluster {
  return cluster.clusterId !== undefined
}

async function query (
  clusters: readonly KnownCluster[], caCert: string, leaf: CertifiedKey | undefined, listAliases: ListAliases
): Promise<Responses> {
  const client = createEtcdHttpClient({ ca: caCert, ...leaf })
  const get: EtcdHttpClient['get'] = async (url, ...request) => {
    if (!URL.canParse(url)) return undefined
    for (const alias of listAliases(url)) {
      const response = await client.get(alias, ...request)
      if (verifiedPayload(response) !== undefined) return response
    }
    return undefined
  }
  const servers = [...new Set(clusters.flatMap(listApiUrls))]
  const [found, reports] = await Promise.all([
    findRunningClusters({ ...client, get }, clusters.flatMap(({ peerUrls }) => peerUrls)).finally(client.close),
    Promise.all(servers.map(async url => ({ ...await fetchFenceReport(url), url })))
  ])
  return { found, reports }
}

/** Returns what verified members and authentic notices add to the clusters. An unverified response adds nothing. */
function listDiscovered (
  clusters: readonly KnownCluster[], { found, reports }: Responses, extraNotices: readonly FenceNotice[]
): Array<Omit<KnownCluster, 'ca'>> {
  const discovered: Array<Omit<KnownCluster, 'ca'>> =
    found.map(({ clusterId, peerUrls }) => ({ clusterId, peerUrls, servers: [] }))
  const published = [...extraNotices, ...reports.flatMap(({ notices }) => notices)]
  for (const { clusterId, ca, notice: stored } of clusters) {
    // A survivor that had not started the rotation has signed with the old key.
    const signers = ca.replaces === undefined ? [ca] : [ca, ca.replaces]
    const notices = published.filter(notice => notice.clusterId === clusterId)
      .filter(notice => signers.some(({ cert }) => isAuthenticNotice(notice, cert)))
    if (stored !== undefined) notices.push(stored)
    for (const notice of notices) {
      discovered.push({ clusterId, peerUrls: [], servers: [], notice })
      const peerUrls = listOrigins([notice.peerUrl])
      discovered.push({ clusterId: notice.supersededBy, peerUrls, memberLists: [peerUrls], servers: [] })
    }
  }
  return discovered
}

/** Combines the entries for each cluster ID. If there are too many clusters or addresses, the first ones are kept. */
function mergeClusters (entries: readonly KnownCluster[]): KnownCluster[] {
  const merged = new Map<string | undefined, KnownCluster>()
  for (const entry of entries) {
    const previous = merged.get(entry.clusterId) ?? entry
    merged.set(entry.clusterId, {
      ...previous,
      notice: previous.notice ?? entry.notice,
      memberLists: listDistinct([...previous.memberLists ?? [], ...entry.memberLists ?? []]),
      peerUrls: listOrigins([...previous.peerUrls, ...entry.peerUrls]),
      servers: listOrigins([...previous.servers, ...entry.servers])
    })
  }
  return [...merged.values()].slice(0, MAX_CLUSTERS)
}

function listDistinct (lists: ReadonlyArray<readonly string[]>): Array<readonly string[]> {
  return [...new Map(lists.map(list => [list.join(), list])).values()]
}

async function assess (
  known: IdentifiedCluster, { found, reports }: Responses, listAliases: ListAliases
): Promise<SurveyedCluster> {
  const { clusterId, ca, leaf } = known
  const responding = found.find(other => other.clusterId === clusterId)
  const reportedLists = responding?.responses.map(({ members }) => listOrigins(members.flatMap(m => m.peerURLs))) ?? []
  const memberLists = listDistinct([...known.memberLists ?? [], ...reportedLists])
  const signers = listSigners(ca).map(({ cert }) => fingerprint(cert))
  const claims = reports.filter(({ servingClusterId }) => servingClusterId === clusterId)
  const otherCaUrls = claims.filter(each => each.ca !== undefined && !signers.includes(each.ca)).map(({ url }) => url)
  const cluster = { ...known, memberLists, otherCaUrls }
  let running: SurveyedCluster['running'] = []
  if (leaf !== undefined && responding !== undefined) {
    const members = await inspect(responding, toTransitionalBundle(ca), leaf, listAliases)
    if (members.hasQuorum) return { ...cluster, running: members.running, quorum: 'present' }
    running = members.running
  }
  // Use a server's report only if its host's peer port did not respond. etcd's own response is more current.
  const peerHosts = running.map(({ url }) => urlHost(url))
  const servers = claims.filter(({ url }) => !peerHosts.includes(urlHost(url)))
  if (servers.length === 0) return { ...cluster, running, quorum: leaf === undefined ? 'unknown' : 'not-found' }
  const reported = servers.map(({ url }) => ({ url, revision: undefined, isLeaderless: false }))
  return { ...cluster, running: [...running, ...reported], quorum: 'reported' }
}

async function inspect (
  cluster: RunningCluster, caCert: string, leaf: CertifiedKey, listAliases: ListAliases
): Promise<Pick<SurveyedCluster, 'running'> & { readonly hasQuorum: boolean }> {
  const reads = [{ op: 'get', key: SETTINGS_KEY }] as const
  const running = await Promise.all(cluster.responses.map(async ({ url, members }) => {
    const clientUrls = members.find(({ peerURLs }) => peerURLs.includes(url))?.clientURLs ?? []
    const [endpoint] = listOrigins(toTlsUrls(clientUrls))
    if (endpoint === undefined) return { ...SILENT_CLIENT_PORT, url }
    const options = toEtcdOptions(listAliases(endpoint), { node: url, clusterId: cluster.clusterId }, caCert, leaf)
    const [local, linearizable, status] = await withEtcd(options, async ({ store, client }) => Promise.all([
      store.readLocal(reads, CALL_OPTIONS),
      store.txn({ compare: [], success: reads }, CALL_OPTIONS),
      client.unary('Maintenance.Status', {}, CALL_OPTIONS)
    ]))
    // A permission error is not an outage.
    const isServing = linearizable.ok || linearizable.failure.kind === 'auth'
    const isLeaderless = status.ok && status.value.leader === '0'
    return { url, revision: local.ok ? local.value.revision : undefined, isLeaderless, isServing }
  }))
  // Either test alone can miss a quorum: this host may reach only one member, or the members may be in an election.
  return { running, hasQuorum: hasMajority(cluster) || running.some(({ isServing }) => isServing) }
}

/** Returns the URLs that lead to this host, whose member has the peer URL `ownPeerUrl`. */
export async function selectOwnUrls (urls: readonly string[], ownPeerUrl: string): Promise<string[]> {
  const addresses = await Promise.all(urls.map(async url => resolveHost(urlHost(url))))
  return urls.filter((url, index) => urlHost(url) === urlHost(ownPeerUrl) || addresses[index]?.some(isLocalAddress))
}

/** Adds the URLs at which another restore of a plain snapshot would listen on its members' hosts. */
export async function withRestoreUrls (peerUrls: readonly string[]): Promise<string[]> {
  const addresses = await Promise.all(peerUrls.map(async url => resolveHost(urlHost(url))))
  return listOrigins([...peerUrls, ...addresses.flat().map(address => formatUrl('https', address, PEER_PORT))])
}

/**
 * Returns the peer URLs at which a server responds that is not a member of the surveyed clusters. A plain snapshot does
 * not include its CA, so this is the only sign that its cluster is still running.
 */
export async function findUnverifiedMembers (
  peerUrls: readonly string[], clusters: readonly SurveyedCluster[]
): Promise<string[]> {
  const verified = clusters.flatMap(({ running }) => running.map(({ url }) => url))
  const candidates = listOrigins(peerUrls).filter(url => !verified.includes(url))
  const client = createEtcdHttpClient({})
  const responses = await Promise.all(candidates.map(async url => client.get(url, '/version', CALL_OPTIONS.timeoutMs)))
    .finally(client.close)
  return candidates.filter((_url, index) => responses[index] !== undefined)
}
