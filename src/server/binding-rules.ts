/**
 * Decides whether an attached server may use the cluster that its endpoints lead to. IDs cannot settle that: a restore
 * changes them, and a host that is reinstalled with its old configuration gets its old ones. So a server stores a
 * random UID in its cluster, which a snapshot includes and a new cluster lacks.
 */

/** How the cluster that responds compares with the one that the server has served. */
export interface BindingFacts {
  readonly uid: 'same' | 'other' | 'missing'
  /** Whether it has more than half of the former voters. The others then have no quorum. */
  readonly hasFormerMajority: boolean
  /** Whether its data is older than its Raft log. The snapshot of a restore may also be older than the UID. */
  readonly isRestored: boolean
  /** Whether the server has a new endpoint, but still has the CA of the former cluster in --pki-dir. */
  readonly hasMovedWithCa: boolean
  /** The endpoints that the server has had before, and that are not seen to be in this cluster. */
  readonly unconfirmedEndpoints: readonly string[]
}

export type BindingDecision =
  /** It is the server's cluster, or a restore of it. */
  | { readonly kind: 'keep' }
  /** It is another cluster, which has replaced the former one. */
  | { readonly kind: 'rebind' }
  | { readonly kind: 'refuse', readonly reason: 'former-ca' | 'former-endpoints', readonly message: string }

/** Decides whether the server uses the cluster. */
export function decideBinding (facts: BindingFacts): BindingDecision {
  const { uid, unconfirmedEndpoints } = facts
  if (uid === 'same' || (uid === 'missing' && facts.isRestored)) return { kind: 'keep' }
  // Member IDs do not count here, because two hosts with etcd's default configuration have the same one.
  if (facts.hasMovedWithCa) {
    const message = '--etcd-endpoints leads to another cluster than before, but --pki-dir still has the former ' +
      'cluster\'s CA, which the new cluster\'s tokens must not reach. Remove --pki-dir, or set it to the new ' +
      'cluster\'s CAs'
    return { kind: 'refuse', reason: 'former-ca', message }
  }
  if (facts.hasFormerMajority) return { kind: 'keep' }
  // A restore can bring back an earlier UID, if the server has served an empty replacement in between.
  if (unconfirmedEndpoints.length === 0 || facts.isRestored) return { kind: 'rebind' }
  const message = 'the etcd that responds is in another cluster than the one that this server has served, which may ' +
    `still be at ${unconfirmedEndpoints.join(', ')}. Start those members, or if that cluster is gone, remove their ` +
    'URLs from --etcd-endpoints'
  return { kind: 'refuse', reason: 'former-endpoints', message }
}
