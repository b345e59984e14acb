/** What happens in a run besides chance: made from a seed, and cut down when a run fails. */
import type { UnaryCalls } from '../../src/etcd/client/endpoint.ts'
import { Random } from './engine.ts'
import type { Mishap, Trap } from './endpoint.ts'
import type { JoinerPlan, Manner, Start } from './joiner.ts'

/** When a joiner's etcd has just started, and is about to be promoted, the servers stand still, or it dies, or both. */
export interface Ambush {
  readonly host: string
  /** A server has looked at it so many times, and is about to read what it saw. */
  readonly looks: number
  readonly afterMs: number
  /** For how long no voter reaches it; the servers do. */
  readonly cutOffMs: number
  /** For how long the servers stand still. */
  readonly freezeMs: number
  /** For how long it is down. */
  readonly downMs: number
  readonly isDataLost: boolean
}

export type Fault = { readonly atMs: number, readonly ms: number } & (
  | { readonly kind: 'crash' | 'stop' | 'freeze', readonly server: string }
  | { readonly kind: 'kill-etcd' | 'freeze-joiner' | 'remove', readonly host: string }
  | { readonly kind: 'cut-power', readonly host: string, readonly disk: 'kept' | 'lost' | 'data-lost' }
  | { readonly kind: 'cut-way', readonly from: string, readonly to: string }
)

export interface Plan {
  readonly seed: number
  /** How many there are at the beginning. */
  readonly voters: number
  readonly servers: number
  /** Each server uses the etcd on one host, not all. */
  readonly hasOwnEndpoint: boolean
  readonly requiresAllVoters: boolean
  readonly hasClientUrls: boolean
  /** As etcd's flag since 3.6; before, there can only be one. */
  readonly maxLearners: number
  readonly firstIndex: number
  readonly settlingMs: number
  readonly loadingMs: readonly [number, number]
  readonly latencyMs: readonly [number, number]
  /** How often a message is lost or late. */
  readonly mishapRate: number
  /** From when on nothing fails any more. */
  readonly healAtMs: number
  readonly joiners: readonly JoinerPlan[]
  readonly faults: readonly Fault[]
  readonly traps: readonly Trap[]
  readonly ambushes: readonly Ambush[]
}

const MANNERS: readonly Manner[] = ['steady', 'steady', 'steady', 'k0s', 'hasty', 'double']
const STARTS: readonly Start[] = ['never', 'loops', 'gives-back']
const TRAPPED: ReadonlyArray<keyof UnaryCalls> = [
  'Cluster.MemberAdd', 'Cluster.MemberAdd', 'Cluster.MemberPromote', 'Cluster.MemberPromote', 'Cluster.MemberRemove',
  'Lease.LeaseGrant', 'Lease.LeaseRevoke', 'KV.Txn'
]
const MISHAPS: readonly Mishap[] = [
  'crash-before', 'crash-after', 'freeze-before', 'freeze-after', 'lose-request', 'lose-reply', 'lose-reply', 'slow',
  'late'
]
const FAULTS: ReadonlyArray<Fault['kind']> = [
  'crash', 'stop', 'freeze', 'freeze', 'kill-etcd', 'kill-etcd', 'freeze-joiner', 'cut-power', 'cut-power', 'cut-way',
  'cut-way', 'cut-way', 'remove'
]

export function planFor (seed: number): Plan {
  const random = new Random(seed)
  const voters = random.pick([1, 2, 3, 3, 4])
  const servers = random.integer(1, 3)
  const healAtMs = random.integer(3, 20) * 1_000
  const isCalm = random.chance(0.15)
  const joiners = joinersFor(random, healAtMs)
  const names = {
    servers: Array.from({ length: servers }, (_, at) => `s${at + 1}`),
    hosts: [...Array.from({ length: voters }, (_, at) => `v${at + 1}`), ...joiners.map(({ host }) => host)]
  }
  return {
    seed,
    voters,
    servers,
    hasOwnEndpoint: random.chance(0.3),
    requiresAllVoters: random.chance(0.5),
    hasClientUrls: random.chance(0.8),
    maxLearners: random.pick([1, 3]),
    firstIndex: random.pick([12, 60, 5_000]),
    // Most of a run would be waiting otherwise.
    settlingMs: random.pick([500, 500, 5_000]),
    loadingMs: random.chance(0.15) ? [1_000, 16_000] : [50, 800],
    latencyMs: random.chance(0.2) ? [1, 60] : [0.2, 2],
    mishapRate: isCalm || random.chance(0.4) ? 0 : random.pick([0.002, 0.01, 0.04]),
    healAtMs,
    joiners,
    faults: Array.from({ length: isCalm ? 0 : random.integer(1, 12) }, () => faultFor(random, healAtMs, names)),
    traps: Array.from({ length: isCalm ? 0 : random.integer(0, 4) }, () => ({
      server: random.pick(names.servers),
      call: random.pick(TRAPPED),
      nth: random.chance(0.7) ? random.integer(1, 4) : random.integer(5, 60),
      mishap: random.pick(MISHAPS),
      ms: random.pick([random.between(100, 3_000), random.between(2_000, 8_000)])
    })),
    ambushes: isCalm
      ? []
      : joiners.filter(() => random.chance(0.25)).map(({ host }) => ({
          host,
          looks: random.chance(0.4) ? random.integer(1, 4) : 0,
          afterMs: random.chance(0.3) ? 0 : random.between(0, 60),
          cutOffMs: random.chance(0.2) ? random.between(3_000, 12_000) : 0,
          freezeMs: random.chance(0.5) ? random.between(20, 8_000) : 0,
          downMs: random.pick([0, random.between(100, 3_000), random.between(2_000, 15_000)]),
          isDataLost: random.chance(0.2)
        }))
  }
}

