/** Decides whether clients can verify the members under a host name, without side effects. */

/** What one voter's client port has shown about a name. */
export interface NameObservation {
  readonly member: string
  /** Undefined unless the member presented a certificate that could be verified. */
  readonly hasName: boolean | undefined
  /** Whether the name is that of the member's own client URL, and so is not meant for the others. */
  readonly isAdvertised: boolean
}

export type NameVerdict =
  | { readonly kind: 'valid' }
  /** Some members have the name, and these do not. */
  | { readonly kind: 'partial', readonly lacking: readonly string[] }
  /** No member that responded has the name, but another may. */
  | { readonly kind: 'unconfirmed' }
  /** No member has the name, but the client already uses it, as after the removal of a member. */
  | { readonly kind: 'obsolete' }
  | { readonly kind: 'missing' }

/**
 * Returns the verdict on a name. Only `missing` is a refusal, so neither an outage nor a removal prevents a renewal.
 * @param voters empty if the member list is unavailable
 * @param isInUse whether the bundle that is being renewed has the name
 */
export function assessName (voters: readonly NameObservation[], isInUse: boolean): NameVerdict {
  const holders = voters.filter(({ hasName }) => hasName === true)
  const lacking = voters.filter(({ hasName }) => hasName === false).map(({ member }) => member)
  if (holders.length === 0) {
    const hasEveryVoterResponded = voters.length > 0 && lacking.length === voters.length
    if (!hasEveryVoterResponded) return { kind: 'unconfirmed' }
    return { kind: isInUse ? 'obsolete' : 'missing' }
  }
  const isOwnName = holders.some(({ isAdvertised }) => isAdvertised)
  return isOwnName || lacking.length === 0 ? { kind: 'valid' } : { kind: 'partial', lacking }
}
