/**
 * Decides whether a host may bootstrap a cluster, for every command that can. An empty disk does not show that there is
 * no cluster, so any trace of one forbids a bootstrap (I7).
 */

/** A sign that a cluster already exists. `dir` is the directory in which it was found. */
export type Evidence =
  /** A state file and etcd's data, of a member that has not left. */
  | { readonly kind: 'member', readonly dir: string }
  | { readonly kind: 'member-left', readonly dir: string, readonly node: string, readonly memberId: string }
  /** The member has lost its data, or its join has not completed. */
  | { readonly kind: 'state-without-data', readonly dir: string }
  | { readonly kind: 'data-without-state', readonly dir: string }
  /** A running process has locked a member directory that is still empty. */
  | { readonly kind: 'locked', readonly dir: string }
  /** A server has run here, for the member in `memberDir`. Its state file outlives the member's directory. */
  | { readonly kind: 'served-member', readonly dir: string, readonly memberDir: string }
  /** A server has run here, for the etcd at `endpoints`. They are empty if its state file is malformed. */
  | { readonly kind: 'served-etcd', readonly dir: string, readonly endpoints: readonly string[] }
  /** The data of a distribution's etcd package. */
  | { readonly kind: 'package-data', readonly dir: string }
  | { readonly kind: 'service-installed' }
  /** The token with which the installed service joins. */
  | { readonly kind: 'service-token', readonly path: string }
  /** Members at `addresses` keep dialing `peerUrl`, where the new member `node` would listen. */
  | {
    readonly kind: 'former-peers'
    readonly node: string
    readonly peerUrl: string
    readonly addresses: readonly string[]
  }

export interface BootstrapFacts {
  /** The directory for the first member. */
  readonly memberDir: string
  readonly evidence: readonly Evidence[]
}

export type BootstrapDecision =
  | { readonly kind: 'bootstrap' }
  /** The directory already has its member, so that repeating the command changes nothing. */
  | { readonly kind: 'keep' }
  | BootstrapRefusal

export interface BootstrapRefusal {
  readonly kind: 'refuse'
  /** `ExistingCluster` if the cluster is known to be running. */
  readonly reason: 'ExistingCluster' | 'PreviousClusterFound'
  readonly evidence: readonly [Evidence, ...Evidence[]]
}

/** Decides what a command does that was asked to create a cluster. */
export function decideBootstrap ({ memberDir, evidence }: BootstrapFacts): BootstrapDecision {
  const [first, ...rest] = evidence
  if (first === undefined) return { kind: 'bootstrap' }
  const hasOwnMember = evidence.some(item => item.kind === 'member' && item.dir === memberDir)
  if (hasOwnMember) return { kind: 'keep' }
  const isRunning = evidence.some(({ kind }) => kind === 'former-peers')
  return { kind: 'refuse', reason: isRunning ? 'ExistingCluster' : 'PreviousClusterFound', evidence: [first, ...rest] }
}
