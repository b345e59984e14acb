/**
 * Explores every history of one k0s controller under the start guard: starts that fail at each stage, lost and
 * unmounted disks, `k0s reset`, `k0s restore`, and any change of its token. The model of k0s follows `needToJoin` and
 * `Etcd.Start` in versions 1.28 and 1.36. Only the guard's decision is production code.
 */
import type { EtcdData, JoinTokenState, K0sStartDecision, K0sStartFacts } from '../../src/k0s/start-rules.ts'

export const ONE_CLUSTER = 'the controller never creates a second cluster'
export const KEEPS_DATA = 'the data of a voter is never moved or overwritten'
export const MEMBER_STARTS = 'a voter that has its data starts'
export const FIRST_STARTS = 'a first controller bootstraps'
export const JOINS = 'a controller that has a token and no data to lose joins at its next start'

export type Decide = (facts: K0sStartFacts) => K0sStartDecision
/** 1.28 takes the CA files or the database as proof of a join, and 1.36 only the database. */
export type K0sVersion = '1.28' | '1.36'

type Disk = 'nothing' | 'empty database' | 'learner' | 'evicted learner' | 'voter' | 'database without WAL'

interface World {
  readonly disk: Disk
  /** If false, k0s sees an empty directory. */
  readonly isMounted: boolean
  readonly hasCaKey: boolean
  readonly token: JoinTokenState['kind']
  readonly hasRecord: boolean
  /** Whether there is a cluster that this controller has created, or has begun to join. */
  readonly hasCluster: boolean
}

interface Transition {
  readonly event: string
  readonly world: World
  readonly broken?: string
}

const TOKENS: Readonly<Record<World['token'], JoinTokenState>> = {
  none: { kind: 'none' },
  usable: { kind: 'usable', server: 'https://10.0.0.1:9443' },
  unusable: { kind: 'unusable', source: '/etc/k0s/token' },
  ignored: { kind: 'ignored' }
}

const OBSERVED: Readonly<Record<Disk, EtcdData>> = {
  'nothing': { kind: 'none' },
  'empty database': { kind: 'none' },
  'learner': { kind: 'member' },
  'evicted learner': { kind: 'evicted' },
  'voter': { kind: 'member' },
  'database without WAL': { kind: 'database-only', path: '/var/lib/k0s/etcd/member' }
}

const NEW_HOST: World = {
  disk: 'nothing', isMounted: true, hasCaKey: false, token: 'none', hasRecord: false, hasCluster: false
}

/** Returns the number of reachable states, and a shortest history for each broken promise. */
export function exploreStarts (
  version: K0sVersion, decide: Decide
): { readonly stateCount: number, readonly broken: ReadonlyMap<string, readonly string[]> } {
  const queue = [
    { world: NEW_HOST, history: ['a new host'] },
    { world: { ...NEW_HOST, hasCaKey: true }, history: ['a new host with its own CA files'] }
  ]
  const seen = new Set(queue.map(({ world }) => JSON.stringify(world)))
  const broken = new Map<string, readonly string[]>()
  for (const { world, history } of queue) {
    for (const next of [...listIncidents(world), ...listStarts(world, version, decide)]) {
      const nextHistory = [...history, next.event]
      if (next.broken !== undefined && !broken.has(next.broken)) broken.set(next.broken, nextHistory)
      const key = JSON.stringify(next.world)
      if (next.broken !== undefined || seen.has(key)) continue
      seen.add(key)
      queue.push({ world: next.world, history: nextHistory })
    }
  }
  return { stateCount: seen.size, broken }
}