function joinersFor (random: Random, healAtMs: number): JoinerPlan[] {
  const comeTogether = random.chance(0.5)
  return Array.from({ length: random.integer(2, 5) }, (_, at) => {
    const host = `j${at + 1}`
    const mistake = at > 0 && random.chance(0.08) ? random.pick(['name', 'url', 'both'] as const) : undefined
    return {
      host,
      node: mistake === 'name' || mistake === 'both' ? 'j1' : host,
      urlOf: mistake === 'url' || mistake === 'both' ? 'j1' : host,
      comesAtMs: comeTogether ? random.between(0, 300) : random.between(0, healAtMs * 0.8),
      manner: random.pick(MANNERS),
      startsAfterMs: random.chance(0.15) ? random.between(2_000, 20_000) : random.between(20, 1_500),
      start: at > 0 && mistake === undefined && random.chance(0.15) ? random.pick(STARTS) : 'yes'
    }
  })
}

function faultFor (
  random: Random, healAtMs: number, { servers, hosts }: { readonly servers: string[], readonly hosts: string[] }
): Fault {
  const atMs = random.between(0, healAtMs * 0.9)
  const lastsMs = random.pick([random.between(50, 1_500), random.between(1_000, 12_000), random.between(8_000, 20_000)])
  const when = { atMs, ms: Math.min(lastsMs, healAtMs - atMs) }
  const kind = random.pick(FAULTS)
  switch (kind) {
    case 'crash':
    case 'stop':
    case 'freeze': return { ...when, kind, server: random.pick(servers) }
    case 'cut-power':
      return { ...when, kind, host: random.pick(hosts), disk: random.pick(['kept', 'lost', 'data-lost']) }
    case 'cut-way': {
      const all = [...servers, ...hosts]
      return { ...when, kind, from: random.pick([...all, '*']), to: random.pick(all) }
    }
    case 'kill-etcd':
    case 'freeze-joiner':
    case 'remove': return { ...when, kind, host: random.pick(hosts) }
  }
}

/** Plans that are this one without a part of it, the biggest cuts first. */
export function * smaller (plan: Plan): Generator<Plan> {
  for (const key of ['faults', 'traps', 'ambushes', 'joiners'] as const) {
    const all: readonly unknown[] = plan[key]
    for (let size = all.length; size >= 1; size = size === 1 ? 0 : Math.ceil(size / 2)) {
      for (let from = 0; from < all.length; from += size) {
        yield { ...plan, [key]: [...all.slice(0, from), ...all.slice(from + size)] }
      }
    }
  }
  const simplest = { mishapRate: 0, hasClientUrls: true, hasOwnEndpoint: false, requiresAllVoters: false, maxLearners: 1 }
  for (const [key, value] of Object.entries(simplest)) {
    if (plan[key as keyof typeof simplest] !== value) yield { ...plan, [key]: value }
  }
  if (plan.latencyMs[1] > 2) yield { ...plan, latencyMs: [0.2, 2] }
  if (plan.loadingMs[1] > 800) yield { ...plan, loadingMs: [50, 800] }
  if (plan.servers > 1) yield { ...plan, servers: plan.servers - 1 }
  for (const [at, joiner] of plan.joiners.entries()) {
    const simpler = { manner: 'steady', startsAfterMs: 100, comesAtMs: 0, start: 'yes' } as const
    for (const [key, value] of Object.entries(simpler)) {
      if (joiner[key as keyof typeof simpler] === value) continue
      yield { ...plan, joiners: plan.joiners.with(at, { ...joiner, [key]: value }) }
    }
  }
}
