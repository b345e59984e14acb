/** Decides whether a new member of an attached cluster would admit the same callers as the others. */
import { completeAccessFlags, toComparable } from '../../../etcd/access-flags.ts'
import type { AccessFlags } from '../../../etcd/access-flags.ts'
import type { ObservedTerms } from '../../../etcd/client-terms.ts'
import { formatFlags, listFlagFiles, nameFlags } from '../../../etcd/flags.ts'
import type { EtcdFlags } from '../../../etcd/flags.ts'
import { replaceHost } from '../../../lib/net.ts'
import { quoteShellArg } from '../../../lib/sanitize.ts'
import { renderFlags } from '../../etcd/config.ts'
import { compareAccessFlags } from './access-flags.ts'
import { compareClientTerms } from './client-terms.ts'
import type { AccessWarning, ProspectiveMember } from './comparison.ts'
import { listExposedAddresses } from './listeners.ts'
import { explainUnknownRestrictions, findMissingRestrictions, listUndecidedRestrictions } from './restrictions.ts'
import type { KnownRestrictions } from './restrictions.ts'

export interface ClusterAccess extends KnownRestrictions {
  readonly terms: ObservedTerms
}

interface AccessRefusal {
  readonly kind: 'refuse'
  readonly code: 'ClientTermsDiffer' | 'AccessFlagsDiffer' | 'AccessFlagsUnknown'
  /** The differences, and the remedy. */
  readonly message: string
  /** The etcd flags that remove all differences. The message includes them. */
  readonly flags: readonly string[]
}

export type AccessDecision = { readonly kind: 'join', readonly warnings: readonly AccessWarning[] } | AccessRefusal

/** Refuses a member that would differ by default. A difference that the operator has asked for is only reported. */
export function decideAccess (cluster: ClusterAccess, member: ProspectiveMember): AccessDecision {
  const { terms, members } = cluster
  const byTerms = compareClientTerms(terms, member)
  // The flags are compared as if the first remedy had been followed, so that one refusal names everything.
  const own = completeAccessFlags(new Map([...renderFlags(member.config), ...byTerms.remedy]))
  const undecided = listUndecidedRestrictions(own, member.config.extraFlags.values)
  const doubt = explainUnknownRestrictions(cluster, undecided)
  if (doubt !== undefined) return { kind: 'refuse', code: 'AccessFlagsUnknown', message: doubt, flags: [] }

  const byFlags = compareAccessFlags({ ...member, own, members, loopback: terms.loopback })
  const required = findMissingRestrictions(cluster, undecided.filter(name => !byFlags.remedy.has(name)))
  const remedy = new Map([...byTerms.remedy, ...byFlags.remedy, ...required])
  const remedied = { ...own, ...Object.fromEntries(remedy) }

  const exposure = describePeerExposure(member, remedied)
  const isPeerAddressExplicit = member.hasExplicitPeerUrl && !remedy.has('listen-peer-urls')
  if (exposure !== undefined && !isPeerAddressExplicit) {
    // The other remedies depend on the peer URL.
    const peerUrl = replaceHost(member.peerUrl, member.addresses.peer[0] ?? '')
    const message = `${exposure}. To match them, use --peer-url ${quoteShellArg(peerUrl)} before any etcd flags`
    return { kind: 'refuse', code: 'AccessFlagsDiffer', message, flags: [] }
  }

  const certificateNeeds = member.hasIssuedCertificates ? listCertificateNeeds(remedied) : []
  if (remedy.size === 0) {
    const messages = exposure === undefined ? certificateNeeds : [exposure, ...certificateNeeds]
    const warnings = messages.map(message => ({ code: 'AccessFlagsDiffer', message } as const))
    return { kind: 'join', warnings: [...byTerms.warnings, ...byFlags.warnings, ...warnings] }
  }
  const differences = [
    ...byTerms.differences, ...byFlags.differences, ...describeRequired(required), ...certificateNeeds
  ].join('. Also, ')
  return {
    kind: 'refuse',
    code: byTerms.remedy.size > 0 ? 'ClientTermsDiffer' : 'AccessFlagsDiffer',
    message: `${differences}. ${formatRemedy(remedy)}`,
    flags: formatFlags(remedy)
  }
}

function describeRequired (required: EtcdFlags): string[] {
  if (required.size === 0) return []
  return [`the setting required-access-flags lists ${nameFlags([...required.keys()])}, which this member lacks. ` +
    'Take the values from the other members\' configuration']
}

/** The default peer URL follows the route to the join API, which may be on another network than etcd. */
function describePeerExposure (member: ProspectiveMember, own: AccessFlags): string | undefined {
  const exposed = listExposedAddresses(member, own, 'peer')
  if (exposed.length === 0) return undefined
  return `this member's peer port asks for no certificate, and its address ${exposed.join(', ')} is not on the ` +
    'network through which this host reaches the other members'
}

/** Describes the flags with which the certificates that a server issues do not work. */
function listCertificateNeeds (flags: AccessFlags): string[] {
  const allowedHosts = toComparable(flags, 'client-cert-allowed-hostname') ?? ''
  if (allowedHosts === '') return []
  return ['this member will reject Lockkeeper\'s own requests, unless you use --cert-dir with a peer ' +
    'certificate that has one of the allowed host names']
}

/** Tells the operator to append some etcd flags. */
export function formatRemedy (remedy: EtcdFlags): string {
  const append = `To correct that, append: -- ${formatFlags(remedy).map(quoteShellArg).join(' ')}`
  if (listFlagFiles(remedy).length === 0) return append
  return `First copy the files in the following flags to this host, and give their absolute paths. ${append}`
}
