/** Installs, enables and restarts a systemd service, and returns it to its previous state on rollback. */
import { createHash } from 'node:crypto'
import type { PlanContext } from '../../../cluster/plan/context.ts'
import { applyStep, RollbackHaltedError } from '../../../cluster/plan/transaction.ts'
import type { Step, Transaction } from '../../../cluster/plan/transaction.ts'
import { waitUntil } from '../../../cluster/plan/wait.ts'
import { errorMessage } from '../../../lib/errors.ts'
import { formatConfig, mergeConfig } from '../service-config.ts'
import type { ServiceConfig } from '../service-config.ts'
import { enablementLinkPath, readProcessInfo, readServiceState, runJob, systemctl, unitFilePath } from '../systemctl.ts'
import type { ServiceState } from '../systemctl.ts'
import type { DropInSpec } from '../units.ts'
import { checksumPath, configPath, dropInPath, formatDropIn, SERVICES, UNIT_TEXTS } from '../units.ts'
import { waitForService } from '../wait.ts'
import type { Check } from '../wait.ts'
import { createSymlink, ensureAbsent, ensureFile, entryExists, requireWritable } from './files.ts'

export interface ServiceSpec extends DropInSpec {
  readonly config?: ServiceConfig
  /** Other values whose change requires a restart. They affect only the checksum. */
  readonly restartTriggers?: readonly unknown[]
  /** Restarts the service even if it is running with the current configuration. */
  readonly forceRestart: boolean
  /** Stops the service in {@link ServicePlan.stop}, even if it is healthy. */
  readonly forceStop?: boolean
  /** Starts the service through `start`, and registers the rollback of whatever the service itself changes. */
  readonly guardStart?: (transaction: Transaction, start: () => Promise<void>) => Promise<void>
  /** Confirms that a service that was running has recovered after a rollback. */
  readonly checkRecovered?: Check | undefined
}

export interface ServicePlan {
  /** Stops a failing service, which could otherwise restart with a partially applied configuration. */
  readonly stop: readonly Step[]
  readonly configure: readonly Step[]
  readonly start: readonly Step[]
  /** Whether `start` interrupts a running service. */
  readonly isRestart: boolean
  /** Whether a boot starts the service even before `configure`. */
  readonly isEnabled: boolean
}

/** Plans the steps that enable a service and run it with the given configuration. */
export async function planService (spec: ServiceSpec): Promise<ServicePlan> {
  const { role, forceRestart, forceStop = false, guardStart, checkRecovered } = spec
  const { name } = SERVICES[role]
  const state = await readServiceState(name)
  const isEnabled = await entryExists(enablementLinkPath(name))
  const isRunning = state.status === 'running' && !forceStop
  const { steps: configure, checksumVariable, hasDrifted } = await planFiles(spec, state.needsReload)
  // An earlier install may have been killed after it wrote the files, but before the restart.
  const isCurrent = !hasDrifted && (await readProcessInfo(state, 'environ')).includes(checksumVariable)
  // Until etcd has a leader, systemd considers it to be starting.
  const isUp = isRunning || (state.status === 'starting' && !forceStop)
  if (isUp && isCurrent && !forceRestart) return { stop: [], configure, start: [], isRestart: false, isEnabled }

  const start = applyStep(`${isRunning ? 'restart' : 'start'} ${name}.service`, async transaction => {
    if (isRunning) restartAfterRollback(name, state, transaction, checkRecovered)
    const run = async (): Promise<void> => {
      transaction.onRollback(`stop ${name}.service`, async () => stopForRollback(name))
      await restartService(name, transaction)
    }
    if (guardStart === undefined) await run()
    else await guardStart(transaction, run)
  })
  const stop = isRunning ? [] : ensureStopped(name, state)
  return { stop, configure, start: [start], isRestart: isRunning, isEnabled }
}

