/** Checks the election's guarantees: in every history of a small group, and in random histories of a large one. */
import type { Random } from '../sim/engine.ts'
import { createWorld, Model, toKey } from './election-world.ts'
import type { Scope, World } from './election-world.ts'

export const ONE_CLUSTER = 'fewer than 2N disks create at most one cluster'
export const NEEDS_N = 'fewer than N disks create none'
export const WITHIN_WINDOW = 'no host decides to found outside the window'
export const KNOWN_CLUSTER = 'a disk that has known a cluster never founds one'
export const NO_RIVAL = 'a host that sees another found does not found too'
export const OBEYS_BLOCKERS = 'no host founds while something disagrees'
export const COMPLETES = 'without a lasting fault, every host ends up in a cluster'
export const REFRESH_HELPS = 'replacing every host in turn ends the wait for a lost founder'

const STEPS_PER_HOST = 25

export interface Exploration {
  readonly stateCount: number
  /** A history that breaks each broken guarantee. */
  readonly broken: ReadonlyMap<string, readonly string[]>
}

/** Lists the guarantees that a step breaks. */
function checkStep (scope: Scope, before: World, after: World): string[] {
  const { expect, blocker, firstSeesAll } = scope
  const founder = after.hosts.find(({ phase }, index) => phase === 'founding' && before.hosts[index]?.phase !== phase)
  const checks: Array<[string, boolean]> = [
    [ONE_CLUSTER, after.clusters > 1 && after.disks < 2 * expect],
    [NEEDS_N, after.clusters > 0 && after.disks < expect],
    [WITHIN_WINDOW, founder !== undefined && after.clock !== 'inside'],
    [KNOWN_CLUSTER, founder?.knowsCluster === true],
    [NO_RIVAL, firstSeesAll === true && after.clusters > 1],
    [OBEYS_BLOCKERS, blocker !== undefined && after.clusters > 0]
  ]
  return checks.filter(([, isBroken]) => isBroken).map(([guarantee]) => guarantee)
}

/** Lists the guarantees that are broken if the faults end now. */
function checkProgress (scope: Scope, model: Model, world: World): string[] {
  if (scope.blocker !== undefined || world.clock !== 'inside' || world.hosts.length < scope.expect) return []
  // Beyond the guarantee, two founders may be elected. If they then see each other, both wait.
  if (world.disks >= 2 * scope.expect && scope.firstSeesAll !== true) return []
  const settled = model.settle(world)
  if (isStuck(settled)) return [COMPLETES]
  const indexes = [...settled.hosts.keys()]
  const survivesRefresh = [indexes, indexes.toReversed()].some(order => {
    return model.refresh(settled, order, 1).clusters === 0 || model.refresh(settled, order, -1).clusters === 0
  })
  return survivesRefresh ? [REFRESH_HELPS] : []
}

/** Reports whether settled hosts wait forever, although none of the faults lasts. */
function isStuck ({ hosts, clusters, hasLoss }: World): boolean {
  if (hosts.every(({ phase }) => phase === 'serving' || phase === 'exited')) return clusters === 0
  if (!hasLoss || hosts.some(({ phase }) => phase === 'serving')) return true
  // A loss lasts only if it took the whole cluster, a disk that was promised, or the last candidate.
  const ballots = hosts.map(({ ballot }) => ballot)
  const diskIds = ballots.map(({ diskId }) => diskId)
  const isPromiseLost = ballots.some(({ promise }) => promise !== undefined && !diskIds.includes(promise))
  return clusters === 0 && !isPromiseLost && ballots.some(({ role }) => role !== 'withdrawn')
}

interface Visit {
  readonly world: World
  readonly label?: string
  readonly previous?: Visit
}

function listLabels ({ label, previous }: Visit): string[] {
  return label === undefined || previous === undefined ? [] : [...listLabels(previous), label]
}

/**
 * Visits every state of a scope, breadth first.
 * @param goal ends the exploration as soon as this guarantee is broken
 */
export function exploreElections (scope: Scope, goal = ''): Exploration {
  const model = new Model(scope)
  const start = createWorld(scope)
  const visits = new Map<string, Visit>([[toKey(start), { world: start }]])
  const broken = new Map<string, string[]>()
  const report = (guarantee: string, visit: Visit): void => {
    if (!broken.has(guarantee)) broken.set(guarantee, listLabels(visit))
  }
  // Iterating over a map also visits what is added to it.
  for (const visit of visits.values()) {
    for (const guarantee of checkProgress(scope, model, visit.world)) report(guarantee, visit)
    if (broken.has(goal)) break
    for (const { label, apply } of visit.world.hosts.flatMap((_, index) => model.listSteps(visit.world, index))) {
      const next = { world: apply(), label, previous: visit }
      if (next.world === visit.world) continue
      for (const guarantee of checkStep(scope, visit.world, next.world)) report(guarantee, next)
      const key = toKey(next.world)
      // Beyond the guarantee, the number of clusters has no bound.
      if (!visits.has(key) && next.world.clusters <= 1) visits.set(key, next)
    }
  }
  return { stateCount: visits.size, broken }
}

/** Takes one random history, in which faults are rare enough for elections to finish. */
export function walkElection (scope: Scope, random: Random): Exploration['broken'] {
  const model = new Model(scope)
  const broken = new Map<string, string[]>()
  const history: string[] = []
  let world = createWorld(scope)
  while (history.length < STEPS_PER_HOST * scope.hosts && broken.size === 0) {
    const { label, apply } = model.pickStep(world, random)
    const next = apply()
    history.push(label)
    for (const guarantee of checkStep(scope, world, next)) broken.set(guarantee, history)
    world = next
    if (history.length % STEPS_PER_HOST !== 0) continue
    for (const guarantee of checkProgress(scope, model, world)) broken.set(guarantee, history)
  }
  return broken
}
