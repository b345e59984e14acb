/**
 * Detects endpoints that belong to different clusters, as when the host of one is reinstalled and bootstraps a cluster
 * of its own. No cluster ID is taken for the right one, and none is stored, because a restore changes it.
 */
import { startTimer } from '../../lib/clock.ts'
import type { Clock } from '../../lib/clock.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import type { EtcdFailure } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { Endpoint } from './endpoint.ts'

/**
 * The minimum time between queries to an endpoint, while any endpoint responds. Any other response from it also counts
 * as a query.
 */
const QUERY_INTERVAL_MS = 1_000
/** How long a response counts. It spans several idle polls, so that one timeout does not hide a disagreement. */
export const RESPONSE_TTL_MS = 10_000

/** The cluster ID in the latest response from an endpoint. */
export interface ClusterIdReport {
  readonly url: string
  /** In decimal. */
  readonly clusterId: string
  readonly receivedAtMs: number
}

/** Returns a failure if recent responses name more than one cluster. An endpoint that is silent does not disagree. */
export function findDisagreement (reports: readonly ClusterIdReport[], nowMs: number): EtcdFailure | undefined {
  const recent = reports.filter(report => isRecent(report, nowMs))
  if (new Set(recent.map(({ clusterId }) => clusterId)).size <= 1) return undefined
  const clauses = recent.map(({ url, clusterId }) => `${url} is in cluster ${hexId(memberId(clusterId))}`)
  return { kind: 'endpoints-disagree', message: `the endpoints belong to different clusters: ${clauses.join(', ')}` }
}

function isRecent ({ receivedAtMs }: ClusterIdReport, nowMs: number): boolean {
  return nowMs - receivedAtMs <= RESPONSE_TTL_MS
}

export interface ClusterIdTracker {
  /** The given endpoints, wrapped so that each response reports its cluster ID. */
  readonly endpoints: readonly Endpoint[]
  /**
   * Queries the endpoints that are due. Waits only for those that have neither responded nor failed recently, so that
   * an endpoint that stays silent does not delay every call. If none has responded, this host may have been stalled or
   * cut off, so it waits for all of them.
   */
  refresh: (timeoutMs: number) => Promise<void>
  /** See {@link findDisagreement}. */
  disagreement: () => EtcdFailure | undefined
}

interface TrackedEndpoint {
  readonly endpoint: Endpoint
  report: ClusterIdReport | undefined
  /** When the endpoint last responded, or a query to it failed. */
  settledAtMs: number
  query: Promise<void> | undefined
}

/** Creates a tracker. It sends requests only during `refresh`, and none to a single endpoint. */
export function trackClusterIds (endpoints: readonly Endpoint[], clock: Clock): ClusterIdTracker {
  if (endpoints.length === 1) return { endpoints, refresh: async () => undefined, disagreement: () => undefined }
  const all = endpoints.map(endpoint => track(endpoint, clock))
  const listReports = (): ClusterIdReport[] => all.flatMap(({ report }) => report ?? [])

  async function query (tracked: TrackedEndpoint): Promise<void> {
    // Learners and members without quorum serve this call too.
    await tracked.endpoint.unary('Maintenance.Status', {}, { timeoutMs: READ_TIMEOUT_MS })
    tracked.settledAtMs = clock.now()
    tracked.query = undefined
  }

  return {
    endpoints: all.map(({ endpoint }) => endpoint),
    async refresh (timeoutMs) {
      const hasAnyResponded = listReports().some(report => isRecent(report, clock.now()))
      const ageMs = ({ settledAtMs }: TrackedEndpoint): number => clock.now() - settledAtMs
      const isDue = (tracked: TrackedEndpoint): boolean => !hasAnyResponded || ageMs(tracked) >= QUERY_INTERVAL_MS
      const isAwaited = (tracked: TrackedEndpoint): boolean => !hasAnyResponded || ageMs(tracked) > RESPONSE_TTL_MS
      for (const tracked of all.filter(isDue)) tracked.query ??= query(tracked)
      const awaited = all.filter(isAwaited).flatMap(tracked => tracked.query ?? [])
      if (awaited.length === 0) return
      const timer = startTimer(clock, timeoutMs)
      void Promise.all(awaited).then(timer.stop)
      await timer.ended
    },
    disagreement: () => findDisagreement(listReports(), clock.now())
  }
}

function track (endpoint: Endpoint, clock: Clock): TrackedEndpoint {
  const unary: Endpoint['unary'] = async (call, request, options) => {
    const result = await endpoint.unary(call, request, options)
    const clusterId = result.ok ? readClusterId(result.value) : undefined
    if (clusterId !== undefined) {
      tracked.report = { url: endpoint.url, clusterId, receivedAtMs: clock.now() }
      tracked.settledAtMs = clock.now()
    }
    return result
  }
  const tracked: TrackedEndpoint =
    { endpoint: { ...endpoint, unary }, report: undefined, settledAtMs: -Infinity, query: undefined }
  return tracked
}

/** Some responses, such as that to MoveLeader, have no header or an empty one. */
function readClusterId (reply: unknown): string | undefined {
  const clusterId = (reply as { readonly header?: { readonly cluster_id?: string } | null }).header?.cluster_id
  return clusterId === '0' ? undefined : clusterId
}
