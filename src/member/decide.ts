/**
 * What a joiner does next, decided from its disk: etcd's own data counts first, the joiner's notes second. Leftovers
 * prove nothing, and no decision begins a cluster.
 */
import type { MemberFile, MemberPhase } from './state-file.ts'

export type NextStep =
  | { readonly kind: 'start', readonly member: MemberFile }
  /** There is a member's data without a note: somebody else ran it, or the note was lost. */
  | { readonly kind: 'adopt' }
  /** `dataLost`: the member that lost its data, hexadecimal, so that the server knows it is gone. */
  | { readonly kind: 'request', readonly dataLost: string | undefined }
  | { readonly kind: 'refuse', readonly message: string }

/**
 * @param hasWal only a write-ahead log proves a member: etcd creates `snap/db` before it looks at the cluster
 * @param member the joiner's note of it
 */
export function decideNextStep (hasWal: boolean, member: MemberFile | undefined): NextStep {
  if (member?.phase === 'left') {
    return { kind: 'refuse', message: `${member.node} has left its cluster, or was removed from it` }
  }
  if (!hasWal) {
    const hadData = member?.phase === 'started' || member?.phase === 'joined'
    return { kind: 'request', dataLost: hadData ? member.memberId : undefined }
  }
  return member === undefined || member.phase === 'intended' ? { kind: 'adopt' } : { kind: 'start', member }
}

/** Why etcd ended, as far as something can be done about it. */
export type ExitCause = 'log-lost' | 'removed' | 'membership-changed' | 'unanswered' | 'port-taken'

const SIGNS: ReadonlyArray<readonly [ExitCause, RegExp]> = [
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

export function findExitCause (lastLines: readonly string[]): ExitCause | undefined {
  return SIGNS.find(([, sign]) => lastLines.some(line => sign.test(line)))?.[0]
}

export interface RecoveryPlan {
  /** Whether to decide anew. */
  readonly retry: boolean
  /** Whether its data has to be set aside. */
  readonly moveDataAside: boolean
  readonly phase: MemberPhase
}

/** What to do after etcd ended by itself. */
export function planRecovery (cause: ExitCause | undefined, phase: MemberPhase): RecoveryPlan {
  // `lockkeeper leave` has taken it out.
  if (phase === 'left') return { retry: false, moveDataAside: false, phase }
  switch (cause) {
    // Only a voter is removed on purpose. Any other member was given up by the server, and may ask again.
    case 'removed':
      return phase === 'joined'
        ? { retry: false, moveDataAside: false, phase: 'left' }
        : { retry: true, moveDataAside: true, phase: 'intended' }
    case 'log-lost': return { retry: true, moveDataAside: true, phase }
    // A voter reads the members from its own data, so another start finds the same. The cause is an upgrade from an
    // etcd that did not store promotions.
    case 'membership-changed': return { retry: phase !== 'joined', moveDataAside: false, phase }
    case 'unanswered':
    case 'port-taken': return { retry: true, moveDataAside: false, phase }
    case undefined: return { retry: false, moveDataAside: false, phase }
  }
}
