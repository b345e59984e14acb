/**
 * The joiner's decisions, as pure functions. etcd's data takes precedence over the state file, other leftover files are
 * ignored, and no decision bootstraps a cluster.
 */
import { findFatalMessage } from '../etcd/spawn.ts'
import type { ExitCause } from '../events.ts'
import { isAdmitted } from '../state/member-file.ts'
import type { AdmittedMember, MemberFile, MemberPhase } from '../state/member-file.ts'
import { isOutOfSpaceError } from '../storage/disk.ts'

export type NextStep =
  | { readonly kind: 'start', readonly member: AdmittedMember }
  /** etcd data exists without a recorded membership: another tool ran the member, or the state file was lost. */
  | { readonly kind: 'adopt' }
  /** Request a membership. `dataLost` is the hexadecimal ID of the former member whose data was lost. */
  | { readonly kind: 'request', readonly dataLost: string | undefined }
  | { readonly kind: 'refuse', readonly message: string }

/**
 * Decides how to proceed from the state on disk.
 * @param hasWal only a WAL proves that a member was initialized: etcd creates `snap/db` before it contacts the cluster
 */
export function decideNextStep (hasWal: boolean, member: MemberFile | undefined): NextStep {
  if (!isAdmitted(member)) return hasWal ? { kind: 'adopt' } : { kind: 'request', dataLost: undefined }
  const { node, phase, memberId } = member
  if (phase === 'left') return { kind: 'refuse', message: `${node} left its cluster or was removed from it` }
  if (hasWal) return { kind: 'start', member }
  const hadData = phase === 'started' || phase === 'joined'
  return { kind: 'request', dataLost: hadData ? memberId : undefined }
}

const EXIT_PATTERNS: ReadonlyArray<readonly [ExitCause, RegExp]> = [
  // etcd started on an empty disk with an ID that had acknowledged log entries. It now panics on every start.
  ['RaftLogLost', /tocommit\(\d+\) is out of range/],
  // A member was added or removed between the join response and etcd's start.
  ['MembershipChanged', /member count is unequal|no match found for existing member/],
  ['MembershipChanged', /unmatched member while checking PeerURLs|too many learner members in cluster/],
  // etcd allows each peer about a second to return the member list, which may be too short for a busy machine.
  ['PeerUnreachable', /cannot fetch cluster info from peer urls/],
  ['PeerUnreachable', /could not retrieve cluster information from the given URLs/],
  // The next attempt picks a different client port. A process that holds the peer port may be about to exit.
  ['PortInUse', /bind: address already in use/],
  // The address was missing when etcd started, but is back by now.
  ['AddressMissing', /bind: cannot assign requested address/]
]

/**
 * Classifies an etcd exit by its fatal message. Other log lines do not count, because they can quote a key or a TLS
 * server name that any client chose. Returns undefined if the cause is not recognized.
 */
export function findExitCause (lastLines: readonly string[]): ExitCause | undefined {
  const message = findFatalMessage(lastLines) ?? ''
  return EXIT_PATTERNS.find(([, pattern]) => pattern.test(message))?.[0]
}

export interface RecoveryPlan {
  readonly retry: boolean
  readonly moveDataAside: boolean
  /** The phase to record in the state file. */
  readonly phase: MemberPhase
}

/** Decides how to recover after etcd exits unexpectedly. */
export function planRecovery (cause: ExitCause, phase: MemberPhase): RecoveryPlan {
  switch (cause) {
    case 'MemberRemoved':
      // Removing a voter is always deliberate. A pending member was evicted by the server and may rejoin.
      return phase === 'joined'
        ? { retry: false, moveDataAside: false, phase: 'left' }
        : { retry: true, moveDataAside: true, phase: 'intended' }
    case 'RaftLogLost':
      return { retry: true, moveDataAside: true, phase }
    case 'MembershipChanged':
      // A voter reads the member list from local data, so a retry would fail the same way. This happens after an
      // upgrade from an etcd version that did not persist promotions.
      return { retry: phase !== 'joined', moveDataAside: false, phase }
    case 'PeerUnreachable':
    case 'PortInUse':
    case 'AddressMissing':
    case 'SettingsFailed':
      return { retry: true, moveDataAside: false, phase }
  }
}

/** Reports whether etcd's last lines show that its disk, or its user's disk quota, is full. */
export function isOutOfSpace (lastLines: readonly string[]): boolean {
  return lastLines.some(isOutOfSpaceError)
}
