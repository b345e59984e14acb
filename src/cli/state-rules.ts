/** Decides which state a command uses, on a host that may have known several clusters. These are pure functions. */

/** The server whose state file is in the data directory. It is not running. */
export interface StoppedServer {
  /** True if it served an etcd that another tool runs, and not a member of this host. */
  readonly isAttached: boolean
  /** The cluster that it saw last. Undefined if it has never seen one with quorum. */
  readonly clusterId: string | undefined
}

/**
 * - server: use the server's state file.
 * - member: use the first member, and leave any state file of a server unused.
 * - ambiguous: the operator must choose.
 */
export type StateChoice = 'server' | 'member' | 'ambiguous' | 'none'

/**
 * Decides what a command acts on while no server is running in its data directory.
 * @param memberClusterIds the cluster of each of this host's active members
 */
export function chooseState (server: StoppedServer | undefined, memberClusterIds: readonly string[]): StateChoice {
  if (server !== undefined && memberClusterIds.every(id => id === server.clusterId)) return 'server'
  if (memberClusterIds.length === 0) return 'none'
  // The server may be down only for a moment, and commands must not change clusters meanwhile.
  if (server?.isAttached === true) return 'ambiguous'
  return new Set(memberClusterIds).size > 1 ? 'ambiguous' : 'member'
}

/** How the etcd at `--etcd-endpoints` compares with the one that the local server uses. */
export interface EndpointFacts {
  /** True if both have a CA, and neither trusts the other's. */
  readonly hasOtherCa: boolean
  /** Whether it has a member that the server has seen. Undefined if either list of members is unknown. */
  readonly sharesMember: boolean | undefined
  /** True if the server has all of these URLs. */
  readonly hasServerUrls: boolean
}

/** Decides whether a command with `--etcd-endpoints` may use the local server's CAs, URL and settings. */
export function isServersCluster ({ hasOtherCa, sharesMember, hasServerUrls }: EndpointFacts): boolean {
  if (hasOtherCa) return false
  return sharesMember ?? hasServerUrls
}
