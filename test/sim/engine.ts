/** Virtual time, chance, and processes that die or stand still. Whatever happens is an event of one queue. */
import type { Clock } from '../../src/lib/clock.ts'
import { createSleep } from '../../src/lib/clock.ts'

/** Random numbers that a seed repeats (mulberry32). */
export class Random {
  #state: number

  constructor (seed: number) { this.#state = (seed ^ 0x9E3779B9) >>> 0 }

  /** From 0 up to 1. */
  next (): number {
    this.#state = (this.#state + 0x6D2B79F5) >>> 0
    let mixed = this.#state
    mixed = Math.imul(mixed ^ (mixed >>> 15), mixed | 1)
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61)
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 4_294_967_296
  }

  between (low: number, high: number): number { return low + this.next() * (high - low) }
  /** Both limits included. */
  integer (low: number, high: number): number { return Math.floor(this.between(low, high + 1)) }
  chance (probability: number): boolean { return this.next() < probability }
  pick<T> (from: readonly [T, ...T[]] | readonly T[]): T { return from[Math.floor(this.next() * from.length)] as T }
}

interface Event {
  readonly atMs: number
  readonly turn: number
  run: (() => void) | undefined
}

export class Simulation {
  nowMs = 0
  steps = 0
  #turn = 0
  /** A binary heap, the next event first. */
  readonly #queue: Event[] = []

  /** @returns cancels it */
  after (ms: number, run: () => void): () => void {
    const event: Event = { atMs: roundUp(this.nowMs + Math.max(0, ms)), turn: this.#turn++, run }
    this.#insert(event)
    return () => { event.run = undefined }
  }

  async sleep (ms: number): Promise<void> { return new Promise(resolve => { this.after(ms, resolve) }) }

  /** Runs events until `isOver`, which is asked after each one, when all that it has set off has run. */
  async run (isOver: () => boolean): Promise<void> {
    for (let event = this.#next(); event !== undefined; event = this.#next()) {
      if (event.run === undefined) continue
      this.nowMs = event.atMs
      this.steps++
      event.run()
      await settled()
      if (isOver()) return
    }
  }

  #insert (event: Event): void {
    const queue = this.#queue
    let at = queue.push(event) - 1
    while (at > 0) {
      const parent = (at - 1) >> 1
      if (!isBefore(event, queue[parent]!)) break
      queue[at] = queue[parent]!
      at = parent
    }
    queue[at] = event
  }

  #next (): Event | undefined {
    const queue = this.#queue
    const [first] = queue
    const last = queue.pop()
    if (last === undefined || queue.length === 0) return first
    let at = 0
    for (;;) {
      let child = 2 * at + 1
      if (child >= queue.length) break
      if (child + 1 < queue.length && isBefore(queue[child + 1]!, queue[child]!)) child++
      if (!isBefore(queue[child]!, last)) break
      queue[at] = queue[child]!
      at = child
    }
    queue[at] = last
    return first
  }
}

function isBefore (a: Event, b: Event): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.turn < b.turn)
}

/** To multiples of 2^-10 ms, whose sums are exact: a timer is never early, however long the sum. */
function roundUp (ms: number): number { return Math.ceil(ms * 1_024) / 1_024 }

/** Node runs this when no promise has anything left to do. */
async function settled (): Promise<void> { return new Promise(resolve => { process.nextTick(resolve) }) }

/** What a process waits for reaches it through `deliver`, so it can die or stand still at any of its awaits. */
export class SimulatedProcess {
  isAlive = true
  isFrozen = false
  readonly clock: Clock
  readonly #simulation: Simulation
  readonly #random: Random
  #mail: Array<{ readonly isTimer: boolean, readonly open: () => void }> = []

  constructor (simulation: Simulation, random: Random) {
    this.#simulation = simulation
    this.#random = random
    const startedMs = random.integer(1_000, 1_000_000)
    const isAheadMs = random.integer(-2_000, 2_000)
    const after: Clock['after'] = (ms, work) => {
      let isCancelled = false
      // Node takes no time below a millisecond either.
      const cancel = simulation.after(Math.max(1, ms), () => {
        this.deliver(() => { if (!isCancelled) work() }, true)
      })
      return () => {
        isCancelled = true
        cancel()
      }
    }
    this.clock = {
      now: () => simulation.nowMs + startedMs,
      date: () => dateAt(simulation.nowMs + isAheadMs),
      after,
      sleep: createSleep(after)
    }
  }

  deliver (open: () => void, isTimer = false): void {
    if (!this.isAlive) return
    if (this.isFrozen) this.#mail.push({ isTimer, open })
    else open()
  }

  kill (): void {
    this.isAlive = false
    this.#mail = []
  }

  freeze (): void { this.isFrozen = true }

  /** What has come meanwhile is dealt with one by one, timers first or in the order in which it came. */
  thaw (): void {
    if (!this.isFrozen) return
    this.isFrozen = false
    const mail = this.#mail
    this.#mail = []
    if (this.#random.chance(0.5)) mail.sort((a, b) => Number(b.isTimer) - Number(a.isTimer))
    for (const { open } of mail) this.#simulation.after(0, () => { this.deliver(open) })
  }
}

const EPOCH_MS = Date.UTC(2026, 0)

/** RFC 3339, for a time of the simulation. */
function dateAt (ms: number): string { return new Date(EPOCH_MS + ms).toISOString() }
export function msAt (date: string): number { return Date.parse(date) - EPOCH_MS }
