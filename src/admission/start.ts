/** Puts the admission core together over a world: one call a replica. */
import type { Gatekeeper } from './responses.ts'
import { startAttendant } from './reconciler.ts'
import { createGatekeeper } from './gatekeeper.ts'
import { createLine } from './state/queue.ts'
import { announce } from './state/replicas.ts'
import { setPause } from './state/pause.ts'
import type { AddressesOf, Result, World } from './ports.ts'
import { endJoins, removeMember } from './removal.ts'
import type { MemberId, Pause, Refusal, ReplicaInfo, Wait } from './rules/types.ts'
import type { Policy } from './rules/policy.ts'
import { keepView } from './view.ts'
import type { Views } from './view.ts'

/** While etcd does not serve, the log says so again: the reason may have changed. */
const REMIND_EVERY_MS = 60_000

export interface Admission {
  readonly gatekeeper: Gatekeeper
  readonly views: Views
  readonly addressesOf: AddressesOf
  /** Takes a member out; undefined when it is gone. */
  removeMember: (id: MemberId, why: string, patienceMs: number) => Promise<Wait | Refusal | undefined>
  /** Ends what a revoked token has begun. */
  endJoins: (tokenId: string) => Promise<void>
  /** Lets nobody new in, at any replica; undefined ends that. */
  setPause: (pause: Pause | undefined) => Promise<Result<void>>
  /** Stops the attendant and gives back all leases; held requests must have been drained before. */
  close: () => Promise<void>
}

/**
 * Resolves after the first reading, whether etcd answered it or not.
 * @param own how this replica announces itself to the others; its ID must be new at every start
 */
export async function startAdmission (world: World, policy: Policy, own: ReplicaInfo): Promise<Admission> {
  const views = keepView(world)
  const announcement = announce(world, own)
  let toldAtMs: number | undefined
  views.onReading(() => {
    const view = views.latest()
    const trouble = views.trouble()
    if (trouble !== undefined && world.clock.now() - (toldAtMs ?? -Infinity) >= REMIND_EVERY_MS) {
      toldAtMs = world.clock.now()
      world.journal.warn({ reason: trouble.reason, why: trouble.detail }, 'nobody can be let in')
    }
    if (trouble === undefined && toldAtMs !== undefined) {
      toldAtMs = undefined
      world.journal.info({}, 'etcd serves again')
    }
    if (view !== undefined) announcement.look(view)
  })
  const core = { world, views, policy, replica: own.id }
  const attendant = startAttendant(core)
  const gatekeeper = createGatekeeper(core, attendant, createLine(world, policy, own.id))
  await views.fresh()
  return {
    gatekeeper,
    views,
    addressesOf: world.addressesOf,
    removeMember: async (id, why, patienceMs) => removeMember(core, id, why, patienceMs),
    endJoins: async tokenId => endJoins(core, tokenId),
    setPause: async pause => setPause(world.store, pause),
    async close () {
      await Promise.all([views.close(), attendant.close(), announcement.close()])
    }
  }
}
