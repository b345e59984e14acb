import type { Simulation } from './engine.ts'

/** Tracks network partitions. Links are directed, so a partition can deliver requests but drop their responses. */
export class Network {
  /** The number of active partitions on each link, keyed by `from>to`. */
  readonly #partitions = new Map<string, number>()
  readonly #healedAtMs = new Map<string, number>()
  readonly #simulation: Simulation

  constructor (simulation: Simulation) { this.#simulation = simulation }

  /** Drops messages from one host to another until the matching `heal`. `*` matches every host. */
  partition (from: string, to: string): void { this.#adjustPartitions(from, to, 1) }
  heal (from: string, to: string): void { this.#adjustPartitions(from, to, -1) }

  canSend (from: string, to: string): boolean {
    if (this.#partitions.size === 0 || from === to) return true
    return !matchingLinks(from, to).some(link => this.#partitions.has(link))
  }

  /** Reports whether messages pass in both directions. */
  areConnected (a: string, b: string): boolean { return this.canSend(a, b) && this.canSend(b, a) }

  /** Returns how long a link has been up, or 0 if it is partitioned. */
  linkUptimeMs (from: string, to: string): number {
    if (!this.canSend(from, to)) return 0
    const healedAtMs = matchingLinks(from, to).map(link => this.#healedAtMs.get(link) ?? -Infinity)
    return this.#simulation.nowMs - Math.max(...healedAtMs)
  }

  /** Returns the last time that any link to or from a host was partitioned, or -Infinity if none ever was. */
  lastPartitionedMs (host: string): number {
    const involvesHost = (link: string): boolean => link.split('>').some(side => side === host || side === '*')
    if ([...this.#partitions.keys()].some(involvesHost)) return this.#simulation.nowMs
    return Math.max(-Infinity, ...[...this.#healedAtMs].map(([link, atMs]) => involvesHost(link) ? atMs : -Infinity))
  }

  #adjustPartitions (from: string, to: string, delta: number): void {
    const link = `${from}>${to}`
    const count = (this.#partitions.get(link) ?? 0) + delta
    if (count === 0) {
      this.#partitions.delete(link)
      this.#healedAtMs.set(link, this.#simulation.nowMs)
    } else {
      this.#partitions.set(link, count)
    }
  }
}

function matchingLinks (from: string, to: string): string[] {
  return [`${from}>${to}`, `*>${to}`, `${from}>*`]
}
