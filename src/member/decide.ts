/**
 * What a joiner does next, decided from its disk: etcd's own data counts first, the joiner's notes second. Leftovers
 * prove nothing, and no decision begins a cluster.
 */
import type { MemberFile, Phase } from './state-file.ts'

export type Next =
  | { readonly kind: 'start', readonly member: MemberFile }
  /** There is a member's data without a note: somebody else ran it, or the note was lost. */
  | { readonly kind: 'take-over' }
  /** `dataLost`: the member that lost its data, hexadecimal, so that the server knows it is gone. */
  | { readonly kind: 'ask', readonly dataLost: string | undefined }
  | { readonly kind: 'refuse', readonly why: string }

/**
 * @param hasWal only a write-ahead log proves a member: etcd creates `snap/db` before it looks at the cluster
 * @param member the joiner's note of it
 */
export function decide (hasWal: boolean, member: MemberFile | undefined): Next {
  if (member?.phase === 'left') {
    return { kind: 'refuse', why: `${member.node} has left its cluster, or was removed from it` }
  }
  if (!hasWal) {
    const hadData = member?.phase === 'started' || member?.phase === 'joined'
    return { kind: 'ask', dataLost: hadData ? member.memberId : undefined }
  }
  return member === undefined || member.phase === 'intended' ? { kind: 'take-over' } : { kind: 'start', member }
}

/** Why etcd ended, as far as something can be done about it. */
export type Cause = 'log-lost' | 'removed' | 'membership-changed' | 'unanswered' | 'port-taken'

const SIGNS: ReadonlyArray<readonly [Cause, RegExp]> = [
  // etcd began on an empty disk with an ID whose log the others know. It has a WAL now, and panics at every start.
  ['log-lost', /tocommit\(\d+\) is out of range/],
  // The second pattern is the panic of a member that is asked for its Status just as it is removed (seen on 3.5.16).
  ['removed', /the member has been permanently removed from the cluster|failed to find local ID in cluster members/],
  // Somebody was added or removed between the answer and the start.
  ['membership-changed', /member count is unequal|no match found for existing member/],
  ['membership-changed', /unmatched member while checking PeerURLs|too many learner members in cluster/],
  // etcd gives each member about a second to describe the cluster, which a busy machine can miss.
  ['unanswered', /cannot fetch cluster info from peer urls|could not retrieve cluster information from the given URLs/],
  // The next start chooses another client port. Whoever holds the peer port may be about to end.
  ['port-taken', /bind: address already in use/]
]

export function causeIn (lastLines: readonly string[]): Cause | undefined {
  return SIGNS.find(([, sign]) => lastLines.some(line => sign.test(line)))?.[0]
}

export interface Aftermath {
  /** Whether to decide anew. */
  readonly again: boolean
  /** Whether its data has to be set aside. */
  readonly isUseless: boolean
  readonly phase: Phase
}

/** What to do after etcd ended by itself. */
export function afterEnd (cause: Cause | undefined, phase: Phase): Aftermath {
  // `lockkeeper leave` has taken it out.
  if (phase === 'left') return { again: false, isUseless: false, phase }
  switch (cause) {
    // Only a voter is removed on purpose. Any other member was given up by the server, and may ask again.
    case 'removed':
      return phase === 'joined'
        ? { again: false, isUseless: false, phase: 'left' }
        : { again: true, isUseless: true, phase: 'intended' }
    case 'log-lost': return { again: true, isUseless: true, phase }
    // A voter reads the members from its own data, so another start finds the same. The cause is an upgrade from an
    // etcd that did not store promotions.
    case 'membership-changed': return { again: phase !== 'joined', isUseless: false, phase }
    case 'unanswered':
    case 'port-taken': return { again: true, isUseless: false, phase }
    case undefined: return { again: false, isUseless: false, phase }
  }
}
