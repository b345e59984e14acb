/** Removes a member on request: like every change of membership, while holding the slot. */
import { whyNoView } from './responses.ts'
import type { Core } from './context.ts'
import { whyFailed } from './failures.ts'
import { revoke } from './state/lease.ts'
import { adoptedRecord, changeRecord } from './state/records.ts'
import { takeSlot } from './state/join-lock.ts'
import type { SlotSession } from './state/join-lock.ts'
import { isOutcomeUnknown } from './ports.ts'
import { FRESH_FOR_MS } from './rules/observe.ts'
import { ownerOf } from './rules/ownership.ts'
import { verdictOnRemoval } from './rules/removal.ts'
import { hexId, isStarted, mustWait } from './rules/types.ts'
import type { ClusterView, MemberId, ObservedMember, Refusal, Wait } from './rules/types.ts'

/** Between tries: etcd refuses until its voters have been connected for 5 s, and while it makes another change. */
const AGAIN_MS = 200

/**
 * @param patienceMs how long to go on where waiting may help
 * @returns what stands in the way; undefined when the member is gone, also when it was before
 */
export async function removeMember (
  core: Core, id: MemberId, why: string, patienceMs: number
): Promise<Wait | Refusal | undefined> {
  const { world: { clock, journal }, views } = core
  const untilMs = clock.now() + patienceMs
  let slot: SlotSession | undefined
  let asked: ObservedMember | undefined
  let isHandedOver = false
  try {
    for (;;) {
      const view = await views.fresh()
      if (view === undefined) return whyNoView(views)
      const member = view.members.find(candidate => candidate.id === id)
      if (member === undefined) {
        if (view.stale) return mustWait('NoQuorum', 'etcd has no quorum')
        if (slot !== undefined) slot.isUnsettled = false
        if (asked !== undefined) {
          journal.step('removed', { node: asked.name, peerUrl: asked.peerUrls[0] ?? '', member: id, why })
        }
        return undefined
      }

      /** Undefined after a step: the next look tells what came of it. */
      let answer: Wait | undefined
      const verdict = verdictOnRemoval(view, member, slot?.revision)
      if (verdict.kind === 'refuse') return verdict
      if (verdict.kind === 'wait') answer = verdict
      else if (verdict.kind === 'evict') answer = await haveEvicted(core, member, why)
      else if (slot?.live() === true) {
        if (view.leader !== id || isHandedOver) answer = await removeVoter(core, asked = member, slot)
        else {
          await handOver(core, view, member, slot)
          isHandedOver = true
        }
      } else {
        await slot?.release()
        const taken = await claimSlot(core, member)
        if (taken.ok) slot = taken.value
        else answer = whyFailed(taken.failure)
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
export async function endJoins (core: Core, tokenId: string): Promise<void> {
  const { world, views } = core
  const view = await views.fresh()
  if (view === undefined) return
  const members = view.members.filter(member => !isStarted(member) && ownerOf(view, member)?.tokenId === tokenId)
  const places = view.line.filter(entry => entry.tokenId === tokenId)
  await Promise.all([
    ...members.map(async member => haveEvicted(core, member, `token ${tokenId} was revoked`)),
    ...places.map(async ({ leaseId }) => revoke(world, leaseId))
  ])
}

/** Leaves a note for the attendant of the server that holds the slot. */
async function haveEvicted ({ world }: Core, member: ObservedMember, why: string): Promise<Wait> {
  const now = world.clock.date()
  const noted = await changeRecord(world, member.id, record => {
    if (record?.evictingAt !== undefined) return undefined
    return { ...record ?? adoptedRecord(member, now), evictingAt: now, dataLost: true, why }
  })
  if (!noted.ok) return whyFailed(noted.failure)
  return mustWait('SlotTaken', `${hexId(member.id)} is being removed`)
}

async function claimSlot (core: Core, { id, name, peerUrls }: ObservedMember): ReturnType<typeof takeSlot> {
  const { world, policy, replica } = core
  const value = { node: name, peerAddress: peerUrls[0] ?? '', memberId: id, replica, since: world.clock.date() }
  return takeSlot(world, value, policy.slotTtlMs)
}

/**
 * If a leader is removed, the cluster takes no writes until it has elected another one, a second or two. Handing over
 * may take longer, and fail, so the voters are looked at again afterwards.
 */
async function handOver (
  { world: { membership } }: Core, view: ClusterView, leader: ObservedMember, slot: SlotSession
): Promise<void> {
  const heir = view.members.find(({ id, isLearner, health }) =>
    id !== leader.id && !isLearner && health !== 'unreachable')
  if (heir !== undefined) await membership.moveLeader(leader, heir.id, slot.callOptions())
}

async function removeVoter (
  { world: { membership } }: Core, { id }: ObservedMember, slot: SlotSession
): Promise<Wait | undefined> {
  const removed = await membership.remove(id, slot.callOptions(FRESH_FOR_MS))
  slot.isUnsettled = !removed.ok && (slot.isUnsettled || isOutcomeUnknown(removed.failure))
  // After a failure too, the next look tells whether it is gone.
  if (removed.ok) return undefined
  return mustWait('MemberDown', `etcd has not removed ${hexId(id)} yet: ${removed.failure.message}`)
}
