/**
 * Explores every history of one k0s controller under the start guard: starts that fail at each stage, lost disks, disks
 * that are mounted before, during or after a start, `k0s reset`, `k0s restore`, any change of its token, uploaded CA
 * files, other controllers that come and go, and a k0sctl that takes it for a new host. The model of k0s follows
 * `needToJoin`, `EnsureCA` and `Etcd.Start` in versions 1.28 and 1.36.
 *
 * The guard's and the installer's decisions, and the records, are production code.
 */
import { decideK0sInstall } from '../../../src/platforms/k0s/install-rules.ts'
import type { K0sInstallDecision } from '../../../src/platforms/k0s/install-rules.ts'
import { decideK0sStart, recordStart, takesCaAsProofOfJoin } from '../../../src/platforms/k0s/rules.ts'
import type { EtcdData, K0sStartFacts } from '../../../src/platforms/k0s/rules.ts'
import { recordVoter } from '../../../src/server/k0s/record-rules.ts'
import type { JoinTokenState, K0sSetup, StartRecord } from '../../../src/server/k0s/record-rules.ts'

export const ONE_CLUSTER = 'the controller never creates a second cluster'
export const KEEPS_DATA = 'the data of a voter is never moved or overwritten'
export const KEEPS_MEMBER = 'a voter whose disk is late is not replaced, unless the operator has asked for that'
export const KEEPS_CA = 'the guard never makes k0s generate a new CA, unless an old k0s has been asked to rejoin'
export const MEMBER_STARTS = 'a voter that has its data starts'
export const FIRST_STARTS = 'a first controller bootstraps'
export const JOINS = 'a controller that is meant to join, and has no data to lose, joins at its next start'
export const SURVIVES_K0SCTL = 'k0sctl never resets a controller that may have the last copy of the data or the keys'
export const INSTALLS = 'the installer accepts a voter that has its data, and a host that has no last copy to lose'
export const STARTS_OVER = 'k0sctl creates a new cluster after the reset of every controller'

export const RULES = { decideK0sInstall, decideK0sStart, recordStart, recordVoter, takesCaAsProofOfJoin }
export type Rules = typeof RULES

/** 1.28 takes the CA files or the database as proof of a join, and 1.36 only the database. */
export type K0sVersion = 'v1.28.14' | 'v1.36.3'

type Disk = 'nothing' | 'empty database' | 'learner' | 'evicted learner' | 'voter' | 'database without WAL'
type TokenName = 'none' | 'A' | 'B' | 'unusable' | 'ignored'

interface World {
  readonly disk: Disk
  /** If false, k0s sees an empty etcd directory. */
  readonly isMounted: boolean
  readonly hasCa: boolean
  readonly token: TokenName
  readonly record: StartRecord
  /** Whether k0s has been reset and installed since the record was written. */
  readonly isReinstalled: boolean
  /** Whether there is a cluster that this controller has created, or has begun to join. */
  readonly hasCluster: boolean
  /** Whether that cluster has ever had another controller. */
  readonly hasHadOthers: boolean
  /** Whether the server has seen that cluster serve, and so knows the controllers' addresses. */
  readonly wasObserved: boolean
  /** Whether the controller has been seen with data since it was last reset. If not, its CA files are a copy. */
  readonly wasVoter: boolean
  /** The truth that the record should reflect: whether the controller has had data since it last began a join. */
  readonly hasHadData: boolean
  /** The last usable token that it had when it began a join or had data. */
  readonly usedToken: TokenName
}

interface Transition {
  readonly event: string
  readonly world: World
  readonly broken?: string
}

