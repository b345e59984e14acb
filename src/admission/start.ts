/** Puts the admission core together over a world: one call a replica. */
import type { Gatekeeper } from './responses.ts'
import { startReconciler } from './reconciler.ts'
import { createGatekeeper } from './gatekeeper.ts'
import { createQueue } from './state/queue.ts'
import { announce } from './state/replicas.ts'
import { setPause } from './state/pause.ts'
import type { HostResolver, EtcdResult, AdmissionDeps } from './ports.ts'
import { cancelJoins, removeMember } from './removal.ts'
import type { MemberId, Pause, Refusal, ReplicaInfo, Wait } from './rules/types.ts'
import type { Policy } from './rules/policy.ts'
import { startViewCache } from './view.ts'
import type { ViewCache } from './view.ts'

/** While etcd does not serve, the log says so again: the reason may have changed. */
const REMIND_EVERY_MS = 60_000

export interface AdmissionService {
  readonly gatekeeper: Gatekeeper
  readonly views: ViewCache
  readonly resolveHost: HostResolver
  /** Takes a member out; undefined when it is gone. */
  removeMember: (id: MemberId, why: string, patienceMs: number) => Promise<Wait | Refusal | undefined>
  /** Ends what a revoked token has begun. */
  cancelJoins: (tokenId: string) => Promise<void>
  /** Lets nobody new in, at any replica; undefined ends that. */
  setPause: (pause: Pause | undefined) => Promise<EtcdResult<void>>
  /** Stops the attendant and gives back all leases; held requests must have been drained before. */
  close: () => Promise<void>
}

/**
 * Resolves after the first reading, whether etcd answered it or not.
 * @param own how this replica announces itself to the others; its ID must be new at every start
 */
export async function startAdmission (world: AdmissionDeps, policy: Policy, own: ReplicaInfo): Promise<AdmissionService> {
  const views = startViewCache(world)
  const announcement = announce(world, own)
  let toldAtMs: number | undefined
  views.onRefresh(() => {
    const view = views.latest()
    const trouble = views.outage()
    if (trouble !== undefined && world.clock.now() - (toldAtMs ?? -Infinity) >= REMIND_EVERY_MS) {
      toldAtMs = world.clock.now()
      world.logger.warn({ reason: trouble.reason, message: trouble.detail }, 'nobody can be let in')
    }
    if (trouble === undefined && toldAtMs !== undefined) {
      toldAtMs = undefined
      world.logger.info({}, 'etcd serves again')
    }
    if (view !== undefined) announcement.look(view)
  })
  const core = { deps: world, views, policy, replicaId: own.id }
  const attendant = startReconciler(core)
  const gatekeeper = createGatekeeper(core, attendant, createQueue(world, policy, own.id))
  await views.refresh()
  return {
    gatekeeper,
    views,
    resolveHost: world.resolveHost,
    removeMember: async (id, why, patienceMs) => removeMember(core, id, why, patienceMs),
    cancelJoins: async tokenId => cancelJoins(core, tokenId),
    setPause: async pause => setPause(world.store, pause),
    async close () {
      await Promise.all([views.close(), attendant.close(), announcement.close()])
    }
  }
}
