/**
 * A group of empty hosts that elect their founder with the production rules.
 *
 * A poll reaches any subset of the hosts. That stands for partitions, lost responses, stale DNS and hosts that are off.
 */
import { decideElection, resumeBallot } from '../../../src/cluster/bootstrap/election/rules.ts'
import type { ElectionFacts, InitStep, Sighting, StoredBallot } from '../../../src/cluster/bootstrap/election/rules.ts'
import type { Random } from '../sim/engine.ts'

const ELECTION_ID = 'election'
const WINDOW = { opensAtMs: 10, closesAtMs: 20 }
const TIMES_MS = { before: 0, inside: 15, after: 20 }
/** The disks that the hosts start with count up from here. A later one is lower or higher than all before it. */
const FIRST_DISK_ID = 500

export interface ElectionRules {
  readonly decide: (facts: ElectionFacts) => InitStep
  readonly resume: typeof resumeBallot
  /** Returns what reaches the disk when a ballot is written. */
  readonly store: (ballot: StoredBallot, previous: StoredBallot) => StoredBallot
  /** Returns the ballot of a founder whose server is about to start. */
  readonly close: (ballot: StoredBallot) => StoredBallot
}

export const PRODUCTION_RULES: ElectionRules = {
  decide: decideElection,
  resume: resumeBallot,
  store: ballot => ballot,
  close: ballot => ({ ...ballot, role: 'joiner' })
}

export interface Host {
  /** `created` has the cluster's data, and no server yet. `exited` is an `--init` that has refused. */
  readonly phase: 'electing' | 'founding' | 'created' | 'joining' | 'serving' | 'exited'
  readonly ballot: StoredBallot
  readonly stored: StoredBallot
  /** The responses to a poll that the host has not acted on yet. */
  readonly inbox?: readonly Sighting[] | undefined
  /** For the checks only: whether a host with this disk has seen a server. */
  readonly knowsCluster: boolean
}

export interface World {
  readonly hosts: readonly Host[]
  readonly clock: keyof typeof TIMES_MS
  /** How many disks have taken part. */
  readonly disks: number
  /** Whether a disk or a member's data is permanently lost. */
  readonly hasLoss: boolean
  /** How many clusters have ever been created. */
  readonly clusters: number
}

export type Fault = 'crash' | 'delay' | 'wipe' | 'clone' | 'loseData' | 'clock'

export interface Scope {
  readonly hosts: number
  readonly expect: number
  readonly faults: readonly Fault[]
  /** Limits the wipes and the clones. Defaults to the most that the guarantee allows. */
  readonly maxDisks?: number
  /** The first host reaches every other in each poll. */
  readonly firstSeesAll?: true
  /** Adds something to what every host observes that must keep it from founding. */
  readonly blocker?: (facts: ElectionFacts) => ElectionFacts
  /** Replaces production rules. */
  readonly rules?: Partial<ElectionRules>
}

export interface Step {
  readonly label: string
  readonly apply: () => World
}

/** Returns empty hosts that have just started. */
export function createWorld ({ hosts }: Scope): World {
  const disks = Array.from({ length: hosts }, (_, index) => createHost(createBallot(FIRST_DISK_ID + index)))
  return { hosts: disks, clock: 'inside', disks: hosts, hasLoss: false, clusters: 0 }
}

function createBallot (id: number): StoredBallot {
  return { electionId: ELECTION_ID, machineId: `machine-${id}`, diskId: String(id), role: 'candidate' }
}

function createHost (ballot: StoredBallot): Host {
  return { phase: 'electing', ballot, stored: ballot, knowsCluster: false }
}

/** Identifies a world, for a search that visits each once. */
export function toKey ({ hosts, clock, disks, hasLoss, clusters }: World): string {
  const format = ({ diskId, role, promise = '' }: ElectionFacts['ballot']): string => diskId + role[0]! + promise
  const keys = hosts.map(({ phase, ballot, stored, inbox, knowsCluster }) => {
    const responses = inbox?.map(sighting => sighting.kind === 'host' ? format(sighting.statement) : sighting.kind)
    return `${phase} ${format(ballot)} ${format(stored)} ${knowsCluster} ${responses?.join() ?? '-'}`
  })
  return `${clock} ${disks} ${hasLoss} ${clusters} ${keys.join('|')}`
}

