/**
 * Lets one joiner in: takes the slot, looks again while holding it, adds a learner, and writes it down. In the end the
 * slot goes to the attendant with the new member, or is given back.
 */
import { describeOutage } from './responses.ts'
import type { HoldOptions } from './responses.ts'
import type { ActiveJoin } from './reconciler.ts'
import type { AdmissionContext } from './context.ts'
import { failureToWait } from './failures.ts'
import { checkJoinerAddress } from './reachability.ts'
import { updateRecord } from './state/records.ts'
import { DELETE_PENDING_OWNER, tryAcquireLock } from './state/join-lock.ts'
import type { JoinLock } from './state/join-lock.ts'
import { isOutcomeUnknown } from './ports.ts'
import type { EtcdFailure } from './ports.ts'
import { PROBE_TTL_MS } from './rules/observe.ts'
import { missingVoters } from './rules/quorum.ts'
import { hexId, isStarted, refuse, mustWait } from './rules/types.ts'
import type { ClusterView, JoinRecord, JoinRequest, MemberId, Owner, Refusal, Wait } from './rules/types.ts'
import { missingVotersSuffix } from './rules/verdict.ts'
import type { Verdict } from './rules/verdict.ts'

/** etcd's settling rule takes 5 s: after this time something else is in the way. */
const SETTLED_MS = 6_000
/** Between tries when etcd refuses a MemberAdd as "unhealthy cluster": only time changes that. */
const SETTLING_RETRY_MS = 100
/** How long to wait until a dead voter is removed. */
const REMOVAL_MS = 3_000
/** How long to go on adding a member once the one that it replaces is removed: etcd's own rule takes 5 s. */
const REPLACE_MS = 30_000
/**
 * A member ID is a hash of peer URL and wall-clock seconds (etcd 3.4 to 3.7): added again within the second of its
 * removal it gets the ID that has just been removed for ever, and MemberAdd answers "member not found".
 */
const NEXT_SECOND_MS = 1_100

/** For what goes on although the client has hung up. */
const NEVER = new AbortController().signal

/** One request while it is being dealt with. */
export interface RequestContext extends Pick<HoldOptions, 'redeemToken'> {
  /** Its peer URL is spelt as in the member list, if it is there: `matchSpelling` sees to that. */
  request: JoinRequest
  /** RFC 3339. */
  readonly requestedAt: string
  /** Aborts when nobody waits for the answer any more: a MemberAdd that was not sent yet is not sent then. */
  readonly signal: AbortSignal
  /** True while the request may still be held. */
  canWait: () => boolean
  /** False once this server shuts down. */
  isServed: () => boolean
  /** Looks again whether a member has the joiner's address in another spelling: it may have been let in meanwhile. */
  matchSpelling: (view: ClusterView | undefined) => Promise<void>
  evaluate: (view: ClusterView, ownSlot?: bigint) => Verdict
}

/** A joiner whose turn it is, and the slot that is held for it. */
interface Turn {
  readonly core: AdmissionContext
  readonly visit: RequestContext
  readonly slot: JoinLock
}

/** @returns the member that was added, for the attendant; or why there is none */
export async function admit (core: AdmissionContext, visit: RequestContext): Promise<ActiveJoin | Wait | Refusal> {
  const { deps: world, policy, replicaId: replica } = core
  const { node, peerAddress } = visit.request
  const beganAtMs = world.clock.now()
  const newcomer = { ...ownerIn(visit.request), peerAddress }
  const value = { ...newcomer, replica, since: world.clock.date() }
  const taken = await tryAcquireLock(world, value, policy.lockTtlMs, newcomer)
  if (!taken.ok) return failureToWait(taken.failure)
  if (taken.value === undefined) return mustWait('JoinInProgress', 'another controller was faster')
  const slot = taken.value
  let added: MemberId | Wait | Refusal | undefined
  try {
    added = await makeRoomAndAdd({ core, visit, slot })
    if (typeof added === 'object') return added
    const { peerUrl } = visit.request
    world.logger.step('admitted', { node, peerUrl, member: added })
    return { slot, memberId: added, node, peerUrl, beganAtMs }
  } finally {
    if (typeof added !== 'string') await slot.release()
  }
}

