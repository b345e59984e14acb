/** The discrete-event engine: virtual time, seeded randomness, and processes that can crash or freeze. */
import { createSleep } from '../../../src/lib/clock.ts'
import type { Clock } from '../../../src/lib/clock.ts'

/** A seeded pseudorandom number generator (mulberry32). */
export class Random {
  #state: number

  constructor (seed: number) { this.#state = (seed ^ 0x9E3779B9) >>> 0 }

  /** Returns a number in [0, 1). */
  next (): number {
    this.#state = (this.#state + 0x6D2B79F5) >>> 0
    let mixed = this.#state
    mixed = Math.imul(mixed ^ (mixed >>> 15), mixed | 1)
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61)
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 4_294_967_296
  }

  between (low: number, high: number): number { return low + this.next() * (high - low) }
  /** Returns an integer in [low, high]. */
  integer (low: number, high: number): number { return Math.floor(this.between(low, high + 1)) }
  chance (probability: number): boolean { return this.next() < probability }
  pick<T> (items: readonly T[]): T { return items[Math.floor(this.next() * items.length)] as T }
}

interface ScheduledEvent {
  readonly atMs: number
  /** Orders events that are due at the same time. */
  readonly sequence: number
  /** Undefined if the event was canceled. */
  run: (() => void) | undefined
}

/** The virtual clock and the single event queue that drives a run. */
export class Simulation {
  nowMs = 0
  steps = 0
  #sequence = 0
  /** A binary min-heap, ordered by due time. */
  readonly #queue: ScheduledEvent[] = []

  /** Schedules `run` after `ms` of virtual time. Returns a function that cancels the event. */
  after (ms: number, run: () => void): () => void {
    const event: ScheduledEvent = { atMs: roundUp(this.nowMs + Math.max(0, ms)), sequence: this.#sequence++, run }
    this.#push(event)
    return () => { event.run = undefined }
  }

  /** Runs events until `shouldStop` returns true. Checks it after each event, once all microtasks have run. */
  async run (shouldStop: () => boolean): Promise<void> {
    for (let event = this.#pop(); event !== undefined; event = this.#pop()) {
      if (event.run === undefined) continue
      this.nowMs = event.atMs
      this.steps++
      event.run()
      await drainMicrotasks()
      if (shouldStop()) return
    }
  }

  #push (event: ScheduledEvent): void {
    const queue = this.#queue
    let index = queue.push(event) - 1
    while (index > 0) {
      const parent = (index - 1) >> 1
      if (!isBefore(event, queue[parent]!)) break
      queue[index] = queue[parent]!
      index = parent
    }
    queue[index] = event
  }

  #pop (): ScheduledEvent | undefined {
    const queue = this.#queue
    const [first] = queue
    const last = queue.pop()
    if (last === undefined || queue.length === 0) return first
    let index = 0
    for (;;) {
      let child = 2 * index + 1
      if (child >= queue.length) break
      if (child + 1 < queue.length && isBefore(queue[child + 1]!, queue[child]!)) child++
      if (!isBefore(queue[child]!, last)) break
      queue[index] = queue[child]!
      index = child
    }
    queue[index] = last
    return first
  }
}

function isBefore (a: ScheduledEvent, b: ScheduledEvent): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.sequence < b.sequence)
}

/** Rounds up to a multiple of 2^-10 ms. Such values add exactly in floating point, so no timer ever fires early. */
function roundUp (ms: number): number { return Math.ceil(ms * 1_024) / 1_024 }

/** Waits for all pending microtasks. Node runs them before any `nextTick` callback that a microtask schedules. */
async function drainMicrotasks (): Promise<void> { return new Promise(resolve => { process.nextTick(resolve) }) }

/** A simulated OS process. All timers and I/O pass through `deliver`, so a crash or freeze can hit any `await`. */
export class SimulatedProcess {
  isAlive = true
  isFrozen = false
  readonly clock: Clock
  readonly #simulation: Simulation
  readonly #random: Random
  #backlog: Array<{ readonly isTimer: boolean, readonly callback: () => void }> = []

  constructor (simulation: Simulation, random: Random) {
    this.#simulation = simulation
    this.#random = random
    const monotonicOffsetMs = random.integer(1_000, 1_000_000)
    const clockSkewMs = random.integer(-2_000, 2_000)
    const after: Clock['after'] = (ms, callback) => {
      let isCanceled = false
      // Node also clamps timers to at least 1 ms.
      const cancel = simulation.after(Math.max(1, ms), () => {
        this.deliver(() => { if (!isCanceled) callback() }, true)
      })
      return () => {
        isCanceled = true
        cancel()
      }
    }
    this.clock = {
      now: () => simulation.nowMs + monotonicOffsetMs,
      date: () => formatTimestamp(simulation.nowMs + clockSkewMs),
      after,
      sleep: createSleep(after)
    }
  }

  /** Runs a callback in this process. The callback is deferred if the process is frozen, and dropped if it is dead. */
  deliver (callback: () => void, isTimer = false): void {
    if (!this.isAlive) return
    if (this.isFrozen) this.#backlog.push({ isTimer, callback })
    else callback()
  }

  kill (): void {
    this.isAlive = false
    this.#backlog = []
  }

  freeze (): void { this.isFrozen = true }

  /** Resumes the process and replays its backlog, choosing at random between arrival order and timers first. */
  thaw (): void {
    if (!this.isFrozen) return
    this.isFrozen = false
    const backlog = this.#backlog
    this.#backlog = []
    if (this.#random.chance(0.5)) backlog.sort((a, b) => Number(b.isTimer) - Number(a.isTimer))
    for (const { callback } of backlog) this.#simulation.after(0, () => { this.deliver(callback) })
  }
}

const EPOCH_MS = Date.UTC(2026, 0)

/** Formats virtual time as an RFC 3339 timestamp. */
function formatTimestamp (ms: number): string { return new Date(EPOCH_MS + ms).toISOString() }

/** Converts an RFC 3339 timestamp to virtual time in milliseconds. */
export function parseTimestamp (timestamp: string): number { return Date.parse(timestamp) - EPOCH_MS }
