/** Follows the key `maintenance`, and checks who takes and ends each turn. checker.ts checks the quorum around it. */
import type { EndRequest } from '../../../src/admission/rules/maintenance.ts'
import type { Maintenance } from '../../../src/admission/rules/types.ts'
import { MAINTENANCE_KEY } from '../../../src/admission/state/maintenance.ts'
import { KEY_PREFIX } from '../../../src/etcd/client/txn-codec.ts'
import { hexId } from '../../../src/lib/etcd.ts'
import type { MemberId } from '../../../src/lib/etcd.ts'
import type { Invariant } from './checker.ts'
import type { Environment } from './endpoint.ts'

/** The turn that is stored in etcd. */
interface Turn extends Maintenance {
  /** When the write that took or last repeated it was sent. */
  readonly writtenAtMs: number
  readonly leaseId: string
}

type Report = (invariant: Invariant, message: string) => void

export const TURN_KEY = KEY_PREFIX + MAINTENANCE_KEY
/** An `end` that cannot read the key at first compares the clocks of two hosts, and each is off by up to 2 s. */
const CLOCK_DIFFERENCE_MS = 4_100

export class TurnChecker {
  /** Its member may have been removed. */
  current: Turn | undefined
  readonly #acceptedOutages = new Set<MemberId>()
  readonly #acceptedRisks = new Set<MemberId>()
  readonly #forcedEnds = new Set<MemberId>()
  /** For each kind and member, the time up to which an `end` covers the turns that were written. */
  readonly #endableUntilMs = { operator: new Map<MemberId, number>(), restart: new Map<MemberId, number>() }
  readonly #lastHeldMs = new Map<MemberId, number>()
  /** Keyed by the value that was written. */
  readonly #sentAtMs = new Map<string, number>()
  readonly #environment: Environment
  readonly #report: Report

  constructor (environment: Environment, report: Report) {
    this.#environment = environment
    this.#report = report
  }

  /** Records that an operator accepts the outage of one or two voters during a member's turn. */
  acceptOutage (id: MemberId): void { this.#acceptedOutages.add(id) }

  /** Records that an installer's operator accepts a restart whatever the state of the other voters. */
  acceptRisk (id: MemberId): void { this.#acceptedRisks.add(id) }

  /** Reports whether a member may get a turn although the quorum needs it. */
  mayCostQuorum (id: MemberId): boolean {
    return this.#acceptedRisks.has(id) || (this.#environment.etcd.voters.length <= 2 && this.#acceptedOutages.has(id))
  }

  /** Records that a member's turn may be ended whatever its state. */
  authorizeForcedEnd (id: MemberId): void { this.#forcedEnds.add(id) }
  isEndForced (id: MemberId): boolean { return this.#forcedEnds.has(id) }

  /** Records that a server sends a write of the key. */
  onWriteSent (value: string): void { this.#sentAtMs.set(value, this.#environment.simulation.nowMs) }

  /** @param isBlind whether the request could not read the key */
  onEndStarted ({ memberId, isRestart = false, force }: EndRequest, isBlind: boolean): void {
    const untilMs = this.#environment.simulation.nowMs + (isBlind ? CLOCK_DIFFERENCE_MS : 0)
    const extend = (times: Map<MemberId, number>): void => {
      times.set(memberId, Math.max(untilMs, times.get(memberId) ?? 0))
    }
    if (!isRestart) extend(this.#endableUntilMs.operator)
    if (isRestart || force) extend(this.#endableUntilMs.restart)
  }

  /** Checks that a member that was told to go down has had the turn at some time since it asked. */
  onBegun (id: MemberId, askedAtMs: number): void {
    if (this.current?.memberId === id || (this.#lastHeldMs.get(id) ?? -Infinity) >= askedAtMs) return
    this.#report('single-holder', `${this.#displayName(id)} was told to go down, but never had the turn`)
  }

  /** Checks a change of the key as etcd applies it. */
  onKeyChanged (): void {
    const { simulation: { nowMs }, etcd } = this.#environment
    const previous = this.current
    const pair = etcd.store.pairs.get(TURN_KEY)
    const value = String(pair?.value)
    const writtenAtMs = this.#sentAtMs.get(value) ?? nowMs
    this.current = pair && { ...JSON.parse(value) as Maintenance, writtenAtMs, leaseId: pair.lease }
    if (previous === undefined) return
    this.#lastHeldMs.set(previous.memberId, nowMs)
    if (etcd.members.every(({ id }) => id !== previous.memberId)) return
    if (this.current === undefined) this.#checkDeletion(previous)
    else this.#checkOverwrite(previous, this.current)
  }

  #checkOverwrite (previous: Turn, next: Turn): void {
    const isSameHolder = next.user === previous.user && next.isRestart !== true
    if (next.memberId === previous.memberId && (previous.isRestart === true || isSameHolder)) return
    this.#report('single-holder', `${this.#describe(next)} replaced ${this.#describe(previous)}`)
  }

  #checkDeletion (turn: Turn): void {
    const kind = turn.isRestart === true ? 'restart' : 'operator'
    const { leases } = this.#environment.etcd.store
    const hasExpired = kind === 'restart' && turn.leaseId !== '0' && !leases.has(turn.leaseId)
    if (hasExpired || (this.#endableUntilMs[kind].get(turn.memberId) ?? -Infinity) >= turn.writtenAtMs) return
    this.#report('justified-end', `${this.#describe(turn)} was deleted, but no \`end\` had started after it was taken`)
  }

  #describe ({ user, memberId }: Turn): string { return `the turn of ${user} for ${this.#displayName(memberId)}` }
  #displayName (id: MemberId): string { return this.#environment.etcd.findNode(id)?.host ?? hexId(id) }
}
