/**
 * Decides whose turn it is to be down, without side effects. See "Maintenance" in docs/protocol.md.
 *
 * The rule that follows from a turn is in quorum.ts: a member in maintenance counts as down, but never as dead.
 */
import { isPending } from '../../lib/etcd.ts'
import {
  describeMaintenance, explainStaleView, formatJoiner, formatMember, isInMaintenance, keepsQuorumWithout,
  missingVotersSuffix, pendingMembers, quorum, readyVoters, voters
} from './quorum.ts'
import { mustWait, refuse } from './types.ts'
import type { ClusterView, ObservedMember, Refusal, Wait } from './types.ts'
import { checkLockedOperation } from './verdict.ts'

/** The versions whose servers ignore maintenance, and so would count on the member or remove it. */
const OUTDATED_VERSION = /^0\.[01]\./

export type MaintenanceVerdict =
  /** Begin while holding the join lock, once the other voters have given their proof. */
  | { readonly kind: 'begin' }
  /** The member is down already, so its turn changes nothing, and needs neither the lock nor a proof. */
  | { readonly kind: 'begin-at-once' }
  | Wait
  | Refusal

export interface MaintenanceContext {
  /** Whether the operator accepts that a cluster of one or two voters stops while the member is down. */
  readonly allowOutage: boolean
  /** The create revision of the join lock, if the caller holds it. */
  readonly ownLockRevision?: bigint | undefined
}

/**
 * Returns the verdict on a request to take `member` down. The first check that matches decides. A member that has the
 * turn already is checked again, because another voter may have failed since.
 */
export function decideMaintenance (
  view: ClusterView, member: ObservedMember, { allowOutage, ownLockRevision }: MaintenanceContext
): MaintenanceVerdict {
  if (view.stale) return explainStaleView(view)
  const blocker = checkServerVersions(view) ?? checkTurn(view, member)
  if (blocker !== undefined) return blocker
  // The holder of a lock in the member's name may be about to remove it. A pending member is about to be promoted or
  // evicted even while the lock is free, because the next server adopts it.
  const isChanging = view.lock?.value.node === member.name || isPending(member)
  if (member.health === 'down' && !isChanging) return { kind: 'begin-at-once' }
  return checkOutageAccepted(view, member, allowOutage) ??
    checkAlarms(view) ??
    checkMembershipChange(view, ownLockRevision) ??
    checkOtherVoters(view, member) ??
    { kind: 'begin' }
}

/** Reports whether the cluster has too few voters to keep its quorum without `member`, however healthy they are. */
export function causesOutage (view: ClusterView, member: ObservedMember): boolean {
  return !member.isLearner && voters(view).length <= 2
}

/** Returns a wait unless the member could count toward the quorum again. */
export function checkCaughtUp (member: ObservedMember): Wait | undefined {
  if (member.ready) return undefined
  const state = member.alive ? 'has not caught up yet' : `is ${member.health}`
  return mustWait('MemberDown', `${formatMember(member)} ${state}`)
}

function checkServerVersions ({ replicas }: ClusterView): Refusal | undefined {
  const outdated = replicas.find(({ version }) => OUTDATED_VERSION.test(version))
  if (outdated === undefined) return undefined
  return refuse('ServerOutdated', `the server at ${outdated.address} runs Lockkeeper ${outdated.version}, which ` +
    'ignores maintenance. Upgrade every server first')
}

/** Allows one member at a time to be down, whether for maintenance or for an installer's restart. */
function checkTurn (view: ClusterView, member: ObservedMember): Wait | undefined {
  const maintenance = describeMaintenance(view)
  if (maintenance !== undefined && !isInMaintenance(view, member)) return mustWait('MaintenanceInProgress', maintenance)
  if (view.restartingHost === undefined) return undefined
  return mustWait('MaintenanceInProgress', `an installer on ${view.restartingHost} is restarting its member`)
}

function checkOutageAccepted (view: ClusterView, member: ObservedMember, allowOutage: boolean): Refusal | undefined {
  if (allowOutage || !causesOutage(view, member)) return undefined
  const size = voters(view).length === 1 ? 'one voter' : 'two voters'
  const detail = `the cluster has ${size}, so it has no quorum while ${formatMember(member)} is down`
  return refuse('OutageNotAccepted', detail)
}

function checkAlarms ({ alarms }: ClusterView): Wait | undefined {
  return alarms.length === 0 ? undefined : mustWait('Alarm', `etcd has an active ${alarms.join(' and ')} alarm`)
}

/** A promotion or a removal changes the size of the quorum, and may count on this member. */
function checkMembershipChange (view: ClusterView, ownLockRevision: bigint | undefined): Wait | undefined {
  const [pending] = pendingMembers(view)
  if (pending !== undefined) return mustWait('JoinInProgress', `${formatJoiner(view, pending)} is joining`)
  if (view.lock === undefined || view.lock.createRevision === ownLockRevision) return undefined
  return checkLockedOperation(view) ?? mustWait('JoinInProgress', `${view.lock.value.node} is joining or leaving`)
}

function checkOtherVoters (view: ClusterView, member: ObservedMember): Wait | undefined {
  if (causesOutage(view, member) || keepsQuorumWithout(view, member)) return undefined
  const summary = `the other voters would not have quorum without ${formatMember(member)}`
  const others = { ...view, members: view.members.filter(({ id }) => id !== member.id) }
  const areEnoughReady = readyVoters(others).length >= quorum(voters(view).length)
  const cause = areEnoughReady ? '; they are not connected to each other' : missingVotersSuffix(others)
  return mustWait('MemberDown', `${summary}${cause}`)
}
