/** Applies a list of steps to the host, and undoes them in reverse order if one fails. */
import { errorCode, errorMessage, LockkeeperError, RefusedError, wrapError } from '../../lib/errors.ts'
import type { PlanContext } from './context.ts'

/** Limits each rollback action, independently of --timeout. A k0s restart can take two minutes. */
const ROLLBACK_TIMEOUT_MS = 180_000

type Action = (context: PlanContext) => Promise<unknown>

export interface Step {
  /** `apply` steps change the host. `verify` steps only observe it. */
  readonly phase: 'apply' | 'verify'
  /** An imperative phrase, such as "write /etc/lockkeeper/token". */
  readonly description: string
  readonly run: (transaction: Transaction) => Promise<void>
}

export interface Transaction extends PlanContext {
  /** Registers an action that undoes a change. Actions run in reverse order. */
  readonly onRollback: (description: string, undo: Action) => void
  /** Registers an action that needs the restored files, such as a restart. Actions run in registration order. */
  readonly afterRollback: (description: string, action: Action) => void
  /** Registers a cleanup that runs if the changes are kept. Cleanups run in registration order. */
  readonly onCommit: (cleanup: () => Promise<void>) => void
  /** Keeps the changes made so far, even if a later step fails. That error then has `outcome` as evidence. */
  readonly checkpoint: (outcome: string) => void
}

/** Thrown by an undo action if continuing the rollback would endanger the cluster. All earlier changes are kept. */
export class RollbackHaltedError extends LockkeeperError {
  override readonly name = 'RollbackHaltedError'
}

interface RollbackAction {
  readonly description: string
  readonly action: Action
}

/** Creates a step that changes the host. */
export function applyStep (description: string, run: Step['run']): Step {
  return { phase: 'apply', description, run }
}

/** Creates a step that checks the outcome. */
export function verifyStep (description: string, run: Step['run']): Step {
  return { phase: 'verify', description, run }
}

/** Creates a step that plans its changes only when it runs, because they depend on the outcome of earlier steps. */
export function deferredStep (description: string, plan: (context: PlanContext) => Promise<readonly Step[]>): Step {
  return applyStep(description, async transaction => runSteps(await plan(transaction), transaction))
}

/** Runs steps as part of the current step. */
export async function runSteps (steps: readonly Step[], transaction: Transaction): Promise<void> {
  for (const step of steps) await runStep(step, transaction)
}

async function runStep ({ phase, description, run }: Step, transaction: Transaction): Promise<void> {
  transaction.signal.throwIfAborted()
  transaction.onEvent({ kind: 'step', phase, message: description })
  await run(transaction)
}

/**
 * Runs the steps in order. If one fails or the context aborts, rolls back the changes made so far.
 * @throws LockkeeperError with the code of the original failure, or `RollbackIncomplete` if any change remains
 */
export async function runTransaction (steps: readonly Step[], context: PlanContext): Promise<void> {
  const rollbackActions: RollbackAction[] = []
  const cleanups: Array<() => Promise<void>> = []
  let kept: { readonly outcome: string, readonly cleanupCount: number } | undefined
  const transaction: Transaction = {
    ...context,
    onRollback: (description, action) => { rollbackActions.unshift({ description, action }) },
    afterRollback: (description, action) => { rollbackActions.push({ description, action }) },
    onCommit: cleanup => { cleanups.push(cleanup) },
    checkpoint (outcome) {
      rollbackActions.length = 0
      kept = { outcome, cleanupCount: cleanups.length }
    }
  }
  for (const step of steps) {
    try {
      await runStep(step, transaction)
    } catch (cause) {
      const message = wrapError(`cannot ${step.description}`, cause)
      if (rollbackActions.length > 0) context.onEvent({ kind: 'failed', message: message.summary })
      const failures = await rollBack(rollbackActions, context)
      await cleanUp(cleanups.slice(0, kept?.cleanupCount ?? 0))
      // A refusal keeps its exit code.
      const Failure = cause instanceof RefusedError ? RefusedError : LockkeeperError
      const { evidence = [] } = message
      if (failures.length > 0) {
        const remains = failures.map(failure => `The rollback is incomplete: ${failure}`)
        throw new Failure(message, { code: 'RollbackIncomplete', cause, evidence: [...evidence, ...remains] })
      }
      const outcome = rollbackActions.length === 0 ? 'No changes were made' : 'All changes were rolled back'
      throw new Failure(message, { code: errorCode(cause), cause, evidence: [...evidence, kept?.outcome ?? outcome] })
    }
  }
  await cleanUp(cleanups)
}

/** A leftover backup file is not a failure, so errors are ignored. */
async function cleanUp (cleanups: ReadonlyArray<() => Promise<void>>): Promise<void> {
  for (const cleanup of cleanups) await cleanup().catch(() => undefined)
}

/** Runs every action, even if an earlier one fails, and returns the error messages. */
async function rollBack (actions: readonly RollbackAction[], { onEvent }: PlanContext): Promise<string[]> {
  const failures: string[] = []
  for (const { description, action } of actions) {
    onEvent({ kind: 'step', phase: 'rollback', message: description })
    try {
      await action({ onEvent, signal: AbortSignal.timeout(ROLLBACK_TIMEOUT_MS) })
    } catch (error) {
      failures.push(`cannot ${description}: ${errorMessage(error)}`)
      if (error instanceof RollbackHaltedError) break
    }
  }
  return failures
}
