/** Takes part in an election: polls the other hosts, and applies the rules until they give a result. */
import { errorCode, errorMessage, LockkeeperError } from '../../../lib/errors.ts'
import type { Message } from '../../../lib/message.ts'
import { pollUntil } from '../../../lib/poll.ts'
import type { BallotStore } from './ballot-file.ts'
import { EMPTY_HISTORY, recordPoll } from './history.ts'
import type { PollHistory } from './history.ts'
import { describeWait } from './messages.ts'
import { buildReport, REPORT_INTERVAL_MS } from './report.ts'
import type { ElectionReport } from './report.ts'
import type { BootstrapWindow, ElectionFacts, ElectionStep, Terms, WaitReason } from './rules.ts'
import { survey } from './survey.ts'
import type { Search } from './survey.ts'

const POLL_MS = 400
/** An election takes several rounds, in each of which one host waits for the others to see its ballot. */
const ACTIVE_POLL_MS = 100
const ACTIVE_FOR_MS = 1_000
/** How often a pause checks whether the dialers have changed. That needs no request. */
const LOCAL_POLL_MS = 20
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
  readonly readDialers: () => ElectionFacts['dialers']
  /** Whether this host has no --peers. */
  readonly reliesOnToken?: boolean | undefined
  /** Called whenever the reason to wait, or the evidence for it, has changed. */
  readonly onWait?: WaitListener | undefined
  /** Called whenever the report has changed, and at intervals. Must not reject. */
  readonly onReport?: ((report: ElectionReport) => Promise<void>) | undefined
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
  const { electionId, expect, search, window, ballots, processId, readDialers, signal } = election
  const waits = new WaitReporter(election)
  let history = EMPTY_HISTORY
  for (;;) {
    const polled = await survey(search, processId, signal)
    history = recordPoll(history, polled, ballots.read())
    const { sightings } = history
    if (signal.aborted) throw waits.toError(signal.reason)
    const gather = (): ElectionFacts => ({
      electionId, expect, sightings, window, ballot: ballots.read(), dialers: readDialers(), nowMs: Date.now()
    })
    let facts = gather()
    let step = decide(facts)
    while (isWrite(step)) {
      await ballots.write(step.ballot)
      facts = gather()
      step = decide(facts)
    }
    if (!isWait(step)) return { step, facts }
    const timeoutMs = choosePauseMs(await waits.report(step.reason, facts, history))
    const haveDialersChanged = (): boolean => readDialers()?.join() !== facts.dialers?.join()
    await pollUntil(haveDialersChanged, { intervalMs: LOCAL_POLL_MS, timeoutMs, signal })
  }
}

function choosePauseMs (unchangedForMs: number): number {
  if (unchangedForMs >= IDLE_AFTER_MS) return IDLE_POLL_MS
  return unchangedForMs < ACTIVE_FOR_MS ? ACTIVE_POLL_MS : POLL_MS
}

/** Reports a wait when it begins, and again with its hint once it has lasted. Most waits end by themselves. */
class WaitReporter {
  readonly #election: Election
  #message: Message = { summary: 'looking for other hosts' }
  #key = ''
  #sinceMs = 0
  #isIdle = false
  #published = { key: '', atMs: 0 }

  constructor (election: Election) {
    this.#election = election
  }

  /** Returns the milliseconds for which nothing has changed. */
  async report (reason: WaitReason, facts: ElectionFacts, history: PollHistory): Promise<number> {
    const { onWait, reliesOnToken = false } = this.#election
    const early = describeWait(reason, facts, { history, reliesOnToken, hasLasted: false })
    this.#message = describeWait(reason, facts, { history, reliesOnToken, hasLasted: true })
    // A host that is down causes different errors in turn, and a load balancer leads to this host and others in turn.
    const addresses = facts.sightings.map(({ kind, url }) => [kind === 'self' ? 'host' : kind, url])
    const key = JSON.stringify([early.summary, addresses])
    if (key !== this.#key) {
      this.#key = key
      this.#sinceMs = performance.now()
      this.#isIdle = false
      onWait?.(reason, { summary: early.summary, evidence: early.evidence })
    } else if (!this.#isIdle && performance.now() - this.#sinceMs >= IDLE_AFTER_MS) {
      this.#isIdle = true
      onWait?.(reason, this.#message)
    }
    await this.#publish(buildReport(reason, this.#isIdle ? this.#message : early, facts, history))
    return performance.now() - this.#sinceMs
  }

  async #publish (report: ElectionReport): Promise<void> {
    const key = JSON.stringify([this.#key, this.#isIdle, report.hosts])
    if (key === this.#published.key && performance.now() - this.#published.atMs < REPORT_INTERVAL_MS) return
    this.#published = { key, atMs: performance.now() }
    await this.#election.onReport?.(report)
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
