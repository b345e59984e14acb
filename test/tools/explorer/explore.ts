/** Visits every state of a scope breadth first, so that the first history to break a promise is a shortest one. */
import { EVENTS, listAutomaticSteps, listFreeEvents, settle } from './events.ts'
import type { Choices, EventKind } from './events.ts'
import type { Guarantee } from './promises.ts'
import { PRODUCTION_RULES, recordDecisions } from './rules.ts'
import type { Rules } from './rules.ts'
import { takeStep, toKey } from './world.ts'
import type { Step, World } from './world.ts'

const SETTLES = 'the software eventually has nothing left to do'

/** How often each event may happen. An event before the software has settled also uses up a `race`. */
export type Budget = Readonly<Partial<Record<EventKind | 'race', number>>>

export interface Scope extends Choices {
  readonly name: string
  /** Leaves the scope to `npm run test:long exploration`. */
  readonly isLarge?: true
  readonly start: World
  /** The labels of the events that precede the exploration. The software settles after each. */
  readonly prelude?: readonly string[]
  readonly budget: Budget
  readonly promises: readonly Guarantee[]
}

export interface Exploration {
  readonly stateCount: number
  /** The shortest history that breaks each broken promise, by the promise's text. */
  readonly broken: ReadonlyMap<string, readonly string[]>
  /** From {@link recordDecisions}. */
  readonly decisions: ReadonlySet<string>
  /** The kinds of event that happened. */
  readonly events: ReadonlySet<string>
}

/** The last step of a history. */
interface Trail {
  readonly label: string
  readonly previous: Trail | undefined
}

interface State {
  /** The shortest history that leads here. */
  readonly trail: Trail | undefined
  /** The budgets with which the state has been reached. */
  readonly budgets: Budget[]
  /** The states from which an automatic step leads here. */
  readonly sources: State[]
  /** Undefined until the automatic steps have been listed. */
  isSettled?: boolean
}

interface Visit {
  readonly world: World
  readonly state: State
  readonly budget: Budget
  readonly trail: Trail | undefined
}

/**
 * Explores a scope to its fixpoint.
 * @param goal ends the exploration as soon as this promise is broken
 */
export function explore (scope: Scope, rules: Rules = PRODUCTION_RULES, goal?: Guarantee): Exploration {
  return new Explorer(scope, rules).run(goal)
}

/** Formats a history, one numbered step per line. */
export function formatHistory (history: readonly string[]): string {
  return history.map((label, index) => `${index + 1}. ${label}`).join('\n')
}

class Explorer {
  readonly #scope: Scope
  readonly #rules: Rules
  readonly #states = new Map<string, State>()
  readonly #broken = new Map<string, string[]>()
  readonly #decisions = new Set<string>()
  readonly #events = new Set<string>()
  #frontier: Visit[] = []

  constructor (scope: Scope, rules: Rules) {
    this.#scope = scope
    this.#rules = recordDecisions(rules, this.#decisions)
  }

  run (goal: Guarantee | undefined): Exploration {
    const isGoalReached = (): boolean => goal !== undefined && this.#broken.has(goal.text)
    this.#enqueue(playPrelude(this.#scope, this.#rules), this.#scope.budget, undefined)
    while (this.#frontier.length > 0 && !isGoalReached()) {
      const visits = this.#frontier
      this.#frontier = []
      for (const visit of visits) this.#expand(visit)
    }
    if (!isGoalReached()) this.#checkThatAllSettle()
    return { stateCount: this.#states.size, broken: this.#broken, decisions: this.#decisions, events: this.#events }
  }

  /** A state needs another visit only if more can happen than on each earlier one. */
  #enqueue (world: World, budget: Budget, trail: Trail | undefined): State {
    const key = toKey(world)
    let state = this.#states.get(key)
    if (state === undefined) {
      state = { trail, budgets: [], sources: [] }
      this.#states.set(key, state)
    }
    if (!state.budgets.some(earlier => covers(earlier, budget))) {
      state.budgets.push(budget)
      this.#frontier.push({ world, state, budget, trail })
    }
    return state
  }

  #expand (visit: Visit): void {
    const { world, state, budget } = visit
    const isFirstVisit = state.isSettled === undefined
    const automaticSteps = state.isSettled === true ? [] : listAutomaticSteps(world, this.#rules)
    state.isSettled = automaticSteps.length === 0
    if (state.isSettled && isFirstVisit) this.#checkSettled(visit)
    for (const step of automaticSteps) this.#follow(visit, step, budget).sources.push(state)

    const remaining = state.isSettled ? budget : spend(budget, 'race')
    if (remaining === undefined) return
    for (const step of listFreeEvents(world, state.isSettled)) this.#follow(visit, step, remaining)
    for (const kind of listKinds(budget)) {
      if (kind === 'race') continue
      const afterEvent = spend(remaining, kind)
      if (afterEvent === undefined) continue
      for (const step of EVENTS[kind](world, this.#rules, this.#scope)) {
        this.#events.add(kind)
        this.#follow(visit, step, afterEvent)
      }
    }
  }

  #follow ({ world, trail: previous }: Visit, step: Step, budget: Budget): State {
    const next = takeStep(world, step)
    const trail = { label: step.label, previous }
    for (const { text, holdsAcross } of this.#scope.promises) {
      if (holdsAcross?.(world, step, next) === false) this.#report(text, trail)
    }
    return this.#enqueue(next, budget, trail)
  }

  #checkSettled ({ world, trail }: Visit): void {
    for (const { text, holdsWhenSettled } of this.#scope.promises) {
      if (holdsWhenSettled?.(world, this.#rules) === false) this.#report(text, trail)
    }
  }

  /** Without this check, pods that overwrite each other's claim forever would escape most promises. */
  #checkThatAllSettle (): void {
    const states = [...this.#states.values()]
    const settling = new Set(states.filter(state => state.isSettled))
    // Iterating over a set also visits what is added to it.
    for (const state of settling) {
      for (const source of state.sources) settling.add(source)
    }
    const restless = states.find(state => !settling.has(state))
    if (restless !== undefined) this.#report(SETTLES, restless.trail)
  }

  #report (text: string, trail: Trail | undefined): void {
    if (this.#broken.has(text)) return
    const labels: string[] = []
    for (let step = trail; step !== undefined; step = step.previous) labels.unshift(step.label)
    this.#broken.set(text, [...this.#scope.prelude ?? [], ...labels])
  }
}

function listKinds (budget: Budget): Array<keyof Budget> {
  return Object.keys(budget) as Array<keyof Budget>
}

function covers (budget: Budget, other: Budget): boolean {
  return budget === other || listKinds(other).every(kind => budget[kind]! >= other[kind]!)
}

/** Returns undefined if nothing is left for that kind of event. */
function spend (budget: Budget, kind: keyof Budget): Budget | undefined {
  const count = budget[kind] ?? 0
  return count === 0 ? undefined : { ...budget, [kind]: count - 1 }
}

function playPrelude (scope: Scope, rules: Rules): World {
  let world = scope.start
  for (const label of scope.prelude ?? []) {
    const events = Object.values(EVENTS).flatMap(listEvents => [...listEvents(world, rules, { groups: scope.groups })])
    const step = [...events, ...listFreeEvents(world, true)].find(event => event.label === label)
    const settled = step && settle(takeStep(world, step), rules)
    if (settled === undefined) throw new Error(`cannot play the prelude of "${scope.name}" at: ${label}`)
    world = settled
  }
  return world
}
