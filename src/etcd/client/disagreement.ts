/**
 * Decides whether endpoints belong to different clusters, as when the host of one is reinstalled and bootstraps a
 * cluster of its own. No cluster is taken for the right one, and no ID is stored, because a restore changes it.
 *
 * Equal cluster IDs prove nothing. etcd derives the ID from the initial peer URLs and the cluster token, so a first
 * member that is reinstalled with its old configuration arrives at the same one.
 */
import { hexId, memberId } from '../../lib/etcd.ts'
import type { EtcdFailure, MemberId } from '../../lib/etcd.ts'

/** How long a response counts. It spans several idle polls, so that one timeout does not hide a disagreement. */
export const RESPONSE_TTL_MS = 10_000
/** Bounds the message, because member lists come from the network. */
const MAX_PRINTED_MEMBERS = 9

/** The cluster ID in the latest response from an endpoint. */
export interface ClusterIdReport {
  readonly url: string
  /** In decimal. */
  readonly clusterId: string
  readonly receivedAtMs: number
}

/**
 * An endpoint's member list, which was the same before and after that endpoint served a linearizable read. Within one
 * cluster, such lists are equal if all the first requests preceded all the reads: a member that is behind, cut off or
 * removed either fails the read, or changes its list.
 */
export interface MemberListReport extends ClusterIdReport {
  readonly memberIds: readonly MemberId[]
}

/**
 * Returns a failure if recent responses name different cluster IDs, or if recent member lists differ. An endpoint that
 * is silent does not disagree.
 * @param lists the result of one comparison
 */
export function findDisagreement (
  ids: readonly ClusterIdReport[], lists: readonly MemberListReport[], nowMs: number
): EtcdFailure | undefined {
  const recentIds = ids.filter(report => isRecent(report, nowMs))
  const recentLists = lists.filter(report => isRecent(report, nowMs))
  const message = compareClusterIds(recentIds) ?? compareMemberLists(recentLists)
  return message === undefined ? undefined : { kind: 'endpoints-disagree', message }
}

/** Reports whether a response still counts. */
export function isRecent ({ receivedAtMs }: ClusterIdReport, nowMs: number): boolean {
  return nowMs - receivedAtMs <= RESPONSE_TTL_MS
}

function compareClusterIds (reports: readonly ClusterIdReport[]): string | undefined {
  if (new Set(reports.map(({ clusterId }) => clusterId)).size <= 1) return undefined
  return `the endpoints belong to different clusters: ${reports.map(describeCluster).join(', ')}`
}

function compareMemberLists (reports: readonly MemberListReport[]): string | undefined {
  if (!listsDiffer(reports.map(({ memberIds }) => memberIds))) return undefined
  const clauses = reports.map(report => `${describeCluster(report)} (${describeMembers(report.memberIds)})`)
  return 'the endpoints belong to different clusters, which have the same ID but different leaders and members: ' +
    clauses.join(', ')
}

/** Reports whether any two member lists differ, apart from their order. */
export function listsDiffer (lists: ReadonlyArray<readonly MemberId[]>): boolean {
  return new Set(lists.map(ids => ids.toSorted().join())).size > 1
}

function describeCluster ({ url, clusterId }: ClusterIdReport): string {
  return `${url} is in cluster ${hexId(memberId(clusterId))}`
}

function describeMembers (ids: readonly MemberId[]): string {
  const printed = ids.slice(0, MAX_PRINTED_MEMBERS).map(hexId).join(' ')
  return `members: ${printed}${ids.length > MAX_PRINTED_MEMBERS ? ' …' : ''}`
}
