/** Decides how long a restart waits for its turn, without side effects. It waits only where that can help. */
import type { Member } from '../../lib/etcd.ts'
import { isInMaintenance, pendingMembers } from './quorum.ts'
import type { ClusterView, Wait } from './types.ts'

/** Outlasts the start of a voter, or an overload. */
const DEGRADED_MS = 30_000
/** Outlasts an election, which must not be taken for an outage. */
const ELECTION_MS = 3_000

/**
 * What blocks a restart.
 * - restart, operator: another member's turn of that kind.
 * - change: a join, a removal or a defragmentation.
 * - degraded: a voter that the quorum needs is missing, etcd is slow, or no server is completing a join.
 * - outage: this host has no quorum, or no connection to etcd.
 * - lasting: whatever only an operator can repair.
 */
export type BlockerKind = 'restart' | 'operator' | 'change' | 'degraded' | 'outage' | 'lasting'

/** How long to wait for each kind of blocker, in milliseconds. */
export type WaitLimits = Readonly<Record<BlockerKind, number>>

/** A restart's wait so far. */
export interface RestartWait {
  /** Whether another member has had the turn. */
  readonly followsTurn: boolean
  /** The time that each kind of blocker has taken. */
  readonly spentMs: Readonly<Partial<Record<BlockerKind, number>>>
}

export const NO_WAIT: RestartWait = { followsTurn: false, spentMs: {} }

/** Reports whether a restart of the member has the turn. That is routine, so its state is no problem meanwhile. */
export function isRestarting (view: ClusterView, member: Pick<Member, 'id'>): boolean {
  return isInMaintenance(view, member) && view.maintenance?.isRestart === true
}

/** Classifies the reason for which a restart has got no turn. */
export function classifyBlocker ({ reason }: Wait, view: ClusterView | undefined): BlockerKind {
  if (reason === 'MaintenanceInProgress') return view?.maintenance?.isRestart === true ? 'restart' : 'operator'
  if (reason === 'JoinInProgress' || reason === 'Defragmenting') {
    const isAbandoned = view !== undefined && view.lock === undefined && pendingMembers(view).length > 0
    return isAbandoned ? 'degraded' : 'change'
  }
  if (reason === 'MemberDown' || reason === 'QuorumUnknown' || reason === 'EtcdBusy') return 'degraded'
  return reason === 'NoQuorum' || reason === 'EtcdUnreachable' ? 'outage' : 'lasting'
}

/** Returns the limits for a restart or a reboot under systemd, which cannot be canceled. */
export function limitUnitWait (turnTimeoutMs: number, { followsTurn }: RestartWait): WaitLimits {
  return {
    restart: Infinity,
    operator: turnTimeoutMs,
    change: Infinity,
    degraded: DEGRADED_MS,
    outage: followsTurn ? DEGRADED_MS : ELECTION_MS,
    lasting: 0
  }
}

/** Returns the limits for an installer, which asks its operator instead of continuing. */
export function limitInstallerWait ({ followsTurn }: RestartWait): WaitLimits {
  return {
    restart: Infinity,
    operator: Infinity,
    change: Infinity,
    degraded: followsTurn ? DEGRADED_MS : ELECTION_MS,
    // With two voters, the other host's restart is an outage, and hides its turn.
    outage: DEGRADED_MS,
    lasting: 0
  }
}

/** Adds the time of one attempt to a wait. After another member's turn, the cluster gets new time to settle. */
export function extendWait (wait: RestartWait, kind: BlockerKind, elapsedMs: number): RestartWait {
  const spentMs = { ...wait.spentMs, [kind]: (wait.spentMs[kind] ?? 0) + elapsedMs }
  const isTurn = kind === 'restart' || kind === 'operator'
  return isTurn ? { followsTurn: true, spentMs: { ...spentMs, degraded: 0, outage: 0 } } : { ...wait, spentMs }
}
