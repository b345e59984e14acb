/** The flow shared by `install`, `uninstall` and `restore`: preflight, confirm, apply, verify, or roll back. */
import { tryLockDirectory } from '../../lib/directory-lock.ts'
import * as durable from '../../lib/durable.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { INSTALLER_LOCK } from '../../member/state/directory.ts'
import type { PlanContext } from './context.ts'
import { runTransaction } from './transaction.ts'
import type { Step } from './transaction.ts'

export interface QuorumRisk {
  readonly message: string
  /** False if the outage is brief and unavoidable, so that an unattended run may proceed after the warning. */
  readonly requiresConsent: boolean
  /** Set if the restart could take down a healthy cluster, which not even `--yes` permits. */
  readonly isRefused?: true
}

/** Assesses the risk of a plan that restarts a member, and calls `apply` while no other host may restart its own. */
export type RestartGuard =
  (apply: (risk: QuorumRisk | undefined) => Promise<void>, options: ExecuteOptions) => Promise<void>

/** The replacement of a program that the host already has. */
export interface VersionChange {
  readonly program: 'Lockkeeper' | 'etcd'
  readonly from: string
  readonly to: string
}

export interface Plan {
  /** Sentences that describe an irreversible outcome. If set, the operator must confirm them. */
  readonly preview?: readonly string[]
  /** Replaces the usual question after the preview. */
  readonly question?: string | undefined
  /** The changes that the host still needs, and the checks of their outcome. */
  readonly steps: readonly Step[]
  /**
   * Paths that the outcome or a rerun depends on, and that the operator may just have written. Their file systems are
   * flushed before the first step. Data comes first, because the flush of another disk may commit its removal there.
   */
  readonly inputs?: readonly string[] | undefined
  /** Set if the steps restart the local etcd member. */
  readonly restartGuard?: RestartGuard | undefined
  /** Set if the steps only repair the host, and the request itself is refused. It is thrown once they are committed. */
  readonly refusal?: LockkeeperError | undefined
  /** The programs that the steps upgrade, or downgrade. */
  readonly versionChanges?: readonly VersionChange[] | undefined
  /** Describes the outcome, after all steps have succeeded. */
  readonly summarize: () => Promise<string>
}

/** Runs the preflight checks and compares the host with the desired state, without changing anything. */
export type Planner = (context: PlanContext) => Promise<Plan>

export interface ExecuteOptions extends PlanContext {
  readonly dryRun: boolean
  /** The directory of {@link INSTALLER_LOCK}. */
  readonly lockDir: string
  /** Rejects unless the operator accepts the risk. */
  readonly confirm: (risk: Pick<QuorumRisk, 'requiresConsent'>, question?: string) => Promise<void>
}

/**
 * Creates a plan and applies it. Resolves only once the outcome has been observed.
 * @throws LockkeeperError if a preflight check fails, or after a rollback (see {@link runTransaction})
 */
export async function executePlan (planner: Planner, options: ExecuteOptions): Promise<void> {
  const unlock = await tryLockDirectory(options.lockDir, INSTALLER_LOCK)
  if (unlock === undefined) {
    throw new LockkeeperError('another install, uninstall or restore is running on this host',
      { code: 'InstallInProgress', hint: 'Wait for it to finish' })
  }
  // Steps choose their file modes, which a strict umask must not narrow: the service user has to read those files.
  const umask = process.umask(0o022)
  try {
    options.onEvent({ kind: 'step', phase: 'preflight', message: 'check this host' })
    const plan = await planner(options)
    // This can take long, so it must not come between the guard's verdict and the restart.
    if (!options.dryRun) await durable.flushFileSystems(plan.inputs ?? [], options.signal)
    if (plan.restartGuard === undefined) await applyPlan(plan, options)
    else await plan.restartGuard(async risk => applyPlan(plan, options, risk), options)
  } finally {
    process.umask(umask)
    unlock()
  }
}

async function applyPlan (plan: Plan, options: ExecuteOptions, risk?: QuorumRisk): Promise<void> {
  const { preview, steps, refusal, versionChanges = [], summarize } = plan
  const { dryRun, confirm, signal, onEvent } = options
  const changes = steps.filter(({ phase }) => phase === 'apply')
  const changed = changes.length > 0
  if (risk?.isRefused === true && !dryRun) throw new LockkeeperError(risk.message, { code: 'RestartUnsafe' })
  if (risk !== undefined) onEvent({ kind: 'warning', code: 'QuorumAtRisk', message: risk.message })
  for (const message of preview ?? []) onEvent({ kind: 'preview', message })
  if (dryRun) {
    for (const change of versionChanges) onEvent({ kind: 'planned', message: `replace ${formatChange(change)}` })
    for (const { description } of changes) onEvent({ kind: 'planned', message: description })
    if (refusal !== undefined) throw refusal
    onEvent({ kind: 'done', changed, message: changed ? 'Dry run: no changes were made.' : 'No changes are needed.' })
    return
  }
  if (preview !== undefined) await confirm({ requiresConsent: true }, plan.question)
  else if (risk !== undefined) await confirm(risk)
  await runTransaction(steps, { signal, onEvent })
  if (refusal !== undefined) throw refusal
  const outcomes = changed ? versionChanges.map(change => `Replaced ${formatChange(change)}.`) : ['Already up to date.']
  const summary = await summarize()
  onEvent({ kind: 'done', changed, message: [...outcomes, summary].join(' ') })
}

function formatChange ({ program, from, to }: VersionChange): string {
  return `${program} ${from} with ${from === to ? 'another build of that version' : to}`
}