const OTHER_CONTROLLER = 'https://10.0.0.1:9443'
const TOKENS: Readonly<Record<TokenName, JoinTokenState>> = {
  none: { kind: 'none' },
  A: { kind: 'usable', source: '/etc/k0s/token', server: OTHER_CONTROLLER, ca: '', hash: 'A' },
  B: { kind: 'usable', source: '/etc/k0s/token', server: OTHER_CONTROLLER, ca: '', hash: 'B' },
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

const RESET = { disk: 'nothing', hasCa: false, isReinstalled: true, wasVoter: false } as const
const NO_PAST =
  { hasCluster: false, hasHadOthers: false, wasObserved: false, hasHadData: false, usedToken: 'none' } as const
const RECORDED_INSTALLATION = { unitTime: 'before', linkTime: 'before' }
const NEW_INSTALLATION = { unitTime: 'after', linkTime: 'after' }

const NEW_HOST: World = {
  disk: 'nothing',
  isMounted: true,
  hasCa: false,
  token: 'none',
  record: { role: 'none' },
  isReinstalled: false,
  hasCluster: false,
  hasHadOthers: false,
  wasObserved: false,
  wasVoter: false,
  hasHadData: false,
  usedToken: 'none'
}

/**
 * Returns the number of reachable states, and a shortest history for each broken promise.
 * @param stopAt ends the search once this promise is broken
 */
export function exploreStarts (
  version: K0sVersion, rules: Rules, stopAt?: string
): { readonly stateCount: number, readonly broken: ReadonlyMap<string, readonly string[]> } {
  const queue = [
    { world: NEW_HOST, history: ['a new host'] },
    { world: { ...NEW_HOST, hasCa: true }, history: ['a new host with its own CA files'] }
  ]
  const seen = new Set(queue.map(({ world }) => JSON.stringify(world)))
  const broken = new Map<string, readonly string[]>()
  for (const { world, history } of queue) {
    if (stopAt !== undefined && broken.has(stopAt)) break
    const transitions = [
      ...listIncidents(world, rules), ...listStarts(world, version, rules), ...listApplies(world, rules)
    ]
    for (const next of transitions) {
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

function listIncidents (world: World, rules: Rules): Transition[] {
  const changes: Record<string, Partial<World>> = {
    'the data is lost': { disk: 'nothing' },
    'k0s reset and k0s install': RESET,
    'the disk is mounted or unmounted': { isMounted: !world.isMounted }
  }
  for (const token of Object.keys(TOKENS) as TokenName[]) changes[`the token becomes ${token}`] = { token }
  if (world.disk === 'voter') changes['the WAL is lost'] = { disk: 'database without WAL' }
  if (world.disk === 'voter' && world.isMounted) {
    changes['the server sees the voter alone'] = observeVoter(world, [], rules)
    changes['the server sees another controller'] = observeVoter(world, [OTHER_CONTROLLER], rules)
  }
  if (world.disk === 'learner') changes['the learner is evicted'] = { disk: 'evicted learner' }
  if (world.disk === 'nothing' && world.hasCluster) changes['k0s restore'] = { disk: 'voter', hasCa: true }
  return Object.entries(changes).map(([event, change]) => ({ event, world: { ...world, ...change } }))
}

function describeSetup ({ token, isReinstalled }: World): K0sSetup {
  return { token: TOKENS[token], installation: isReinstalled ? NEW_INSTALLATION : RECORDED_INSTALLATION }
}

function hasUsableToken ({ token }: World): boolean {
  return TOKENS[token].kind === 'usable'
}

/** Stores a record. The current installation becomes the recorded one, which keeps the number of states finite. */
function store (world: World, record: StartRecord, hasHadData: boolean): World {
  const isCurrent = record.installation === describeSetup(world).installation
  return {
    ...world,
    record: isCurrent ? { ...record, installation: RECORDED_INSTALLATION } : record,
    isReinstalled: world.isReinstalled && !isCurrent,
    hasHadData,
    wasVoter: world.wasVoter || hasHadData,
    usedToken: hasUsableToken(world) ? world.token : world.usedToken
  }
}

function observeVoter (world: World, otherControllers: readonly string[], rules: Rules): World {
  const record = rules.recordVoter(world.record, describeSetup(world), { otherControllers, caCert: 'ca' })
  const hasHadOthers = world.hasHadOthers || otherControllers.length > 0
  return store({ ...world, hasHadOthers, wasObserved: true }, record, true)
}

/** Reports whether the operator wants the controller to join. */
function isMeantToJoin (world: World): boolean {
  const wasReset = world.isReinstalled && !world.hasCa
  return hasUsableToken(world) && (!world.hasHadData || world.token !== world.usedToken || wasReset)
}

function findVisibleDisk ({ disk, isMounted }: World): Disk {
  return isMounted ? disk : 'nothing'
}

function observeStart (world: World): K0sStartFacts {
  const { hasCa, record } = world
  return { ...describeSetup(world), data: OBSERVED[findVisibleDisk(world)], hasCa, record }
}

/** One run of `k0sctl apply` that takes the controller for a new host. */
interface Apply {
  readonly route: typeof ROUTES[number]
  /** k0sctl gives a token to all but its first controller. */
  readonly token: TokenName
  readonly others: keyof typeof PEER_PORTS
}

/** What the other controllers may do, and how their peer ports then look. */
const PEER_PORTS = {
  'serve': 'open', 'lack quorum': 'open', 'are silent': 'unknown', 'are stopped': 'closed', 'run no etcd': 'closed'
} as const
const ROUTES = ['with --force', 'without a unit', 'after k0s reset', 'after k0s reset, with its own CA'] as const

function listApplies (world: World, rules: Rules): Transition[] {
  const tokens = ['none', world.usedToken === 'A' ? 'B' : 'A'] as const
  const states = world.hasHadOthers ? Object.keys(PEER_PORTS) as Array<Apply['others']> : ['are silent'] as const
  return ROUTES.flatMap(route => tokens.flatMap(token =>
    states.map(others => applyK0sctl(world, { route, token, others }, rules))
  ))
}

function followsReset ({ route }: Apply): boolean {
  return route.startsWith('after k0s reset')
}

function runHook (world: World, apply: Apply, rules: Rules): K0sInstallDecision {
  const hasUnit = apply.route === 'with --force'
  const setup: K0sSetup = hasUnit ? describeSetup(world) : { token: TOKENS.none, installation: undefined }
  return rules.decideK0sInstall({
    ...observeStart(world),
    ...setup,
    hasUnit,
    hasAccount: !followsReset(apply),
    recordError: undefined,
    membership: { kind: 'viable' },
    isOtherControllerServing: apply.others === 'serve',
    formerPeerPorts: (world.record.otherControllers ?? []).map(() => PEER_PORTS[apply.others]),
    urlsWithData: apply.others === 'are stopped' ? world.record.otherControllers ?? [] : []
  })
}

/** Runs the hook, writes the unit, and resets the host if the guard refuses. */
function applyK0sctl (before: World, apply: Apply, rules: Rules): Transition {
  const { route, token, others } = apply
  const event = `k0sctl applies ${route} while the other controllers ${others}, and the token becomes ${token}`
  const world = followsReset(apply) ? { ...before, ...RESET, hasCa: route !== 'after k0s reset' } : before
  const hook = runHook(world, apply, rules)
  if (hook.kind === 'refuse') return mustInstall(world, apply) ? { event, world, broken: INSTALLS } : { event, world }

  const haveOthersEnded = !world.hasHadOthers || (world.wasObserved && others === 'run no etcd')
  const hasClusterEnded = followsReset(apply) && haveOthersEnded
  const installed = hook.kind === 'install-as-new' ? { ...world, record: NEW_HOST.record } : world
  const applied = { ...installed, token, ...hasClusterEnded ? NO_PAST : {} }
  if (rules.decideK0sStart(observeStart(applied)).kind !== 'refuse') return { event, world: applied }
  if (hasClusterEnded) return { event, world, broken: STARTS_OVER }
  // An operator who has asked for a join has given up the old member, and has a controller that issued the token.
  const isGivenUp = route === 'with --force' && isMeantToJoin(world)
  if (mayHaveLastCopy(world, apply) && !isGivenUp) return { event, world, broken: SURVIVES_K0SCTL }
  return { event, world: { ...applied, ...RESET } }
}

function mustInstall (world: World, apply: Apply): boolean {
  const disk = findVisibleDisk(world)
  if (OBSERVED[disk].kind !== 'none') return disk === 'voter'
  const wasNeverVoter = world.record.role === 'none' || world.record.role === 'joiner'
  return wasNeverVoter || (followsReset(apply) && apply.others !== 'are stopped') || apply.others === 'serve'
}

/** Data that is there always counts. A late disk, which may be mounted before the reset, counts like the keys. */
function mayHaveLastCopy (world: World, { others }: Apply): boolean {
  const hasVoterData = world.disk === 'voter' || world.disk === 'database without WAL'
  if (hasVoterData && world.isMounted) return true
  return world.wasVoter && (hasVoterData || world.hasCa) && others !== 'serve'
}

/** Runs the guard, and then k0s if it may start. */
function listStarts (world: World, version: K0sVersion, rules: Rules): Transition[] {
  const disk = findVisibleDisk(world)
  const { hasCa } = world
  const facts = observeStart(world)
  const decision = rules.decideK0sStart(facts)
  const { kind } = decision
  const event = `the guard decides to ${kind}`
  const breaks = (broken: string): Transition[] => [{ event, world, broken }]

  const hasVoterData = disk === 'voter' || disk === 'database without WAL'
  const isVoterLate = world.disk === 'voter' && !world.isMounted
  const isFirstStart = !world.hasCluster && world.token === 'none'
  const hasNothingToLose = !hasVoterData && disk !== 'learner'
  const mustJoin = hasNothingToLose && (isMeantToJoin(world) || (disk === 'evicted learner' && hasUsableToken(world)))
  if (kind === 'join' && hasVoterData) return breaks(KEEPS_DATA)
  if (kind === 'join' && isVoterLate && !isMeantToJoin(world)) return breaks(KEEPS_MEMBER)
  if (decision.kind === 'refuse') {
    if (disk === 'voter') return breaks(MEMBER_STARTS)
    if (isFirstStart) return breaks(FIRST_STARTS)
    return mustJoin ? breaks(JOINS) : []
  }

  const isKeyRenamed = kind === 'join' && hasCa && rules.takesCaAsProofOfJoin(version)
  // If the disk arrives right after the guard has run, k0s finds its database but no CA key.
  if (isKeyRenamed && isVoterLate && version !== 'v1.28.14') return breaks(KEEPS_CA)

  const recorded = store(world, rules.recordStart(decision, facts), kind === 'restart')
  const seenByK0s: World = { ...recorded, disk: kind === 'join' ? 'nothing' : disk, hasCa: hasCa && !isKeyRenamed }
  const outcomes = runK0s(seenByK0s, version)
  if (mustJoin && !outcomes.some(outcome => outcome.event === 'k0s joins')) return breaks(JOINS)

  return outcomes.map(outcome => {
    const observed = outcome.world.disk === 'voter' ? observeVoter(outcome.world, [], rules) : outcome.world
    const worldAfter = {
      ...observed,
      // What k0s writes to the mount point is hidden once the disk is mounted.
      disk: world.isMounted ? observed.disk : world.disk,
      // The drop-in puts a renamed key back.
      hasCa: observed.hasCa || isKeyRenamed
    }
    return { ...outcome, event: `${event}, and ${outcome.event}`, world: worldAfter }
  })
}

/** Lists what one run of k0s can do. */
function runK0s (world: World, version: K0sVersion): Transition[] {
  const { disk, token } = world
  const outcome = (event: string, change: Partial<World>): Transition => ({ event, world: { ...world, ...change } })
  const believesItHasJoined = disk !== 'nothing' || (version === 'v1.28.14' && world.hasCa)
  if (!believesItHasJoined && token === 'unusable') return [outcome('k0s rejects the token', {})]
  if (!believesItHasJoined && hasUsableToken(world)) {
    const withCa = { hasCluster: true, hasHadOthers: true, hasCa: true }
    return [
      outcome('k0s cannot reach the join API', { hasCluster: true, hasHadOthers: true }),
      outcome('k0s gets only the CA files', withCa),
      outcome('etcd cannot reach its peers', { ...withCa, disk: 'empty database' }),
      outcome('k0s stops before its promotion', { ...withCa, disk: 'learner' }),
      outcome('k0s joins', { ...withCa, disk: 'voter' })
    ]
  }
  if (disk === 'learner') return [outcome('the learner is promoted', { disk: 'voter' })]
  if (disk === 'voter' || disk === 'evicted learner') return [outcome('etcd restarts', {})]

  const created = outcome('etcd bootstraps', { disk: 'voter', hasCa: true, hasCluster: true })
  const wasMeantToJoin = token !== 'none'
  if (world.hasCluster || wasMeantToJoin) return [{ ...created, broken: ONE_CLUSTER }]
  return [created, outcome('k0s fails before it starts etcd', { hasCa: true })]
}