/** Plans a service's files. Only a process that was started from these files has `checksumVariable`. */
async function planFiles (
  spec: ServiceSpec, needsReload: boolean
): Promise<{ readonly steps: readonly Step[], readonly checksumVariable: string, readonly hasDrifted: boolean }> {
  const { role, dataDir, restartTriggers } = spec
  const { name, dataDir: defaultDir } = SERVICES[role]
  const { unit, script } = UNIT_TEXTS[role]
  const config = spec.config && mergeConfig(spec.config, { 'data-dir': dataDir === defaultDir ? undefined : dataDir })
  const dropIn = formatDropIn(spec)
  const inputs = JSON.stringify({ unit, script, dropIn, config, restartTriggers })
  const checksum = createHash('sha256').update(inputs).digest('hex')
  const checksumVariable = `LOCKKEEPER_CHECKSUM=${checksum.slice(0, 16)}`

  const dropInSteps = dropIn === undefined
    ? await ensureAbsent(dropInPath(role))
    : await ensureFile(dropInPath(role), dropIn, 0o644)
  const scriptSteps = script === undefined ? [] : await ensureFile(script.path, script.text, 0o755)
  const unitSteps = [...scriptSteps, ...dropInSteps, ...await ensureFile(unitFilePath(name), unit, 0o644)]
  const systemdSteps = [...unitSteps, ...await ensureEnabled(name)]
  const steps: Step[] = []
  if (config !== undefined) steps.push(...await ensureFile(configPath(role), formatConfig(config), 0o644))
  if (systemdSteps.length > 0 || needsReload) steps.push(...systemdSteps, reloadStep())
  // This comes last, because systemd may restart the service at any time.
  steps.push(...await ensureFile(checksumPath(role), `${checksumVariable}\n`, 0o644))
  return { steps, checksumVariable, hasDrifted: unitSteps.length > 0 }
}

async function ensureEnabled (name: string): Promise<Step[]> {
  const path = enablementLinkPath(name)
  if (await entryExists(path)) return []
  await requireWritable(path)
  return [applyStep(`enable ${name}.service`, async transaction => {
    await createSymlink(unitFilePath(name), path, transaction)
  })]
}

/** Returns a step that makes systemd reread its unit files. */
export function reloadStep (): Step {
  return applyStep('reload systemd', async ({ afterRollback }) => {
    afterRollback('reload systemd', async () => systemctl('daemon-reload'))
    await systemctl('daemon-reload')
  })
}

/**
 * Plans to stop a service. A rollback starts it again.
 * @param awaitsRecovery whether the rollback also waits until a service that was running is ready
 */
export function ensureStopped (name: string, state: ServiceState, { awaitsRecovery = true } = {}): Step[] {
  if (state.status === 'stopped') return []
  return [applyStep(`stop ${name}.service`, async transaction => {
    if (awaitsRecovery) restartAfterRollback(name, state, transaction)
    else transaction.afterRollback(`start ${name}.service`, async context => restartService(name, context))
    await runJob('stop', name)
  })]
}

/** Starts or restarts a service, and returns once the previous process has exited. */
export async function restartService (name: string, context: PlanContext): Promise<void> {
  const previous = await readServiceState(name)
  // An operator's failed attempts count toward systemd's start limit. This fails for a unit that is not loaded.
  await systemctl('reset-failed', name).catch(() => undefined)
  // A single job, unlike a stop followed by a start, completes even if this process is killed.
  await runJob('restart', '--no-block', name)
  await waitUntil(async () => {
    const { status, invocationId } = await readServiceState(name)
    if (invocationId !== previous.invocationId || status === 'stopped') return { ok: true }
    return { ok: false, message: `${name}.service is ${previous.pid === 0 ? 'queued in systemd' : 'stopping'}` }
  }, context)
}

/** Restarts a service with its restored files after a rollback. If it was running before, waits until it recovers. */
export function restartAfterRollback (
  name: string, previous: ServiceState, transaction: Transaction, check: Check = async () => ({ ok: true })
): void {
  transaction.afterRollback(`restart ${name}.service with its previous configuration`, async context => {
    await systemctl('daemon-reload')
    await restartService(name, context)
    if (previous.status === 'running') await waitForService(name, check, context)
  })
}

async function stopForRollback (name: string): Promise<void> {
  await runJob('stop', name).catch((cause: unknown) => {
    throw new RollbackHaltedError(`${errorMessage(cause)}. The service may still be running, so its files were kept`, {
      cause
    })
  })
  // This fails if systemd has already unloaded the unit, in which case there is nothing to reset.
  await systemctl('reset-failed', name).catch(() => undefined)
}
