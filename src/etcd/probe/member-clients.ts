/**
 * Connects to individual members at their advertised client URLs.
 *
 * A URL is attributed to a member only after a Status response from that URL has returned the member's ID. In a k0s
 * cluster every member advertises the same loopback URL or Unix socket, which always reaches the local member.
 *
 * A joiner can advertise a URL that harvests passwords, so the password is sent only to configured endpoints. The
 * client certificate is safe to present anywhere, because TLS does not reveal the private key.
 */
import type { EtcdSettings } from '../../admission/ports.ts'
import type { LeaderTraffic } from '../../admission/rules/types.ts'
import { fail, memberId, ok } from '../../lib/etcd.ts'
import type { CallOptions, EtcdResult, Member, MemberId } from '../../lib/etcd.ts'
import { isSocketUrl, isTlsUrl, toTlsUrls } from '../../lib/net.ts'
import type { ClusterClient } from '../client/cluster-client.ts'
import { createEndpoint } from '../client/endpoint.ts'
import type { Endpoint, EtcdCredentials } from '../client/endpoint.ts'
import type { MemberEndpoints } from '../client/membership.ts'
import { createEtcdHttpClient, trustedPayload } from './http-client.ts'
import type { EtcdHttpClient, EtcdHttpResult } from './http-client.ts'
import { createSettingsReader, fetchEndpointSettings } from './member-settings.ts'
import { createMetricsCache } from './metrics-cache.ts'
import { fetchMetrics } from './metrics.ts'
import type { EtcdMetrics } from './metrics.ts'
import { readStatus } from './status.ts'
import type { StatusReply } from './status.ts'

/** Real members have one or two URLs. The limit stops a hostile member from causing thousands of connections. */
export const MAX_URLS_PER_MEMBER = 4
/** Most learners are promoted sooner, and fetching their metrics would only delay that. */
const LEARNER_METRICS_DELAY_MS = 2_000

export interface MemberClients extends MemberEndpoints {
  /** Reads the member's Status from the first client URL that reaches it, or returns the last failure. */
  status: (member: Member, options: CallOptions) => Promise<EtcdResult<StatusReply>>
  /** Reads the Status of whichever member a configured endpoint leads to. */
  endpointStatus: (timeoutMs: number) => Promise<EtcdResult<StatusReply>>
  /** Reports whether a client URL responds, but one side rejects the other's certificate. */
  failsTls: (clientUrl: string, timeoutMs: number) => Promise<boolean>
  /** Reads the member's metrics. Requires an earlier successful `status` call. */
  metrics: (member: Member, timeoutMs: number) => Promise<EtcdMetrics | undefined>
  /** Like `metrics`, but they may be several seconds old. A learner needs no earlier call. */
  cachedMetrics: (member: Member, timeoutMs: number) => Promise<EtcdMetrics | undefined>
  /** Has a voter's cached metrics fetched again soon. */
  recheckMetrics: (member: Member) => void
  /** Reads the leader's traffic counters, bypassing any cache. Requires an earlier successful `status` call. */
  leaderTraffic: (leader: Member, timeoutMs: number) => Promise<LeaderTraffic | undefined>
  /** Returns the settings of the preferred endpoint. */
  settings: (timeoutMs: number) => Promise<EtcdSettings>
  /** Switches all connections to new credentials. See {@link Endpoint.renew}. */
  renew: (credentials: EtcdCredentials) => void
  close: () => void
}

/**
 * Creates the per-member clients, which connect on first use.
 * @param clusterClient holds the configured endpoints, the only ones that receive the password
 */
export function createMemberClients (clusterClient: ClusterClient, initialCredentials: EtcdCredentials): MemberClients {
  const configuredUrls = clusterClient.endpoints.map(({ url }) => url)
  const httpClient = createEtcdHttpClient(omitLogin(initialCredentials), configuredUrls)
  const pool = createPool(clusterClient, omitLogin(initialCredentials))
  const memberIdByUrl = new Map<string, MemberId>()
  const listClientUrls = (member: Member): string[] => selectClientUrls(member, configuredUrls)

  function verifiedEndpoint (member: Member): Endpoint | undefined {
    const url = listClientUrls(member).find(candidate => memberIdByUrl.get(candidate) === member.id)
    return url === undefined ? undefined : pool.get(url)
  }

  async function metrics (member: Member, timeoutMs: number): Promise<EtcdMetrics | undefined> {
    const url = verifiedEndpoint(member)?.url
    return url === undefined ? undefined : fetchMetrics(httpClient, url, timeoutMs)
  }

  return {
    async status (member, options) {
      const startedAtMs = performance.now()
      let result: EtcdResult<StatusReply> = fail('never-sent', 'the member advertises no client URL')
      for (const url of listClientUrls(member)) {
        const endpoint = pool.get(url)
        const remainingMs = options.timeoutMs - (performance.now() - startedAtMs)
        if (endpoint === undefined || remainingMs <= 0) continue
        result = await readStatus(endpoint, clusterClient, httpClient, { ...options, timeoutMs: remainingMs })
        if (!result.ok) continue
        // Record whichever member responded, so that probing the others does not unverify a URL that they all share.
        memberIdByUrl.set(url, memberId(result.value.header.member_id))
        if (memberIdByUrl.get(url) === member.id) return ok(result.value)
        result = fail('invalid', `${url} belongs to a different member`)
      }
      return result
    },
    verifiedEndpoint,
    endpointStatus: async timeoutMs => clusterClient.preferred().unary('Maintenance.Status', {}, { timeoutMs }),
    failsTls: async (clientUrl, timeoutMs) => isTlsFailure(await httpClient.get(clientUrl, '/version', timeoutMs)),
    metrics,
    ...createCachedMetrics(httpClient, member => {
      // A slow learner may never have returned its Status in time, but its metrics identify it too.
      return verifiedEndpoint(member)?.url ?? (member.isLearner ? listClientUrls(member)[0] : undefined)
    }),
    leaderTraffic: async (leader, timeoutMs) => toLeaderTraffic(leader.id, await metrics(leader, timeoutMs)),
    settings: createSettingsReader(async timeoutMs => {
      return fetchEndpointSettings(httpClient, clusterClient.preferred(), timeoutMs)
    }),
    retainOnly (members) {
      const advertisedUrls = new Set(members.flatMap(listClientUrls))
      pool.retainOnly(advertisedUrls)
      for (const url of memberIdByUrl.keys()) if (!advertisedUrls.has(url)) memberIdByUrl.delete(url)
    },
    renew (newCredentials) {
      httpClient.renew(omitLogin(newCredentials))
      pool.renew(omitLogin(newCredentials))
    },
    close () {
      httpClient.close()
      pool.retainOnly(new Set())
    }
  }
}

