/** Decides whether two things belong to one cluster, from what is known about each. This is a pure function. */
import { hexId, memberId } from '../lib/etcd.ts'
import type { MemberList } from '../lib/etcd.ts'
import { areRelatedCas } from '../pki/authority.ts'

/** What a member, a server's state, a token or an etcd shows of its cluster. IDs are hexadecimal. */
export interface ClusterIdentity {
  readonly clusterId?: string | undefined
  /** Some or all of the members. An empty list shows nothing. */
  readonly memberIds?: readonly string[] | undefined
  /** The PEM bundle that verifies its etcd. */
  readonly etcdCa?: string | undefined
}

/**
 * `unlisted` means that neither the IDs nor the CAs differ, but there is no common member. Either the members were
 * removed, or etcd was re-created with the same flags, which gives it its old ID.
 */
export type ClusterMatch = 'same' | 'other' | 'unlisted' | 'unknown'

/** Compares two identities. Only what both show counts. The same CA proves nothing, because clusters share CAs. */
export function compareClusters (first: ClusterIdentity, second: ClusterIdentity): ClusterMatch {
  const hasCas = first.etcdCa !== undefined && second.etcdCa !== undefined
  if (hasCas && !areRelatedCas(first.etcdCa, second.etcdCa)) return 'other'
  if (first.clusterId === undefined || second.clusterId === undefined) return 'unknown'
  if (first.clusterId !== second.clusterId) return 'other'
  const firstIds = first.memberIds ?? []
  const secondIds = second.memberIds ?? []
  if (firstIds.length === 0 || secondIds.length === 0) return 'same'
  return firstIds.some(id => secondIds.includes(id)) ? 'same' : 'unlisted'
}

/** Returns the identity of the cluster that reported a member list. */
export function identifyCluster ({ clusterId, members }: MemberList): ClusterIdentity {
  return { clusterId: hexId(memberId(clusterId)), memberIds: members.map(({ id }) => hexId(id)) }
}
