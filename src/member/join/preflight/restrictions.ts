/**
 * Checks the flags with which members reject some of their CA's certificates, such as a revocation list. A member that
 * lacks one serves the data to a caller that the others refuse, and no request from outside can reveal that.
 */
import { CERTIFICATE_RESTRICTIONS } from '../../../config/settings.ts'
import { asksForCertificate, CLIENT_ALLOWED_CN, toComparable } from '../../../etcd/access-flags.ts'
import type { AccessFlags, MemberAccessFlags } from '../../../etcd/access-flags.ts'
import { nameFlags } from '../../../etcd/flags.ts'
import type { EtcdFlags } from '../../../etcd/flags.ts'

export interface KnownRestrictions {
  readonly members: readonly MemberAccessFlags[]
  /** The setting `required-access-flags`. Undefined until an operator has set it. */
  readonly requiredFlags: readonly string[] | undefined
}

type RestrictionDoubt =
  | { readonly kind: 'allowed-cn' }
  /** `cause` completes the sentence "their flags …". */
  | { readonly kind: 'unknown', readonly flags: readonly string[], readonly cause: string }

const GUIDE = 'See "If the flags are unknown" in docs/existing-etcd.md'
/** Stands in a remedy for a value that only the operator knows. */
const VALUE_PLACEHOLDER = 'VALUE'

/** Returns the restrictions that would have an effect on a member, and that its operator has not decided. */
export function listUndecidedRestrictions (own: AccessFlags, explicit: EtcdFlags): string[] {
  return CERTIFICATE_RESTRICTIONS.filter(name => {
    return !explicit.has(name) && asksForCertificate(own, name.startsWith('peer-') ? 'peer' : 'client')
  })
}

/** Returns those of the `undecided` restrictions that the cluster is known to have, with their values. */
export function findMissingRestrictions (
  { members, requiredFlags = [] }: KnownRestrictions, undecided: readonly string[]
): EtcdFlags {
  return new Map(undecided.flatMap(name => {
    const model = members.find(({ flags }) => toComparable(flags, name) !== undefined && flags[name] !== '')
    const value = model?.flags[name] ?? (requiredFlags.includes(name) ? VALUE_PLACEHOLDER : undefined)
    return value === undefined ? [] : [[name, value] as const]
  }))
}

/**
 * Finds out why the cluster may have one of the `undecided` restrictions. An outdated record shows nothing, because
 * adding a revocation list takes a restart.
 * @returns undefined if all are known, or the operator has decided for the cluster
 */
export function findRestrictionDoubt (
  { members, requiredFlags }: KnownRestrictions, undecided: readonly string[]
): RestrictionDoubt | undefined {
  if (requiredFlags !== undefined) return undefined
  const limitsClientNames = members.some(({ flags }) => (flags[CLIENT_ALLOWED_CN] ?? '') !== '')
  if (limitsClientNames && undecided.includes('client-cert-allowed-hostname')) return { kind: 'allowed-cn' }
  const isKnown = (name: string): boolean => members.some(({ flags, isCurrent }) => isCurrent && name in flags)
  const flags = undecided.filter(name => !isKnown(name))
  if (flags.length === 0) return undefined
  const isOutdated = members.some(({ isCurrent }) => !isCurrent)
  return { kind: 'unknown', flags, cause: isOutdated ? 'may have changed since they were recorded' : 'cannot be read' }
}

/** Explains a {@link RestrictionDoubt} to a joiner, if there is one. */
export function explainUnknownRestrictions (
  known: KnownRestrictions, undecided: readonly string[]
): string | undefined {
  const doubt = findRestrictionDoubt(known, undecided)
  if (doubt === undefined) return undefined
  if (doubt.kind === 'allowed-cn') {
    return 'the other members accept only the clients in `allowed-cn` of their YAML file, and etcd has no flag that ' +
      `would do the same on this member. ${GUIDE}`
  }
  return `this member could accept a certificate that the others reject, because their flags ${doubt.cause}. Check ` +
    `them for ${nameFlags(doubt.flags)}. Only if they use none of these, run ` +
    `\`lockkeeper settings set required-access-flags=none\` on a server's host. ${GUIDE}`
}