function listIncidents (world: World): Transition[] {
  const changes: Record<string, Partial<World>> = {
    'the data is lost': { disk: 'nothing' },
    'k0s reset': { disk: 'nothing', hasCaKey: false, token: 'none' },
    'the disk is mounted or unmounted': { isMounted: !world.isMounted }
  }
  for (const { kind } of Object.values(TOKENS)) changes[`the token becomes ${kind}`] = { token: kind }
  if (world.disk === 'voter') changes['the WAL is lost'] = { disk: 'database without WAL' }
  if (world.disk === 'learner') changes['the learner is evicted'] = { disk: 'evicted learner' }
  if (world.disk === 'nothing' && world.hasCluster) changes['k0s restore'] = { disk: 'voter', hasCaKey: true }
  return Object.entries(changes).map(([event, change]) => ({ event, world: { ...world, ...change } }))
}

/** Runs the guard, and then k0s if it may start. */
function listStarts (world: World, version: K0sVersion, decide: Decide): Transition[] {
  const disk = world.isMounted ? world.disk : 'nothing'
  const { kind } = decide({ data: OBSERVED[disk], token: TOKENS[world.token], hasPast: world.hasRecord })
  const event = `the guard decides to ${kind}`
  const hasVoterData = disk === 'voter' || disk === 'database without WAL'
  if (kind === 'join' && hasVoterData) return [{ event, world, broken: KEEPS_DATA }]
  if (kind === 'refuse' && disk === 'voter') return [{ event, world, broken: MEMBER_STARTS }]
  const isFirstStart = !world.hasCluster && world.token === 'none'
  if (kind === 'refuse' && isFirstStart) return [{ event, world, broken: FIRST_STARTS }]

  const seenByK0s = kind === 'join'
    ? { ...world, disk: 'nothing', hasCaKey: false } as const
    : { ...world, disk }
  const outcomes = kind === 'refuse' ? [] : runK0s(seenByK0s, version)
  const mustJoin = world.token === 'usable' && !hasVoterData && disk !== 'learner'
  const canJoin = outcomes.some(outcome => outcome.event === 'k0s joins')
  if (mustJoin && !canJoin) return [{ event, world, broken: JOINS }]

  return outcomes.map(outcome => {
    const hasRecord = outcome.world.hasRecord || kind !== 'bootstrap'
    // What k0s writes to the mount point is hidden once the disk is mounted.
    const diskAfter = world.isMounted ? outcome.world.disk : world.disk
    const worldAfter = { ...outcome.world, hasRecord, disk: diskAfter }
    return { ...outcome, event: `${event}, and ${outcome.event}`, world: worldAfter }
  })
}

/** Lists what one run of k0s can do. */
function runK0s (world: World, version: K0sVersion): Transition[] {
  const { disk, token } = world
  const outcome = (event: string, change: Partial<World>): Transition => ({ event, world: { ...world, ...change } })
  const believesItHasJoined = disk !== 'nothing' || (version === '1.28' && world.hasCaKey)
  if (!believesItHasJoined && token === 'unusable') return [outcome('k0s rejects the token', {})]
  if (!believesItHasJoined && token === 'usable') {
    const withCa = { hasCluster: true, hasCaKey: true }
    return [
      outcome('k0s cannot reach the join API', { hasCluster: true }),
      outcome('k0s gets only the CA files', withCa),
      outcome('etcd cannot reach its peers', { ...withCa, disk: 'empty database' }),
      outcome('k0s stops before its promotion', { ...withCa, disk: 'learner' }),
      outcome('k0s joins', { ...withCa, disk: 'voter' })
    ]
  }
  if (disk === 'learner') return [outcome('the learner is promoted', { disk: 'voter' })]
  if (disk === 'voter' || disk === 'evicted learner') return [outcome('etcd restarts', {})]

  // The server creates the record once it sees the new cluster.
  const created = outcome('etcd bootstraps', { disk: 'voter', hasCaKey: true, hasCluster: true, hasRecord: true })
  const wasMeantToJoin = token !== 'none'
  if (world.hasCluster || wasMeantToJoin) return [{ ...created, broken: ONE_CLUSTER }]
  return [created, outcome('k0s fails before it starts etcd', { hasCaKey: true })]
}