function change (world: World, index: number, changes: Partial<Host>): World {
  return { ...world, hosts: world.hosts.with(index, { ...world.hosts[index]!, ...changes }) }
}

/** Every host has two addresses. */
function respond ({ phase, ballot }: Host, { expect }: Scope): Sighting[] {
  if (phase === 'joining' || phase === 'exited') return []
  if (phase === 'serving') return [{ kind: 'server', url: '' }]
  const statement = { ...ballot, expect, node: ballot.diskId }
  return [{ kind: 'host', url: 'ipv4', statement }, { kind: 'host', url: 'ipv6', statement }]
}

/** The steps that the hosts and the faults can take. */
export class Model {
  readonly #scope: Scope
  readonly #rules: ElectionRules

  constructor (scope: Scope) {
    this.#scope = scope
    this.#rules = { ...PRODUCTION_RULES, ...scope.rules }
  }

  /** Lists everything that can happen next to one host. */
  listSteps (world: World, index: number): Step[] {
    return [...this.#listOwnSteps(world, index), ...this.#listFaults(world, index)]
  }

  /** Picks one of {@link listSteps}. Most polls reach most hosts, and any number of hosts may stall. */
  pickStep (world: World, random: Random): Step {
    const index = random.pick([...world.hosts.keys()])
    const faults = random.chance(0.1) ? this.#listFaults(world, index) : []
    if (faults.length > 0) return random.pick(faults)
    const { phase, inbox } = world.hosts[index]!
    if (phase !== 'electing' || inbox !== undefined) return this.#listOwnSteps(world, index)[0]!
    const reach = random.pick([0.5, 0.8, 1])
    const mask = world.hosts.reduce((bits, _, other) => random.chance(reach) ? bits | 1 << other : bits, 1 << index)
    return random.pick(this.#listPolls(world, index, mask, true))
  }

  /** Lets all hosts run without faults, until nothing changes. */
  settle (start: World): World {
    for (let world = start; ;) {
      const previous = world
      for (const index of world.hosts.keys()) {
        const { phase, inbox } = world.hosts[index]!
        world = phase === 'electing'
          ? this.#act(world, index, inbox ?? this.#poll(world, index, -1))
          : this.#advance(world, index)
      }
      if (world === previous) return world
    }
  }

  /**
   * Replaces each host in turn, as an instance refresh does, until there is a cluster.
   * @param direction whether the new disks have higher or lower IDs than all before them
   */
  refresh (start: World, order: readonly number[], direction: 1 | -1): World {
    let world = start
    for (const index of order) {
      if (world.clusters > 0) break
      const disks = world.disks + 1
      const host = createHost(createBallot(FIRST_DISK_ID + direction * disks))
      world = this.settle({ ...world, hosts: world.hosts.with(index, host), disks })
    }
    return world
  }

  #listOwnSteps (world: World, index: number): Step[] {
    const { phase, inbox } = world.hosts[index]!
    const name = `host-${index}`
    if (phase !== 'electing') return [{ label: `${name} continues ${phase}`, apply: () => this.#advance(world, index) }]
    if (inbox !== undefined) return [{ label: `${name} acts on its poll`, apply: () => this.#act(world, index, inbox) }]
    const all = 2 ** world.hosts.length - 1
    const masks = index === 0 && this.#scope.firstSeesAll === true
      ? [all]
      : Array.from({ length: all + 1 }, (_, mask) => mask).filter(mask => (mask >> index & 1) === 1)
    const mayDelay = this.#scope.faults.includes('delay') && world.hosts.every(host => host.inbox === undefined)
    return masks.flatMap(mask => this.#listPolls(world, index, mask, mayDelay))
  }

  /** @param mask has a bit for each host that responds */
  #listPolls (world: World, index: number, mask: number, mayDelay: boolean): Step[] {
    const label = `host-${index} reaches hosts ${[...world.hosts.keys()].filter(other => mask >> other & 1).join()}`
    const poll = (): Sighting[] => this.#poll(world, index, mask)
    const delayed = { label: `${label}, and stalls`, apply: () => change(world, index, { inbox: poll() }) }
    return [{ label, apply: () => this.#act(world, index, poll()) }, ...mayDelay ? [delayed] : []]
  }

  #poll ({ hosts }: World, index: number, mask: number): Sighting[] {
    return hosts.filter((_, other) => other !== index && (mask >> other & 1) === 1)
      .flatMap(host => respond(host, this.#scope))
  }

  /** Takes one decision. A host that has written its ballot may crash before the next. */
  #act (start: World, index: number, sightings: readonly Sighting[]): World {
    const { expect, blocker } = this.#scope
    const { ballot, stored, inbox, knowsCluster } = start.hosts[index]!
    const world = inbox === undefined ? start : change(start, index, { inbox: undefined })
    const nowMs = TIMES_MS[world.clock]
    const facts: ElectionFacts =
      { electionId: ELECTION_ID, expect, ballot, sightings, dialers: [], window: WINDOW, nowMs }
    const step = this.#rules.decide(blocker?.(facts) ?? facts)
    switch (step.kind) {
      case 'wait': return world
      case 'join': return change(world, index, { phase: 'joining' })
      case 'yield': return change(world, index, { phase: 'exited' })
      case 'found': return change(world, index, { phase: 'founding' })
      case 'write': {
        const next = { ...ballot, promise: undefined, ...step.ballot }
        const seesServer = sightings.some(({ kind }) => kind === 'server')
        return change(world, index,
          { ballot: next, stored: this.#rules.store(next, stored), knowsCluster: knowsCluster || seesServer })
      }
    }
  }

  #advance (world: World, index: number): World {
    const { phase, ballot } = world.hosts[index]!
    if (phase === 'founding') return { ...change(world, index, { phase: 'created' }), clusters: world.clusters + 1 }
    if (phase === 'created') {
      const closed = this.#rules.close(ballot)
      return change(world, index, { phase: 'serving', ballot: closed, stored: closed, knowsCluster: true })
    }
    const isAdmitted = phase === 'joining' && world.hosts.some(host => host.phase === 'serving')
    return isAdmitted ? change(world, index, { phase: 'serving' }) : world
  }

  #listFaults (world: World, index: number): Step[] {
    const { faults, expect, maxDisks = 2 * expect - 1 } = this.#scope
    const { phase, stored, knowsCluster } = world.hosts[index]!
    const hasMember = phase === 'created' || phase === 'serving'
    const restart = (): World => change(world, index, { phase: 'electing', ballot: stored, inbox: undefined })
    const steps: Array<[Fault, string, () => World]> = []
    if (!hasMember) steps.push(['crash', 'crashes', restart])
    if (phase === 'serving') steps.push(['loseData', 'loses its member', () => ({ ...restart(), hasLoss: true })])
    for (const clock of index === 0 ? ['before', 'inside', 'after'] as const : []) {
      steps.push(['clock', `and the others find the time ${clock} the window`, () => ({ ...world, clock })])
    }
    const disks = world.disks + 1
    for (const id of disks <= maxDisks ? [FIRST_DISK_ID - disks, FIRST_DISK_ID + disks] : []) {
      const fresh = createBallot(id)
      const replaced = (): World =>
        ({ ...world, hosts: world.hosts.with(index, createHost(fresh)), disks, hasLoss: true })
      steps.push(['wipe', `gets the empty disk ${id}`, replaced])
      const copy = (): Host => ({ ...createHost(this.#rules.resume(stored, fresh)), knowsCluster })
      const cloned = (): World => ({ ...world, hosts: [...world.hosts, copy()], disks })
      if (!hasMember) steps.push(['clone', `is cloned to ${id}`, cloned])
    }
    return steps.filter(([fault]) => faults.includes(fault))
      .map(([, label, apply]) => ({ label: `host-${index} ${label}`, apply }))
  }
}
