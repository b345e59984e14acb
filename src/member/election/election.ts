/** Takes part in an election: polls the other hosts, and applies the rules until they give a result. */
import { systemClock } from '../../lib/clock.ts'
import { errorCode, errorMessage, LockkeeperError } from '../../lib/errors.ts'
import type { Message } from '../../lib/message.ts'
import type { BallotStore } from './ballot-file.ts'
import { describeWait } from './messages.ts'
import { keepUnverified } from './rules.ts'
import type { BootstrapWindow, ElectionFacts, ElectionStep, Sighting, Terms, WaitReason } from './rules.ts'
import { survey } from './survey.ts'
import type { Search } from './survey.ts'

const POLL_MS = 400
const IDLE_POLL_MS = 2_000
/** After this long without a change, the wait is for a host or an operator, and not for the next step. */
const IDLE_AFTER_MS = 30_000

export type WaitListener = (reason: WaitReason, message: Message) => void

export interface Election extends Terms {
  readonly search: Search
  readonly window: BootstrapWindow
  readonly ballots: BallotStore
  /** Random. */
  readonly processId: string
  readonly readFormerPeers: () => ElectionFacts['formerPeers']
  /** Called whenever the reason to wait, or the evidence for it, has changed. */
  readonly onWait?: WaitListener | undefined
  readonly signal: AbortSignal
}

type Pending = Extract<ElectionStep, { kind: 'write' | 'wait' }>

/**
 * Polls and decides until the step is neither to write nor to wait.
 * @returns that step, and the facts behind it
 * @throws LockkeeperError with the last reason to wait, once the signal has aborted
 */
export async function holdElection<Final extends { readonly kind: string }> (
  election: Election, decide: (facts: ElectionFacts) => Final | Pending
): Promise<{ readonly step: Final, readonly facts: ElectionFacts }> {
  const { electionId, expect, search, window, ballots, processId, readFormerPeers, signal } = election
  const waits = new WaitReporter(election.onWait)
  let previous: readonly Sighting[] = []
  for (;;) {
    const sightings = keepUnverified(previous, await survey(search, processId, signal))
    previous = sightings
    if (signal.aborted) throw waits.toError(signal.reason)
    const gather = (): ElectionFacts => ({
      electionId, expect, sightings, window, ballot: ballots.read(), formerPeers: readFormerPeers(), nowMs: Date.now()
    })
    let facts = gather()
    let step = decide(facts)
    while (isWrite(step)) {
      await ballots.write(step.ballot)
      facts = gather()
      step = decide(facts)
    }
    if (!isWait(step)) return { step, facts }
    const isIdle = waits.report(step.reason, facts)
    await systemClock.sleep(isIdle ? IDLE_POLL_MS : POLL_MS, signal)
  }
}

/** Reports a wait when it begins, and again with its hint once it has lasted. Most waits end by themselves. */
class WaitReporter {
  readonly #onWait: WaitListener | undefined
  #message: Message = { summary: 'looking for other hosts' }
  #key = ''
  #sinceMs = 0
  #isIdle = false

  constructor (onWait: WaitListener | undefined) {
    this.#onWait = onWait
  }

  /** Returns true if nothing has changed for a long time. */
  report (reason: WaitReason, facts: ElectionFacts): boolean {
    const message = this.#message = describeWait(reason, facts)
    // A host that is down causes different errors in turn, so those are left out.
    const key = JSON.stringify([message.summary, facts.sightings.map(({ kind, url }) => [kind, url])])
    if (key !== this.#key) {
      this.#key = key
      this.#sinceMs = performance.now()
      this.#isIdle = false
      this.#onWait?.(reason, { summary: message.summary, evidence: message.evidence })
    } else if (!this.#isIdle && performance.now() - this.#sinceMs >= IDLE_AFTER_MS) {
      this.#isIdle = true
      this.#onWait?.(reason, message)
    }
    return this.#isIdle
  }

  /** Returns the error for a timeout or an interruption, with the latest wait. */
  toError (cause: unknown): LockkeeperError {
    const summary = `${errorMessage(cause)} while ${this.#message.summary}`
    return new LockkeeperError({ ...this.#message, summary }, { code: errorCode(cause), cause })
  }
}

function isWrite (step: { readonly kind: string }): step is Extract<Pending, { kind: 'write' }> {
  return step.kind === 'write'
}

function isWait (step: { readonly kind: string }): step is Extract<Pending, { kind: 'wait' }> {
  return step.kind === 'wait'
}
