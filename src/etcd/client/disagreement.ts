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

/** The member list of an endpoint that had a leader, while another endpoint named a different one. */
export interface MemberListReport extends ClusterIdReport {
  readonly memberIds: readonly MemberId[]
}

/**
 * Returns a failure if recent responses name different cluster IDs, or if two recent member lists have no member in
 * common. An endpoint that is silent does not disagree.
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
  const isSplit = reports.some(a => reports.some(b => areDisjoint(a.memberIds, b.memberIds)))
  if (!isSplit) return undefined
  const clauses = reports.map(report => `${describeCluster(report)} (${describeMembers(report.memberIds)})`)
  return 'the endpoints belong to different clusters, which have the same ID but different leaders and no member in ' +
    `common: ${clauses.join(', ')}`
}

/**
 * It is not enough that two endpoints do not list each other. A member whose disk hangs keeps its old leader and its
 * old list, even after it has been replaced.
 */
function areDisjoint (a: readonly MemberId[], b: readonly MemberId[]): boolean {
  const areKnown = a.length > 0 && b.length > 0
  const inA = new Set(a)
  return areKnown && !b.some(id => inA.has(id))
}

function describeCluster ({ url, clusterId }: ClusterIdReport): string {
  return `${url} is in cluster ${hexId(memberId(clusterId))}`
}

function describeMembers (ids: readonly MemberId[]): string {
  const printed = ids.slice(0, MAX_PRINTED_MEMBERS).map(hexId).join(' ')
  return `members: ${printed}${ids.length > MAX_PRINTED_MEMBERS ? ' …' : ''}`
}
