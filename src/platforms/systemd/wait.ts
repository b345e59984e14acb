/** Waits for a service, and relays what it logs for the operator. */
import { systemClock } from '../../lib/clock.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import type { Result } from '../../lib/result.ts'
import { findExitCause } from '../../member/join/decide.ts'
import type { PlanContext } from '../../member/plan/context.ts'
import { waitUntil } from '../../member/plan/wait.ts'
import { findFailureMessage, readJournal, readServiceState } from './systemctl.ts'
import type { ServiceStatus } from './systemctl.ts'

/** A service must stay healthy for this long, so that a crash right after startup does not count as success. */
const MIN_READY_MS = 2_000
const MAX_RECOVERABLE_EXITS = 2
/** The joiner's messages precede etcd's, of which a start logs hundreds as it replays the membership changes. */
const MAX_RELAYED_LINES = 5_000

/** `mayBeStarting` accepts a service whose process runs, but has not told systemd that it is ready. */
export type Check = () => Promise<Result<{ mayBeStarting?: true }>>

/**
 * Waits until a service is active and `check` succeeds, without a restart in between.
 * @throws LockkeeperError with the code `ServiceFailed` and the service's own error message if it exits
 */
export async function waitForService (name: string, check: Check, context: PlanContext): Promise<void> {
  const failedInvocations = new Set<string>()
  const reported = new Set<string>()
  const report: PlanContext['onEvent'] = event => {
    if (!reported.has(event.message)) context.onEvent(event)
    reported.add(event.message)
  }
  let previous: ServiceStatus | undefined
  await waitUntil(async (): Promise<Result> => {
    const { status, invocationId } = await readServiceState(name)
    if (status === 'restart-pending' || status === 'stopped') {
      const lines = await readJournal(name, invocationId)
      // The joiner recovers from some etcd exits at its next start, such as a peer that was slow to respond.
      const isRecoverable = status === 'restart-pending' &&
        (findExitCause(lines) !== undefined || lines.some(line => line.startsWith('retrying: ')))
      const message = `${name}.service exited: ${findFailureMessage(lines)}`
      if (isRecoverable && failedInvocations.add(invocationId).size <= MAX_RECOVERABLE_EXITS) {
        return { ok: false, message }
      }
      throw new LockkeeperError(message, { code: 'ServiceFailed' })
    }
    const starting = { ok: false, message: `${name}.service is starting` } as const
    // The joiner runs before etcd starts. Read once more afterward, to get its last lines.
    const hasOutput = status === 'preparing' || previous === 'preparing' || (status === 'starting' && !previous)
    const joinerStatus = hasOutput ? await relayJournal(name, invocationId, report) : undefined
    previous = status
    if (status === 'preparing') return { ok: false, message: joinerStatus ?? starting.message }
    const result = await check()
    if (!result.ok) return result
    const accepted: readonly ServiceStatus[] = result.mayBeStarting === true ? ['running', 'starting'] : ['running']
    if (!accepted.includes(status)) return starting
    await systemClock.sleep(MIN_READY_MS)
    const later = await readServiceState(name)
    return accepted.includes(later.status) && later.invocationId === invocationId ? check() : starting
  }, { ...context, onEvent: report })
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
