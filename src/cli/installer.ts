/** The options, output and signal handling that `install`, `uninstall` and `restore` share. */
import { Option } from 'commander'
import type { Command } from 'commander'
import type { PlanEvent } from '../cluster/plan/context.ts'
import { executePlan } from '../cluster/plan/plan.ts'
import type { Planner } from '../cluster/plan/plan.ts'
import { duration } from '../config/parse.ts'
import { formatDuration } from '../lib/duration.ts'
import type { ErrorCode } from '../lib/error-codes.ts'
import { LockkeeperError } from '../lib/errors.ts'
import { formatOutput } from '../lib/sanitize.ts'
import { onInterrupt } from '../lib/signals.ts'
import { HOST_LOCK_DIR } from '../member/state/directory.ts'
import { listInstallerDirs, planLeftoverRemoval } from '../platforms/systemd/steps/leftovers.ts'
import { requireSystemd } from '../platforms/systemd/systemctl.ts'
import { canPrompt, confirm } from './confirm.ts'
import { printErrorEvent } from './output/progress.ts'

export interface InstallerFlags {
  readonly dryRun?: true
  readonly json?: true
  readonly verbose?: true
  readonly yes?: true
  /** In milliseconds. */
  readonly timeout: number
}

/** Adds the options for {@link InstallerFlags}. */
export function addInstallerOptions (
  command: Command,
  defaultTimeout: string,
  yesDescription = 'do not ask before stopping or restarting a member that quorum depends on'
): Command {
  const parseTimeout = duration(1_000, 7 * 24 * 3_600_000)
  return command
    .option('--dry-run', 'run the preflight checks and print the planned changes, without making them')
    .option('--json', 'print progress events as JSON, one per line')
    .option('--verbose', 'also print each change, and each step of a rollback')
    .addOption(new Option('--timeout <duration>', 'roll back if the result is not verified within this time')
      .argParser(parseTimeout).default(parseTimeout(defaultTimeout), defaultTimeout))
    .option('-y, --yes', yesDescription)
}

export interface InstallerScope {
  readonly needsSystemd?: boolean
  /** Where the lock is that excludes other installers. */
  readonly lockDir?: string
}

/** Plans and applies changes to this host, and prints the progress. A signal or the timeout causes a rollback. */
export async function runInstaller (
  flags: InstallerFlags, planner: Planner, { needsSystemd = true, lockDir = HOST_LOCK_DIR }: InstallerScope = {}
): Promise<void> {
  const { dryRun = false, json = false, verbose = false, yes = false, timeout } = flags
  const controller = new AbortController()
  const abort = (code: ErrorCode, message: string): void => {
    controller.abort(new LockkeeperError(message, { code }))
  }
  onInterrupt(signal => { abort('Interrupted', `interrupted by ${signal}`) })
  const timer = setTimeout(() => { abort('Timeout', `timed out after ${formatDuration(timeout)}`) }, timeout)
  try {
    if (needsSystemd) requireSystemd()
    await executePlan(needsSystemd ? withLeftoverRemoval(planner) : planner, {
      dryRun,
      lockDir,
      signal: controller.signal,
      onEvent (event) {
        if (json || verbose || !isDetail(event)) {
          process.stdout.write(`${formatOutput(event, json, formatPlanEvent, 0)}\n`)
        }
      },
      async confirm ({ requiresConsent }, question = 'Continue?') {
        if (requiresConsent || canPrompt()) await confirm(question, yes, controller.signal)
        timer.refresh()
      }
    })
  } catch (error) {
    if (json) printErrorEvent(process.stdout, error)
    throw error
  } finally {
    clearTimeout(timer)
  }
}

function withLeftoverRemoval (planner: Planner): Planner {
  return async context => {
    const plan = await planner(context)
    const removal = await planLeftoverRemoval(await listInstallerDirs())
    return { ...plan, steps: [...plan.steps, ...removal] }
  }
}

/** Reports whether an event is printed only with --verbose or --json. */
function isDetail (event: PlanEvent): boolean {
  return event.kind === 'step' && (event.phase === 'apply' || event.phase === 'rollback')
}

function formatPlanEvent (event: PlanEvent): string {
  switch (event.kind) {
    case 'step': return `[${event.phase}] ${event.message}`
    case 'preview': return `[plan] ${event.message}`
    case 'planned': return `[dry-run] would ${event.message}`
    case 'progress': return `  ${event.message}`
    case 'warning': return `warning: ${event.message}`
    case 'failed': return `[failed] ${event.message}\n  rolling back`
    case 'done': return event.message
  }
}
