/**
 * Decides whose turn it is to be down, without side effects. See "Turns" in docs/protocol.md.
 *
 * The rule that follows from a turn is in quorum.ts: a member in maintenance counts as down, but never as dead.
 */
import { parseTimestamp } from '../../lib/timestamp.ts'
import { checkChangeInProgress, checkJoinLock } from './changes.ts'
import {
  describeMaintenance, explainStaleView, formatMember, isInMaintenance, listSurvivors, missingVotersSuffix, quorum,
  readyVoters, voters
} from './quorum.ts'
import { mustWait, refuse } from './types.ts'
import type { ClusterView, Maintenance, ObservedMember, Refusal, StoredMaintenance, Wait } from './types.ts'

/** The versions whose servers ignore maintenance, and so would count on the member or remove it. */
const OUTDATED_VERSION = /^0\.[01]\./

export interface TurnRequest extends Pick<Maintenance, 'user' | 'isRestart'> {
  /** Whether the caller accepts that a cluster of one or two voters stops while the member is down. */
  readonly allowOutage: boolean
  /** Set by an installer, whose operator can accept a restart although voters are missing or a member is pending. */
  readonly force?: boolean
}

export type TurnVerdict =
  /** Take the turn while holding the join lock, once the other voters have given their proof. */
  | { readonly kind: 'begin' }
  /** The member restarts within the turn that it has. */
  | { readonly kind: 'pass', readonly turn: StoredMaintenance }
  | Wait
  | Refusal

/**
 * Returns the verdict on a request to take `member` down. The first check that matches decides. An operator who has the
 * turn already is checked again, because another voter may have failed since.
 *
 * A member that looks down gets no shortcut, because it may only be refusing this host's connections.
 * @param ownLockRevision the create revision of the join lock, if the caller holds it
 */
export function decideTurn (
  view: ClusterView, member: ObservedMember, request: TurnRequest, ownLockRevision?: bigint
): TurnVerdict {
  if (view.stale) return explainStaleView(view)
  const { maintenance: turn } = view
  if (request.isRestart === true && turn?.memberId === member.id) return { kind: 'pass', turn }
  const blocker = checkServerVersions(view, request) ??
    checkOutageAccepted(view, member, request) ??
    checkTurn(view, member, request) ??
    checkAlarms(view)
  if (blocker !== undefined) return blocker
  if (request.force === true) return checkJoinLock(view, ownLockRevision) ?? { kind: 'begin' }
  return checkChangeInProgress(view, ownLockRevision) ?? checkMayStop(view, member) ?? { kind: 'begin' }
}

/** Returns a wait unless the other voters keep the quorum without `member`, or could never do so. */
export function checkMayStop (view: ClusterView, member: ObservedMember): Wait | undefined {
  const quorumSize = quorum(voters(view).length)
  if (causesOutage(view, member) || listSurvivors(view, [member]).length >= quorumSize) return undefined
  const summary = `the other voters would not have quorum without ${formatMember(member)}`
  const others = { ...view, members: view.members.filter(({ id }) => id !== member.id) }
  const areEnoughReady = readyVoters(others).length >= quorumSize
  const cause = areEnoughReady ? '; they are not connected to each other' : missingVotersSuffix(others)
  return mustWait('MemberDown', `${summary}${cause}`)
}

/** Reports whether the cluster has too few voters to keep its quorum without `member`, however healthy they are. */
export function causesOutage (view: ClusterView, member: ObservedMember): boolean {
  return !member.isLearner && voters(view).length <= 2
}

/** A restart is exempt, because the upgrade of those servers needs it. */
function checkServerVersions ({ replicas }: ClusterView, { isRestart }: TurnRequest): Refusal | undefined {
  const outdated = replicas.find(({ version }) => OUTDATED_VERSION.test(version))
  if (outdated === undefined || isRestart === true) return undefined
  return refuse('ServerOutdated', `the server at ${outdated.address} runs Lockkeeper ${outdated.version}, which ` +
    'ignores maintenance. Upgrade every server first')
}

