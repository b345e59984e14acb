/** Decides whether a new member of an attached cluster would admit the same callers as the others. */
import { completeAccessFlags } from '../../../etcd/access-flags.ts'
import type { MemberAccessFlags } from '../../../etcd/access-flags.ts'
import type { ObservedTerms } from '../../../etcd/client-terms.ts'
import { formatFlags, listFlagFiles } from '../../../etcd/flags.ts'
import type { EtcdFlags } from '../../../etcd/flags.ts'
import { quoteShellArg } from '../../../lib/sanitize.ts'
import { renderFlags } from '../../etcd/config.ts'
import { compareAccessFlags } from './access-flags.ts'
import { compareClientTerms } from './client-terms.ts'
import type { AccessWarning, ProspectiveMember } from './comparison.ts'

export interface ClusterAccess {
  readonly terms: ObservedTerms
  readonly members: readonly MemberAccessFlags[]
}

interface AccessRefusal {
  readonly kind: 'refuse'
  readonly code: 'ClientTermsDiffer' | 'AccessFlagsDiffer'
  /** The differences, and the remedy. */
  readonly message: string
  /** The etcd flags that remove all differences. The message includes them. */
  readonly flags: readonly string[]
}

export type AccessDecision = { readonly kind: 'join', readonly warnings: readonly AccessWarning[] } | AccessRefusal

/** Refuses a member that would differ by default. A difference that the operator has asked for is only reported. */
export function decideAccess ({ terms, members }: ClusterAccess, member: ProspectiveMember): AccessDecision {
  const byTerms = compareClientTerms(terms, member)
  // The flags are compared as if the first remedy had been followed, so that one refusal names everything.
  const own = completeAccessFlags(new Map([...renderFlags(member.config), ...byTerms.remedy]))
  const byFlags = compareAccessFlags({ ...member, own, members, loopback: terms.loopback })

  const remedy = new Map([...byTerms.remedy, ...byFlags.remedy])
  if (remedy.size === 0) return { kind: 'join', warnings: [...byTerms.warnings, ...byFlags.warnings] }
  const differences = [...byTerms.differences, ...byFlags.differences].join('. Also, ')
  return {
    kind: 'refuse',
    code: byTerms.remedy.size > 0 ? 'ClientTermsDiffer' : 'AccessFlagsDiffer',
    message: `${differences}. ${formatRemedy(remedy)}`,
    flags: formatFlags(remedy)
  }
}

function formatRemedy (remedy: EtcdFlags): string {
  const sentences: string[] = []
  if (listFlagFiles(remedy).length > 0) {
    sentences.push('First copy the files in the following flags to this host, and give their absolute paths')
  }
  if (remedy.has('client-cert-allowed-hostname')) {
    sentences.push('Lockkeeper is a client of this member too, so use --cert-dir with a peer certificate that has ' +
      'one of the allowed host names')
  }
  sentences.push(`To match the other members, append: -- ${formatFlags(remedy).map(quoteShellArg).join(' ')}`)
  return sentences.join('. ')
}