function ownerIn ({ node, token, secretHash }: JoinRequest): Owner {
  return { node, tokenId: token?.id, secretHash }
}

async function makeRoomAndAdd (turn: Turn): Promise<MemberId | Wait | Refusal> {
  const { core: { views, deps: { clock } }, visit, slot } = turn
  const tokenRefusal = await visit.redeemToken?.(true)
  if (tokenRefusal !== undefined) return tokenRefusal
  // Judged again right before anything is changed.
  const view = await views.refresh()
  if (view === undefined) return describeOutage(views)
  await visit.matchSpelling(view)
  const verdict = visit.evaluate(view, slot.revision)
  if (verdict.kind !== 'admit' && verdict.kind !== 'replace') return otherwise(verdict)
  if (visit.signal.aborted) return mustWait('JoinInProgress', 'nobody waits for the answer any more')
  const check = await checkJoinerAddress(turn.core.deps, visit.request, view)
  if (check.kind !== 'passed') return check
  const { verifiedAddresses } = check
  if (verdict.kind === 'admit') return addAndNote(turn, view, { verifiedAddresses })

  // Once the old member is removed the new one is added in any case, also when the client has hung up.
  const untilMs = clock.now() + REPLACE_MS
  const mayWait = (): boolean => visit.isServed() && clock.now() < untilMs
  const rest = { ...turn, visit: { ...visit, signal: NEVER, canWait: mayWait } }
  return await remove(rest, verdict.remove) ?? addAndNote(rest, view, { verifiedAddresses, replaces: verdict.remove })
}

/** Removes the dead voter whose place is wanted, and waits until its ID cannot come back. */
async function remove (
  { core: { deps: world, views }, visit, slot }: Turn, dead: MemberId
): Promise<Wait | Refusal | undefined> {
  const { clock, logger: journal, membership } = world
  // The look for the joiner has taken up to a second, and the others must be a quorum without the dead one now.
  const latest = await views.refresh()
  if (latest === undefined) return describeOutage(views)
  const verdict = visit.evaluate(latest, slot.revision)
  if (verdict.kind !== 'replace' || verdict.remove !== dead) return otherwise(verdict)
  if (!slot.isHeld()) return mustWait('JoinInProgress', 'the slot was lost')
  journal.step('replaced', { node: visit.request.node, peerUrl: visit.request.peerUrl, member: dead })
  const removed = await membership.remove(dead, slot.callOptions(PROBE_TTL_MS))
  slot.isUnsettled = !removed.ok && isOutcomeUnknown(removed.failure)
  const untilMs = clock.now() + REMOVAL_MS
  while (slot.isHeld()) {
    const view = await views.refresh()
    if (view?.members.some(member => member.id === dead) === false && !view.stale) {
      slot.isUnsettled = false
      await clock.sleep(NEXT_SECOND_MS, slot.signal)
      return undefined
    }
    if (!removed.ok && !isOutcomeUnknown(removed.failure)) {
      return mustWait('MemberDown', `etcd refuses to remove ${hexId(dead)}: ${removed.failure.message}`)
    }
    if (!visit.canWait() || clock.now() >= untilMs) break
    await clock.sleep(SETTLING_RETRY_MS, slot.signal)
  }
  return mustWait('MemberDown', `the former member ${hexId(dead)} is being removed`)
}

/** Adds the learner and writes its join record. */
async function addAndNote (
  turn: Turn, view: ClusterView, details: Pick<JoinRecord, 'verifiedAddresses' | 'replaces'>
): Promise<MemberId | Wait | Refusal> {
  const { core: { deps: world }, visit, slot } = turn
  const added = await add(turn)
  if (typeof added === 'object') return added
  // Only now: a joiner that etcd has refused has used up nothing. The slot keeps others from using it meanwhile.
  const refusal = await visit.redeemToken?.(false)
  const { node, peerAddress } = visit.request
  const waited = view.queue.find(entry => entry.node === node && entry.peerAddress === peerAddress)
  const addedAt = world.clock.date()
  // If this fails, whichever server adopts the member does it.
  await updateRecord(world, added, before => ({
    ...before,
    ...ownerIn(visit.request),
    memberId: added,
    peerAddress,
    origin: 'request',
    requestedAt: waited?.since ?? visit.requestedAt,
    addedAt,
    ...details,
    // Its token has expired or been revoked while etcd settled. Its secret would get it a certificate all the same.
    ...refusal?.kind === 'refuse' ? { evictingAt: addedAt, message: refusal.detail, secretHash: undefined } : {}
  }), slot.guard, [slot.note(added), DELETE_PENDING_OWNER])
  return added
}