function checkOutageAccepted (view: ClusterView, member: ObservedMember, request: TurnRequest): Refusal | undefined {
  if (request.allowOutage || !causesOutage(view, member)) return undefined
  const size = voters(view).length === 1 ? 'one voter' : 'two voters'
  const detail = `the cluster has ${size}, so it has no quorum while ${formatMember(member)} is down`
  return refuse('OutageNotAccepted', detail)
}

/** Allows one turn at a time, with one holder. An operator may take over the turn of the same member's restart. */
function checkTurn (view: ClusterView, member: ObservedMember, { user }: TurnRequest): Wait | undefined {
  const { maintenance: turn } = view
  const isAvailable = isInMaintenance(view, member) && (turn?.isRestart === true || turn?.user === user)
  const description = describeMaintenance(view)
  return isAvailable || description === undefined ? undefined : mustWait('MaintenanceInProgress', description)
}

function checkAlarms ({ alarms }: ClusterView): Wait | undefined {
  return alarms.length === 0 ? undefined : mustWait('Alarm', `etcd has an active ${alarms.join(' and ')} alarm`)
}

export interface EndRequest extends Pick<Maintenance, 'memberId' | 'isRestart'> {
  /** Ends the turn whatever the member's state. For an operator, that includes a restart's turn. */
  readonly force: boolean
  /** Restricts the request to the turn of this holder. */
  readonly holder?: string | undefined
  /** For the history. Defaults to `holder`, or else to the user of this process. */
  readonly user?: string
}

/** What an `end` knows of the moment at which it started. */
export interface EndStart {
  /** The revision of the turn that it read first, or 0 if there was none. */
  readonly modRevision?: bigint | undefined
  /** When it started, in milliseconds since the epoch. Set only if etcd did not respond then. */
  readonly requestedAtMs?: number | undefined
}

export type EndVerdict =
  /** Delete the turn, once the member has given its proof. */
  | { readonly kind: 'end', readonly turn: StoredMaintenance }
  | { readonly kind: 'no-turn' }
  | Wait
  | Refusal

/** Returns the verdict on a request to end a member's turn. It spares a turn that was taken or repeated meanwhile. */
export function decideEnd (view: ClusterView, request: EndRequest, start: EndStart): EndVerdict {
  if (view.stale) return explainStaleView(view)
  const { maintenance: turn } = view
  if (turn?.memberId !== request.memberId) return { kind: 'no-turn' }
  const mayEndKind = request.isRestart === true ? turn.isRestart === true : turn.isRestart !== true || request.force
  if (!mayEndKind) return { kind: 'no-turn' }
  if (request.holder !== undefined && request.holder !== turn.user) {
    return refuse('TurnNotOwned', `the turn belongs to ${turn.user}`)
  }
  if (!isTakenSince(turn, start)) return { kind: 'end', turn }
  return refuse('TurnNotOwned', `${turn.user} took or repeated the turn after this request had started`)
}

/** The clocks of two hosts are compared only if there is no revision. If they differ, a second `end` succeeds. */
function isTakenSince (turn: StoredMaintenance, { modRevision, requestedAtMs }: EndStart): boolean {
  if (modRevision !== undefined) return turn.modRevision !== modRevision
  const takenAtMs = parseTimestamp(turn.repeatedAt ?? turn.since)
  return requestedAtMs !== undefined && takenAtMs !== undefined && takenAtMs > requestedAtMs
}

/** Returns a wait unless the member could count toward the quorum again. */
export function checkCaughtUp (member: ObservedMember): Wait | undefined {
  if (member.ready) return undefined
  const state = member.alive ? 'has not caught up yet' : `is ${member.health}`
  return mustWait('MemberDown', `${formatMember(member)} ${state}`)
}
