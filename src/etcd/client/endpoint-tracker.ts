/** Tracks which endpoints respond, and collects the facts that show whether they belong to one cluster. */
import { startTimer } from '../../lib/clock.ts'
import type { Clock } from '../../lib/clock.ts'
import { memberId } from '../../lib/etcd.ts'
import type { EtcdFailure, MemberId } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { findDisagreement, isRecent, listsDiffer, RESPONSE_TTL_MS } from './disagreement.ts'
import type { ClusterIdReport, MemberListReport } from './disagreement.ts'
import { readClusterId } from './endpoint.ts'
import type { Endpoint } from './endpoint.ts'
import { encodeTxn } from './txn-codec.ts'

/** The minimum time between queries to an endpoint, while any endpoint responds. */
const QUERY_INTERVAL_MS = 1_000
const QUERY_OPTIONS = { timeoutMs: READ_TIMEOUT_MS }
/** A linearizable read of a key that need not exist. Status would not do: a member whose disk hangs names a leader. */
export const QUORUM_CHECK = encodeTxn({ compare: [], success: [{ op: 'get', key: 'health' }] })

export interface EndpointTracker {
  /** The given endpoints, wrapped so that each response reports its cluster ID. */
  readonly endpoints: readonly Endpoint[]
  /**
   * Queries the endpoints that are due. Waits only for those that have not been queried recently, so that an endpoint
   * that stays silent does not delay every call. If none has responded, this host may have been stalled or cut off, so
   * it waits for all of them.
   */
  refresh: (timeoutMs: number) => Promise<void>
  /** Waits for the query to an endpoint, if one is in flight. */
  awaitQuery: (endpoint: Endpoint, timeoutMs: number) => Promise<void>
  /** Reports whether an endpoint responded to its last query, and named a leader. */
  hasLeader: (endpoint: Endpoint) => boolean
  /** See {@link findDisagreement}. */
  disagreement: () => EtcdFailure | undefined
}

interface TrackedEndpoint {
  readonly endpoint: Endpoint
  /** When the last Status request succeeded or failed. */
  settledAtMs: number
  /** Undefined if that request failed, or if the endpoint has no leader. */
  leaderId?: string | undefined
  idReport?: ClusterIdReport
  query?: Promise<void> | undefined
}

/** Creates a tracker. Only `refresh` starts queries, and a single endpoint gets none. */
export function trackEndpoints (endpoints: readonly Endpoint[], clock: Clock): EndpointTracker {
  const all = endpoints.map(endpoint => track(endpoint, clock))
  const find = (endpoint: Endpoint): TrackedEndpoint | undefined => all.find(tracked => tracked.endpoint === endpoint)
  const idReports = (): ClusterIdReport[] => all.flatMap(({ idReport }) => idReport ?? [])
  let differingLists: readonly MemberListReport[] = []

  async function query (tracked: TrackedEndpoint): Promise<void> {
    await queryLeader(tracked, clock)
    const withLeader = all.filter(({ leaderId }) => leaderId !== undefined)
    const leadersDiffer = new Set(withLeader.map(({ leaderId }) => leaderId)).size > 1
    if (leadersDiffer) await compareMembers(withLeader, clock, lists => { differingLists = lists })
    tracked.query = undefined
  }

  return {
    endpoints: all.map(({ endpoint }) => endpoint),
    async refresh (timeoutMs) {
      if (all.length === 1) return
      const hasAnyResponded = idReports().some(report => isRecent(report, clock.now()))
      const ageMs = ({ settledAtMs }: TrackedEndpoint): number => clock.now() - settledAtMs
      const isDue = (tracked: TrackedEndpoint): boolean => !hasAnyResponded || ageMs(tracked) >= QUERY_INTERVAL_MS
      const isAwaited = (tracked: TrackedEndpoint): boolean => !hasAnyResponded || ageMs(tracked) > RESPONSE_TTL_MS
      for (const tracked of all.filter(isDue)) tracked.query ??= query(tracked)
      await awaitQueries(all.filter(isAwaited), clock, timeoutMs)
    },
    async awaitQuery (endpoint, timeoutMs) {
      await awaitQueries(all.filter(tracked => tracked.endpoint === endpoint), clock, timeoutMs)
    },
    hasLeader: endpoint => find(endpoint)?.leaderId !== undefined,
    disagreement: () => findDisagreement(idReports(), differingLists, clock.now())
  }
}

async function queryLeader (tracked: TrackedEndpoint, clock: Clock): Promise<void> {
  // Learners and members without quorum serve this call too.
  const status = await tracked.endpoint.unary('Maintenance.Status', {}, QUERY_OPTIONS)
  const hasLeader = status.ok && status.value.leader !== '0'
  tracked.leaderId = hasLeader ? status.value.leader : undefined
  tracked.settledAtMs = clock.now()
}

/**
 * Compares the endpoints' member lists, as {@link MemberListReport} describes.
 * @param onDifference is called as soon as two lists differ, because a third endpoint may hang
 */
async function compareMembers (
  endpoints: readonly TrackedEndpoint[], clock: Clock, onDifference: (lists: readonly MemberListReport[]) => void
): Promise<void> {
  const firstLists = await Promise.all(endpoints.map(async ({ endpoint }) => queryMembers(endpoint)))
  if (!listsDiffer(firstLists.filter(list => list !== undefined))) return

  const confirmed: MemberListReport[] = []
  await Promise.all(endpoints.map(async (tracked, index) => {
    const memberIds = firstLists[index]
    const { endpoint, idReport } = tracked
    if (memberIds === undefined || idReport === undefined || !await confirmMembers(endpoint, memberIds)) return
    confirmed.push({ ...idReport, memberIds, receivedAtMs: clock.now() })
    // The order is fixed, so that the message is not logged again for each comparison.
    const lists = confirmed.toSorted((a, b) => a.url.localeCompare(b.url))
    if (listsDiffer(lists.map(list => list.memberIds))) onDifference(lists)
  }))
}

/** Reports whether an endpoint has quorum in a cluster of these members. */
export async function confirmMembers (endpoint: Endpoint, memberIds: readonly MemberId[]): Promise<boolean> {
  // etcd 3.4 has no linearizable MemberList, so a read of a key comes first.
  const read = await endpoint.unary('KV.Txn', QUORUM_CHECK, QUERY_OPTIONS)
  const current = read.ok ? await queryMembers(endpoint) : undefined
  return current !== undefined && !listsDiffer([memberIds, current])
}

async function queryMembers (endpoint: Endpoint): Promise<MemberId[] | undefined> {
  const list = await endpoint.unary('Cluster.MemberList', { linearizable: false }, QUERY_OPTIONS)
  return list.ok ? list.value.members.map(({ ID }) => memberId(ID)) : undefined
}

async function awaitQueries (endpoints: readonly TrackedEndpoint[], clock: Clock, timeoutMs: number): Promise<void> {
  const queries = endpoints.flatMap(({ query }) => query ?? [])
  if (queries.length === 0) return
  const timer = startTimer(clock, timeoutMs)
  void Promise.all(queries).then(timer.stop)
  await timer.ended
}

function track (endpoint: Endpoint, clock: Clock): TrackedEndpoint {
  const unary: Endpoint['unary'] = async (call, request, options) => {
    const result = await endpoint.unary(call, request, options)
    const clusterId = result.ok ? readClusterId(result.value) : undefined
    if (clusterId !== undefined) tracked.idReport = { url: endpoint.url, clusterId, receivedAtMs: clock.now() }
    return result
  }
  const tracked: TrackedEndpoint = { endpoint: { ...endpoint, unary }, settledAtMs: -Infinity }
  return tracked
}