/** Tries again only what etcd has surely refused, or what the member list shows not to have been done. */
async function add ({ core, visit, slot }: Turn): Promise<MemberId | Wait | Refusal> {
  const { deps: { clock, membership }, views } = core
  const { peerUrl } = visit.request
  const sinceMs = clock.now()
  for (;;) {
    if (visit.signal.aborted) return mustWait('JoinInProgress', 'nobody waits for the answer any more')
    if (!slot.isHeld()) return mustWait('JoinInProgress', 'the slot was lost')
    const added = await membership.addLearner(peerUrl, slot.callOptions())
    // Once its outcome was unknown, only the member in the list settles that.
    slot.isUnsettled = !added.ok && (slot.isUnsettled || isOutcomeUnknown(added.failure))
    if (added.ok) return added.value
    const { kind, message } = added.failure
    if (kind === 'invalid') return refuse('BadPeerAddress', `etcd does not accept ${peerUrl}: ${message}`)
    if (kind === 'auth') return failureToWait(added.failure)
    const isIdTaken = kind === 'member-not-found' || kind === 'member-id-exists'
    await clock.sleep(isIdTaken ? NEXT_SECOND_MS : SETTLING_RETRY_MS, slot.signal)

    // Read after the pause: this process may have been frozen in it. Unless etcd has refused, only the list tells
    // whether the member was added.
    const isRefused = kind === 'unhealthy' || kind === 'not-enough-started' || kind === 'overloaded'
    const view = isRefused ? views.latest() : await views.refresh()
    if (view === undefined) return describeOutage(views)
    const verdict = visit.evaluate(view, slot.revision)
    if (verdict.kind === 'resume' && isUnstartedLearner(view, verdict.member)) {
      slot.isUnsettled = false
      return verdict.member
    }
    if (verdict.kind !== 'admit') return otherwise(verdict)
    // Give the slot back instead of waiting: the missing voter may need it to join again.
    const isVoterMissing = isRefused && kind !== 'overloaded' && missingVoters(view).length > 0
    if (!visit.canWait() || isVoterMissing) return whyNotAdded(added.failure, view, clock.now() - sinceMs)
  }
}

function isUnstartedLearner (view: ClusterView, id: MemberId): boolean {
  return view.members.some(member => member.id === id && member.isLearner && !isStarted(member))
}

function whyNotAdded (failure: EtcdFailure, view: ClusterView, triedForMs: number): Wait {
  const { kind, message } = failure
  if (kind === 'overloaded' || kind === 'never-sent') return failureToWait(failure)
  if (kind !== 'unhealthy' && kind !== 'not-enough-started') {
    return mustWait('EtcdBusy', `etcd has not added the member in time: ${message}`)
  }
  if (missingVoters(view).length > 0) {
    return mustWait('MemberDown', `etcd accepts no new member (${message})${missingVotersSuffix(view)}`)
  }
  if (triedForMs <= SETTLED_MS) {
    return mustWait('Stabilizing', `etcd accepts no new member until its voters were connected for 5 s (${message})`)
  }
  return mustWait('MemberDown', 'etcd accepts no new member, because a voter is not connected to the others ' +
    `(${message}); this server reaches them all, so read their logs`)
}

function otherwise (verdict: Verdict): Wait | Refusal {
  if (verdict.kind === 'wait' || verdict.kind === 'refuse') return verdict
  return mustWait('JoinInProgress', 'the membership changed a moment ago')
}
