/**
 * Decides which existing member a join is meant for, and what its token may change. A host may have members of several
 * clusters, and a member may have a token that is old. These are pure functions.
 *
 * An etcd that is re-created with the same flags has its old ID. A former member notices that only if the token's
 * server responds in time, has quorum, and would not refuse the join.
 */
import type { ClusterIdentity, ClusterMatch } from '../../etcd/cluster-identity.ts'
import type { MemberIds } from '../storage/wal.ts'

/** A stopped member whose name was generated, compared with the options of a join that names no member. */
export interface StoppedMember {
  readonly name: string
  /** True if it has started, and has not left its cluster. */
  readonly isActive: boolean
  readonly matchesMoveAside: boolean
  readonly matchesPeerUrl: boolean
  /** True if it already has the token's CA, and one of the token's servers. */
  readonly knowsServers: boolean
}

export type MemberPreference =
  /** Try these members first. There may be none. */
  | { readonly kind: 'prefer', readonly names: readonly string[] }
  /** `--peer-url` would move one of these members. */
  | { readonly kind: 'ambiguous', readonly names: readonly string[] }

/** Decides which stopped members a join without `--name` and `--data-dir` prefers. */
export function preferMembers (members: readonly StoppedMember[], hasPeerUrl: boolean): MemberPreference {
  const listNames = (list: readonly StoppedMember[]): string[] => list.map(({ name }) => name)
  const toReplace = members.filter(({ matchesMoveAside }) => matchesMoveAside)
  if (toReplace.length > 0) return { kind: 'prefer', names: listNames(toReplace) }
  const atPeerUrl = members.filter(({ matchesPeerUrl }) => matchesPeerUrl)
  if (atPeerUrl.length > 0) return { kind: 'prefer', names: listNames(atPeerUrl) }
  const familiar = members.filter(({ knowsServers }) => knowsServers)
  const movable = (familiar.length > 0 ? familiar : members).filter(({ isActive }) => isActive)
  if (hasPeerUrl && movable.length > 1) return { kind: 'ambiguous', names: listNames(movable) }
  return { kind: 'prefer', names: listNames(familiar) }
}

/** The start of a member that has its data, with a token. */
export interface RestartFacts {
  /** True if `--name` or `--data-dir` selected the member, as under systemd, `run` and in a pod. */
  readonly isNamed: boolean
  /** True if a service manager runs etcd. It passes the same token at every start. */
  readonly isService: boolean
  /** True if `--peer-url` differs from the member's peer URL. */
  readonly isMove: boolean
  /** True if the member already verifies its servers with the token's CA. */
  readonly hasSameCa: boolean
  /** See {@link StoppedMember.knowsServers}. */
  readonly knowsServers: boolean
}

/**
 * Returns a member's identity, to compare it with the response to a dry run.
 * @param isEstablished false for a joiner that may have been evicted, and then rejoins by itself
 */
export function identifyMember ({ clusterId, memberId }: MemberIds, isEstablished: boolean): ClusterIdentity {
  return { clusterId, memberIds: isEstablished ? [memberId] : [] }
}

/** Names the cluster of a token, for a member that is not in it. */
export function describeOtherCluster (memberClusterId: string, tokenClusterId: string): string {
  if (tokenClusterId !== memberClusterId) return `cluster ${tokenClusterId}`
  return 'a cluster with the same ID that does not list it. Either the member was removed, or the cluster was ' +
    're-created, and running the member can then corrupt it'
}

/** With `background`, the start does not wait, and the response can only cause a warning. */
export type ServerQuery = 'skip' | 'background' | 'await'

/** Decides whether a start asks the token's server for its cluster. It waits if the response could change the start. */
export function decideServerQuery ({ isNamed, isService, isMove, knowsServers }: RestartFacts): ServerQuery {
  if (!knowsServers || !isNamed) return 'await'
  // The token has usually expired, so the server would log a rejected request at every start.
  if (isService) return 'skip'
  return isMove ? 'await' : 'background'
}

/**
 * - use-token: start, and store the token's servers and CA.
 * - use-token-and-warn: the same, although they may be those of another cluster with the same CA.
 * - ignore-token: start with the stored ones.
 * - ignore-token-and-move: also ignore `--peer-url`, which was meant for a member of the other cluster.
 * - refuse: do not start this member.
 */
export type TokenDecision = 'use-token' | 'use-token-and-warn' | 'ignore-token' | 'ignore-token-and-move' | 'refuse'

/** Decides what a token does to a member that has its data. A member that is named always starts. */
export function decideTokenUse (facts: RestartFacts, cluster: ClusterMatch): TokenDecision {
  const { isNamed, isMove, hasSameCa, knowsServers } = facts
  switch (cluster) {
    case 'same':
      return 'use-token'
    case 'other':
    case 'unlisted':
      if (!isNamed) return 'refuse'
      return isMove ? 'ignore-token-and-move' : 'ignore-token'
    case 'unknown':
      if (isMove && !isNamed) return 'refuse'
      if (knowsServers) return 'use-token'
      // Servers that have moved keep their CA, and may be unable to respond until this member is back.
      return isNamed && hasSameCa ? 'use-token-and-warn' : 'ignore-token'
  }
}