function createCachedMetrics (
  httpClient: EtcdHttpClient, findUrl: (member: Member) => string | undefined
): Pick<MemberClients, 'cachedMetrics' | 'recheckMetrics'> {
  const voterMetrics = createMetricsCache(httpClient)
  const learnerMetrics = createMetricsCache(httpClient, LEARNER_METRICS_DELAY_MS)
  return {
    async cachedMetrics (member, timeoutMs) {
      const url = findUrl(member)
      const cache = member.isLearner ? learnerMetrics : voterMetrics
      const cached = url === undefined ? undefined : await cache.read(url, timeoutMs)
      // An error page, or the metrics of a predecessor at the same URL, would suggest that the member has no links.
      return cached?.memberId === member.id ? cached : undefined
    },
    recheckMetrics (member) {
      const url = findUrl(member)
      if (url !== undefined) voterMetrics.recheck(url)
    }
  }
}

/**
 * Local URLs come first, because a host behind NAT may be unable to reach its own advertised URL. A Unix socket counts
 * only if it is a configured endpoint. If those use TLS, a response over plain HTTP cannot be trusted.
 */
function selectClientUrls ({ localUrl, clientUrls }: Member, configuredUrls: readonly string[]): string[] {
  const urls = localUrl === undefined ? clientUrls : [localUrl, ...clientUrls]
  const socketUrls = urls.filter(url => isSocketUrl(url) && configuredUrls.includes(url))
  const tcpUrls = configuredUrls.some(isTlsUrl) ? toTlsUrls(urls) : urls.filter(url => !isSocketUrl(url))
  return [...new Set([...socketUrls, ...tcpUrls])].slice(0, MAX_URLS_PER_MEMBER)
}

function isTlsFailure (response: EtcdHttpResult): boolean {
  return response !== undefined && trustedPayload(response) === undefined
}

function toLeaderTraffic (leader: MemberId, metrics: EtcdMetrics | undefined): LeaderTraffic | undefined {
  // Without any counter, every peer would appear silent.
  const isUsable = metrics?.memberId === leader && metrics.isLeader === true && metrics.receivedBytes.size > 0
  return isUsable ? { leader, receivedBytes: metrics.receivedBytes } : undefined
}

interface EndpointPool {
  /** Returns the endpoint for a URL, or undefined if that is neither configured nor a valid HTTP or HTTPS URL. */
  readonly get: (url: string) => Endpoint | undefined
  readonly retainOnly: (urls: ReadonlySet<string>) => void
  readonly renew: (credentials: EtcdCredentials) => void
}

/** Creates a pool with one endpoint per URL. Configured endpoints are reused. */
function createPool (clusterClient: ClusterClient, initialCredentials: EtcdCredentials): EndpointPool {
  let credentials = initialCredentials
  const endpointByUrl = new Map<string, Endpoint>()
  return {
    get (url) {
      let endpoint = clusterClient.endpoints.find(candidate => candidate.url === url) ?? endpointByUrl.get(url)
      if (endpoint === undefined && /^https?:/.test(url) && URL.canParse(url)) {
        endpoint = createEndpoint(url, credentials)
        endpointByUrl.set(url, endpoint)
      }
      return endpoint
    },
    retainOnly (urls) {
      for (const [url, endpoint] of endpointByUrl) {
        if (urls.has(url)) continue
        endpoint.close()
        endpointByUrl.delete(url)
      }
    },
    renew (newCredentials) {
      credentials = newCredentials
      for (const endpoint of endpointByUrl.values()) endpoint.renew(credentials)
    }
  }
}

function omitLogin ({ ca, cert, key }: EtcdCredentials): EtcdCredentials {
  return { ca, cert, key }
}
