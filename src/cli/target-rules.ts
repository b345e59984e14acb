/** Decides which state a command uses, on a host that may have known several clusters. This is a pure function. */

/** The server whose state file is in the data directory. */
export interface ServerFacts {
  /** A server that is installed as a service is not running, but will run again. */
  readonly status: 'running' | 'installed' | 'stopped'
  /** True if it serves an etcd that another tool runs, and not a member of this host. */
  readonly isAttached: boolean
  /** The cluster that it saw last. Undefined if it has never seen one with quorum. */
  readonly clusterId: string | undefined
}

/** A member of this host that has not left its cluster. */
export interface MemberFacts {
  /** Undefined if its files are unreadable. */
  readonly clusterId: string | undefined
  /** True if it is running, or is installed as a service. */
  readonly isInUse: boolean
}

/**
 * - server: use the server's state file.
 * - member: use the first member, and leave any state file of a server unused.
 * - ambiguous: the operator must choose.
 */
export type StateChoice = 'server' | 'member' | 'ambiguous'

/** Decides what a command acts on. A member that is in use outranks a server that was left behind. */
export function chooseState (server: ServerFacts | undefined, members: readonly MemberFacts[]): StateChoice {
  const clusterIds = new Set(members.map(({ clusterId }) => clusterId))
  if (server !== undefined) {
    // The unreadable member is usually the server's own, and `doctor` must be able to report it.
    const hasOtherCluster = [...clusterIds].some(id => id !== undefined && id !== server.clusterId)
    if (server.status === 'running' || !hasOtherCluster) return 'server'
    const isLeftBehind = server.status === 'stopped' && members.some(({ isInUse }) => isInUse)
    if (server.isAttached && !isLeftBehind) return 'ambiguous'
  }
  return clusterIds.size > 1 ? 'ambiguous' : 'member'
}
