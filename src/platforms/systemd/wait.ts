/** Waits for a service, and relays what it logs for the operator. */
import type { PlanContext } from '../../cluster/plan/context.ts'
import { waitUntil } from '../../cluster/plan/wait.ts'
import { systemClock } from '../../lib/clock.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import type { Result } from '../../lib/result.ts'
import { findExitCause } from '../../member/join/decide.ts'
import { findFailureMessage, readJournal, readServiceState } from './systemctl.ts'
import type { ServiceState } from './systemctl.ts'

/** A service must stay healthy for this long, so that a crash right after startup does not count as success. */
const MIN_READY_MS = 2_000
const MAX_RECOVERABLE_EXITS = 2
/** The joiner's messages precede etcd's, of which a start logs hundreds as it replays the membership changes. */
const MAX_RELAYED_LINES = 5_000
/** Reading the journal takes CPU time from the service that is starting. */
const RELAY_INTERVAL_MS = 500

/** `mayBeStarting` accepts a service whose process runs, but has not told systemd that it is ready. */
export type Check = () => Promise<Result<{ mayBeStarting?: true }>>

/** Follows one service. Successive waits can share it, so that they relay each of its messages once. */
export class ServiceWatch {
  readonly name: string
  readonly check: Check
  /** The messages that the operator has seen. */
  readonly reported = new Set<string>()
  readonly #failedInvocations = new Set<string>()
  #previous: ServiceState | undefined
  #relayedAtMs = -Infinity
  #lastLine: string | undefined

  constructor (name: string, check: Check) {
    this.name = name
    this.check = check
  }

  /**
   * Returns the service's state, or why it has no main process yet.
   * @throws LockkeeperError with the code `ServiceFailed` and the service's own error message if it has exited
   */
  async readState (onEvent: PlanContext['onEvent']): Promise<Result<ServiceState>> {
    const state = await readServiceState(this.name)
    const { status, invocationId, pid } = state
    if (status === 'restart-pending' || status === 'stopped') return this.#explainExit(state)
    // The joiner runs before etcd starts, and the sync after it. Read once more after each, to get its last lines.
    const previous = this.#previous
    this.#previous = state
    const hasMovedOn = previous?.status === 'preparing' && (status !== 'preparing' || pid !== previous.pid)
    const isDue = status === 'preparing' && performance.now() - this.#relayedAtMs >= RELAY_INTERVAL_MS
    const hasOutput = hasMovedOn || isDue || (status === 'starting' && previous === undefined)
    if (hasOutput) {
      this.#lastLine = await relayJournal(this.name, invocationId, onEvent)
      this.#relayedAtMs = performance.now()
    }
    if (status === 'preparing' && pid === 0) return { ok: false, message: this.#lastLine ?? starting(this).message }
    return { ok: true, ...state }
  }

  async #explainExit ({ status, invocationId }: ServiceState): Promise<Result<never>> {
    const lines = await readJournal(this.name, invocationId)
    // The joiner recovers from some etcd exits at its next start, such as a peer that was slow to respond.
    const isRecoverable = status === 'restart-pending' &&
      (findExitCause(lines) !== undefined || lines.some(line => line.startsWith('retrying: ')))
    const message = `${this.name}.service exited: ${findFailureMessage(lines)}`
    if (isRecoverable && this.#failedInvocations.add(invocationId).size <= MAX_RECOVERABLE_EXITS) {
      return { ok: false, message }
    }
    throw new LockkeeperError(message, { code: 'ServiceFailed' })
  }
}

/**
 * Waits until a service is active and `check` succeeds, without a restart in between.
 * @param companion another service that must do the same, during the same period
 * @throws LockkeeperError with the code `ServiceFailed` and the service's own error message if either exits
 */
export async function waitForService (
  name: string, check: Check, context: PlanContext, companion?: ServiceWatch
): Promise<void> {
  await waitUntilStable([new ServiceWatch(name, check), ...companion === undefined ? [] : [companion]], context)
}

/** Like {@link waitForService}, for services that are already being followed. */
export async function waitUntilStable (watches: readonly ServiceWatch[], context: PlanContext): Promise<void> {
  const quiet = withoutRepeats(watches, context)
  await waitUntil(async (): Promise<Result> => {
    const first = await checkAll(watches, quiet)
    if (!first.ok) return first
    await systemClock.sleep(MIN_READY_MS)
    const later = await checkAll(watches, quiet)
    if (!later.ok) return later
    const restarted = watches.find((_, index) => later.invocationIds[index] !== first.invocationIds[index])
    return restarted === undefined ? later : starting(restarted)
  }, quiet)
}

/**
 * Waits until a service's check first succeeds. It may still be starting, or crash soon, so {@link waitUntilStable}
 * must follow.
 * @throws LockkeeperError like {@link waitForService}
 */
export async function waitUntilResponding (watch: ServiceWatch, context: PlanContext): Promise<void> {
  const quiet = withoutRepeats([watch], context)
  await waitUntil(async () => {
    const state = await watch.readState(quiet.onEvent)
    return state.ok ? watch.check() : state
  }, quiet)
}

/** Checks once that all services are active and pass their checks, and identifies their starts. */
async function checkAll (
  watches: readonly ServiceWatch[], { onEvent }: PlanContext
): Promise<Result<{ readonly invocationIds: readonly string[] }>> {
  // All states come first, because the exit of one service may be why another fails its check.
  const states = new Map<ServiceWatch, Result<ServiceState>>()
  for (const watch of watches) states.set(watch, await watch.readState(onEvent))
  const invocationIds: string[] = []
  for (const [watch, state] of states) {
    if (!state.ok) return state
    if (state.status === 'preparing') return starting(watch)
    const result = await watch.check()
    if (!result.ok) return result
    if (state.status === 'starting' && result.mayBeStarting !== true) return starting(watch)
    invocationIds.push(state.invocationId)
  }
  return { ok: true, invocationIds }
}

function starting ({ name }: ServiceWatch): { readonly ok: false, readonly message: string } {
  return { ok: false, message: `${name}.service is starting` }
}

function withoutRepeats (watches: readonly ServiceWatch[], { signal, onEvent }: PlanContext): PlanContext {
  return {
    signal,
    onEvent (event) {
      if (!watches.some(({ reported }) => reported.has(event.message))) onEvent(event)
      for (const { reported } of watches) reported.add(event.message)
    }
  }
}

/** Reports a service's messages for the operator, and returns the latest one. */
async function relayJournal (
  name: string, invocationId: string, onEvent: PlanContext['onEvent']
): Promise<string | undefined> {
  const journal = await readJournal(name, invocationId, MAX_RELAYED_LINES)
  // Skip log records (JSON, or timestamped text from etcd 3.4 and k0s) and systemd's own messages.
  const lines = journal.filter(line => !/^([{[\d]|raft\d|time=|Start(ing|ed) )/.test(line))
  for (const message of lines) onEvent({ kind: 'progress', message })
  return lines.at(-1)
}

/** Waits until a service that reports no readiness is running. */
export async function waitUntilRunning (name: string, context: PlanContext): Promise<void> {
  await waitUntil(async () => {
    const { status, invocationId } = await readServiceState(name)
    if (status === 'running') return { ok: true }
    if (status === 'preparing' || status === 'starting') return { ok: false, message: `${name}.service is starting` }
    const message = `${name}.service exited: ${findFailureMessage(await readJournal(name, invocationId))}`
    throw new LockkeeperError(message, { code: 'ServiceFailed' })
  }, context)
}
