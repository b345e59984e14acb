/** Turns a seed into the faults and commands of a run. */
import { COMMANDS } from './commands.ts'
import type { CommandName } from './commands.ts'
import { FAULTS } from './faults.ts'
import type { FaultName } from './faults.ts'
import { Random } from './random.ts'
import type { SiteEventName } from './site.ts'

const ROUND_COUNT = 6
/** Longer than the minute after which a cluster refuses a fence notice. */
const CALM_MS = 70_000
/** The faults that also strike all hosts at once. */
const SHARED_FAULTS: readonly FaultName[] = ['powerCut', 'lateAddress', 'damagedExecutable', 'slowDisk', 'starvedCpu']
/** The site events that every plan has. */
export const SLOW_EVENTS: readonly SiteEventName[] = ['slowDisks', 'starvedCpus']
/** Restores and rotations have the most steps that a fault can interrupt, so they are planned more often. */
const COMMAND_NAMES = [
  ...Object.keys(COMMANDS) as CommandName[], 'restore', 'restore', 'rotate', 'join', 'changeSettings'
] as const
const FAULT_NAMES = [...Object.keys(FAULTS) as FaultName[], 'partition', 'partition', 'powerCut'] as const

interface Step {
  /** The time from the start of the round. */
  readonly delayMs: number
  /** The source of the step's own choices. */
  readonly random: Random
}

export interface PlannedFault extends Step {
  readonly name: FaultName
  /** Indexes into the testbed's hosts. The faults of a round never share a host. */
  readonly hosts: readonly number[]
  readonly durationMs: number
}

export interface PlannedCommand extends Step {
  readonly name: CommandName
  readonly host: number
}

export interface PlannedSiteEvent {
  readonly name: SiteEventName
  readonly random: Random
}

/** Faults and commands that overlap. When all have ended, the cluster is checked. */
export interface Round {
  /** The time for which the cluster is first left alone. */
  readonly calmMs: number
  readonly faults: readonly PlannedFault[]
  readonly commands: readonly PlannedCommand[]
  readonly siteEvent?: PlannedSiteEvent
  /** If false, the next round inherits the damage. */
  readonly isRepaired: boolean
}

export interface Plan {
  readonly hostCount: number
  /** The number of hosts that are members before the first round. */
  readonly memberCount: number
  /** If true, there is one more host, which only the site events use at first. */
  readonly hasSpare: boolean
  readonly rounds: readonly Round[]
}

/** Returns the plan for a seed. The seed fixes every choice, but not the timing of the hosts. */
export function createPlan (seed: number): Plan {
  const random = new Random(String(seed))
  const hostCount = random.between(3, 5)
  const memberCount = random.between(3, hostCount)
  const rounds = Array.from({ length: ROUND_COUNT }, (_, index) => {
    const faults = planFaults(random, hostCount)
    const commands = Array.from({ length: random.between(1, 2) }, () => planCommand(random, hostCount, faults))
    const isRepaired = index === ROUND_COUNT - 1 || !random.oneIn(4)
    const terminations = commands.some(({ name }) => name === 'replaceInGroup')
      ? planTermination(random, hostCount, faults)
      : []
    return { calmMs: random.oneIn(4) ? CALM_MS : 0, faults: [...faults, ...terminations], commands, isRepaired }
  })
  const hasSpare = random.oneIn(2)
  return { hostCount, memberCount, hasSpare, rounds: addSlowEvents(random, addSiteEvents(random, rounds, hasSpare)) }
}

/** Returns a short plan with only the slow faults: on a host whose member is being replaced, and then on their own. */
export function createSlowPlan (seed: number): Plan {
  const random = new Random(String(seed))
  const replacements = (['slowDisk', 'starvedCpu'] as const).map((name, host): Round => ({
    calmMs: 0,
    faults: [{ name, hosts: [host], delayMs: 0, durationMs: 40_000, random: random.fork() }],
    commands: [{ name: 'replace', host, delayMs: 3_000, random: random.fork() }],
    isRepaired: true
  }))
  const rounds = [...replacements, ...SLOW_EVENTS.map(name => planSiteEvent(random, name))]
  return { hostCount: 3, memberCount: 3, hasSpare: false, rounds }
}

function planSiteEvent (random: Random, name: SiteEventName): Round {
  return { calmMs: 0, faults: [], commands: [], siteEvent: { name, random: random.fork() }, isRepaired: true }
}

/** Inserts the rounds in which hosts are only slow. Each follows a repair, so that no member is really down. */
function addSlowEvents (random: Random, rounds: readonly Round[]): readonly Round[] {
  return SLOW_EVENTS.reduce((planned, name) => {
    const repaired = random.pick(planned.filter(({ isRepaired }) => isRepaired))
    return planned.toSpliced(planned.indexOf(repaired) + 1, 0, planSiteEvent(random, name))
  }, rounds)
}

/** Inserts the rounds in which a spare is forgotten and boots again, or in which the site loses power. */
function addSiteEvents (random: Random, rounds: readonly Round[], hasSpare: boolean): readonly Round[] {
  const plan = (name: SiteEventName): Round => planSiteEvent(random, name)
  const index = random.between(0, rounds.length)
  if (!hasSpare) return random.oneIn(2) ? rounds.toSpliced(index, 0, plan('sitePowerCut')) : rounds
  return rounds
    .toSpliced(index + random.between(0, 2), 0, plan(random.oneIn(3) ? 'bootSpare' : 'sitePowerCut'))
    .toSpliced(index, 0, plan('forgetSpare'))
}

function planFaults (random: Random, hostCount: number): PlannedFault[] {
  const hosts = random.shuffle([...Array(hostCount).keys()])
  const plan = (name: FaultName, targets: readonly number[]): PlannedFault => ({
    name,
    hosts: targets,
    delayMs: random.between(0, 8_000),
    durationMs: random.between(5_000, 40_000),
    random: random.fork()
  })
  if (random.oneIn(5)) return [plan(random.pick(SHARED_FAULTS), hosts)]
  return hosts.slice(0, random.between(1, 2)).map(host => plan(random.pick(FAULT_NAMES), [host]))
}

/** Wipes a host that has no other fault, if there is one. */
function planTermination (random: Random, hostCount: number, faults: readonly PlannedFault[]): PlannedFault[] {
  const host = [...Array(hostCount).keys()].find(index => faults.every(({ hosts }) => !hosts.includes(index)))
  if (host === undefined) return []
  return [{ name: 'wipedDisk', hosts: [host], delayMs: 0, durationMs: 40_000, random: random.fork() }]
}

function planCommand (random: Random, hostCount: number, faults: readonly PlannedFault[]): PlannedCommand {
  // An operator is most likely to act on the host that has a fault.
  const host = random.oneIn(2) ? random.pick(random.pick(faults).hosts) : random.between(0, hostCount - 1)
  return { name: random.pick(COMMAND_NAMES), host, delayMs: random.between(0, 15_000), random: random.fork() }
}
