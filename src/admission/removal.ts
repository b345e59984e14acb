/** Removes a member on request: like every change of membership, while holding the slot. */
import { describeOutage } from './responses.ts'
import type { AdmissionContext } from './context.ts'
import { failureToWait } from './failures.ts'
import { revokeLease } from './state/lease.ts'
import { createAdoptedRecord, updateRecord } from './state/records.ts'
import { tryAcquireLock } from './state/join-lock.ts'
import type { JoinLock } from './state/join-lock.ts'
import { isOutcomeUnknown } from './ports.ts'
import { PROBE_TTL_MS } from './rules/observe.ts'
import { findOwner } from './rules/ownership.ts'
import { decideRemoval } from './rules/removal.ts'
import { hexId, isStarted, mustWait } from './rules/types.ts'
import type { ClusterView, MemberId, ObservedMember, Refusal, Wait } from './rules/types.ts'

/** Between tries: etcd refuses until its voters have been connected for 5 s, and while it makes another change. */
const AGAIN_MS = 200

/**
 * @param patienceMs how long to go on where waiting may help
 * @returns what stands in the way; undefined when the member is gone, also when it was before
 */
export async function removeMember (
  core: AdmissionContext, id: MemberId, why: string, patienceMs: number
): Promise<Wait | Refusal | undefined> {
  const { deps: { clock, logger: journal }, views } = core
  const untilMs = clock.now() + patienceMs
  let slot: JoinLock | undefined
  let asked: ObservedMember | undefined
  let isHandedOver = false
  try {
    for (;;) {
      const view = await views.refresh()
      if (view === undefined) return describeOutage(views)
      const member = view.members.find(candidate => candidate.id === id)
      if (member === undefined) {
        if (view.stale) return mustWait('NoQuorum', 'etcd has no quorum')
        if (slot !== undefined) slot.isUnsettled = false
        if (asked !== undefined) {
          journal.step('removed', { node: asked.name, peerUrl: asked.peerUrls[0] ?? '', member: id, message: why })
        }
        return undefined
      }

      /** Undefined after a step: the next look tells what came of it. */
      let answer: Wait | undefined
      const verdict = decideRemoval(view, member, slot?.revision)
      if (verdict.kind === 'refuse') return verdict
      if (verdict.kind === 'wait') answer = verdict
      else if (verdict.kind === 'evict') answer = await haveEvicted(core, member, why)
      else if (slot?.isHeld() === true) {
        if (view.leader !== id || isHandedOver) answer = await removeVoter(core, asked = member, slot)
        else {
          await handOver(core, view, member, slot)
          isHandedOver = true
        }
      } else {
        await slot?.release()
        const taken = await claimSlot(core, member)
        if (taken.ok) slot = taken.value
        else answer = failureToWait(taken.failure)
      }

      if (answer === undefined) continue
      if (clock.now() >= untilMs) return answer
      await clock.sleep(AGAIN_MS)
    }
  } finally {
    await slot?.release()
  }
}

/**
 * For a token that was revoked: its joiners lose their places in the line, and its member is removed unless it has
 * started.
 */
export async function cancelJoins (core: AdmissionContext, tokenId: string): Promise<void> {
  const { deps: world, views } = core
  const view = await views.refresh()
  if (view === undefined) return
  const members = view.members.filter(member => !isStarted(member) && findOwner(view, member)?.tokenId === tokenId)
  const places = view.queue.filter(entry => entry.tokenId === tokenId)
  await Promise.all([
    ...members.map(async member => haveEvicted(core, member, `token ${tokenId} was revoked`)),
    ...places.map(async ({ leaseId }) => revokeLease(world, leaseId))
  ])
}

/** Leaves a note for the attendant of the server that holds the slot. */
async function haveEvicted ({ deps: world }: AdmissionContext, member: ObservedMember, why: string): Promise<Wait> {
  const now = world.clock.date()
  const noted = await updateRecord(world, member.id, record => {
    if (record?.evictingAt !== undefined) return undefined
    return { ...record ?? createAdoptedRecord(member, now), evictingAt: now, dataLost: true, message: why }
  })
  if (!noted.ok) return failureToWait(noted.failure)
  return mustWait('JoinInProgress', `${hexId(member.id)} is being removed`)
}

async function claimSlot (core: AdmissionContext, { id, name, peerUrls }: ObservedMember): ReturnType<typeof tryAcquireLock> {
  const { deps: world, policy, replicaId: replica } = core
  const value = { node: name, peerAddress: peerUrls[0] ?? '', memberId: id, replica, since: world.clock.date() }
  return tryAcquireLock(world, value, policy.lockTtlMs)
}

/**
 * If a leader is removed, the cluster takes no writes until it has elected another one, a second or two. Handing over
 * may take longer, and fail, so the voters are looked at again afterwards.
 */
async function handOver (
  { deps: { membership } }: AdmissionContext, view: ClusterView, leader: ObservedMember, slot: JoinLock
): Promise<void> {
  const heir = view.members.find(({ id, isLearner, health }) =>
    id !== leader.id && !isLearner && health !== 'unreachable')
  if (heir !== undefined) await membership.moveLeader(leader, heir.id, slot.callOptions())
}

async function removeVoter (
  { deps: { membership } }: AdmissionContext, { id }: ObservedMember, slot: JoinLock
): Promise<Wait | undefined> {
  const removed = await membership.remove(id, slot.callOptions(PROBE_TTL_MS))
  slot.isUnsettled = !removed.ok && (slot.isUnsettled || isOutcomeUnknown(removed.failure))
  // After a failure too, the next look tells whether it is gone.
  if (removed.ok) return undefined
  return mustWait('MemberDown', `etcd has not removed ${hexId(id)} yet: ${removed.failure.message}`)
}
