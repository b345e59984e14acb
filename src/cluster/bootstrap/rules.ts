/**
 * Decides whether a host or a pod may bootstrap a cluster, for every command that can. An empty disk does not show that
 * there is no cluster, so any trace of one forbids a bootstrap.
 */

/** A sign in the member directory `dir` that a cluster already exists. */
export type MemberDirEvidence =
  /** A state file and etcd's data, of a member that has not left. */
  | { readonly kind: 'member', readonly dir: string }
  | { readonly kind: 'member-left', readonly dir: string, readonly node: string, readonly memberId: string }
  /** The member has lost its data, or its join has not completed. */
  | { readonly kind: 'state-without-data', readonly dir: string }
  | { readonly kind: 'data-without-state', readonly dir: string }
  /** A running process has locked a member directory that is still empty. */
  | { readonly kind: 'locked', readonly dir: string }

/** A sign on a host that a cluster already exists. `dir` is the directory in which it was found. */
export type HostEvidence =
  | MemberDirEvidence
  /** A server has run here, for the member in `memberDir`. Its state file outlives the member's directory. */
  | { readonly kind: 'served-member', readonly dir: string, readonly memberDir: string }
  /** A server has run here, for the etcd at `endpoints`. They are empty if its state file is malformed. */
  | { readonly kind: 'served-etcd', readonly dir: string, readonly endpoints: readonly string[] }
  /** The data of an etcd that Lockkeeper did not run, as on a volume that another image has used. */
  | { readonly kind: 'foreign-data', readonly dir: string }
  /** The data of a distribution's etcd package. */
  | { readonly kind: 'package-data', readonly dir: string }
  | { readonly kind: 'service-installed' }
  /** The token with which the installed service joins. */
  | { readonly kind: 'service-token', readonly path: string }
  /** A server at `url` has a certificate from the CA that the new cluster would use. */
  | { readonly kind: 'running-server', readonly url: string }
  /** Another host, named with its address, is about to create a cluster with the same CA. */
  | { readonly kind: 'other-founder', readonly host: string }
  /** Members at `addresses` keep dialing `peerUrl`, where the new member `node` would listen. */
  | {
    readonly kind: 'former-peers'
    readonly node: string
    readonly peerUrl: string
    readonly addresses: readonly string[]
  }

/** A sign in a release of the Helm chart that a cluster already exists. */
export type ReleaseEvidence =
  /** This pod's volume has files that are not Lockkeeper's. */
  | { readonly kind: 'foreign-files' }
  /** Another pod has stated that its volume is not empty. */
  | { readonly kind: 'other-volume' }
  /** A Kubernetes object, or another pod, shows that the release has had a cluster. */
  | { readonly kind: 'release-trace' }

export type Evidence = HostEvidence | ReleaseEvidence

interface BootstrapFacts<Found extends Evidence> {
  /** The directory for the first member. A pod has none to keep: if it has a member, it starts that instead. */
  readonly memberDir?: string
  readonly evidence: readonly Found[]
}

export type BootstrapDecision<Found extends Evidence = Evidence> =
  | { readonly kind: 'bootstrap' }
  /** The directory already has its member, so that repeating the command changes nothing. */
  | { readonly kind: 'keep' }
  | BootstrapRefusal<Found>

export interface BootstrapRefusal<Found extends Evidence> {
  readonly kind: 'refuse'
  readonly evidence: readonly [Found, ...Found[]]
}

/** Decides what a command or a pod does that was asked to create a cluster. */
export function decideBootstrap<Found extends Evidence> (facts: BootstrapFacts<Found>): BootstrapDecision<Found> {
  const { memberDir, evidence } = facts
  const [first, ...rest] = evidence
  if (first === undefined) return { kind: 'bootstrap' }
  const hasOwnMember = evidence.some((item: Evidence) => item.kind === 'member' && item.dir === memberDir)
  return hasOwnMember ? { kind: 'keep' } : { kind: 'refuse', evidence: [first, ...rest] }
}
