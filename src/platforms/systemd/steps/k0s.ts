/** Disables or restores k0s's built-in join API, which listens on the same port as Lockkeeper. */
import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { NOOP_LOGGER } from '../../../admission/ports.ts'
import { createSecretsClient } from '../../../api/tokens/kubernetes-api.ts'
import { createKubernetesTokenStore } from '../../../api/tokens/kubernetes-store.ts'
import { applyStep, verifyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { waitUntil } from '../../../cluster/plan/wait.ts'
import { systemClock } from '../../../lib/clock.ts'
import { UsageError } from '../../../lib/errors.ts'
import { pollUntil } from '../../../lib/poll.ts'
import type { Result } from '../../../lib/result.ts'
import { isJoinApiEnabled } from '../../../server/k0s/command.ts'
import type { K0sConfig } from '../../../server/k0s/config.ts'
import { readRunningCommand } from '../../../server/k0s/status.ts'
import { DISABLE_JOIN_API_FLAG, K0S_SERVICE, readK0sUnit, setJoinApiEnabled } from '../../../server/k0s/unit.ts'
import { readProcessInfo, readProperties, readServiceState } from '../systemctl.ts'
import { waitForService } from '../wait.ts'
import { ensureFile } from './files.ts'
import { reloadStep, restartAfterRollback, restartService } from './service.ts'

const VERIFY_DESCRIPTION = 'confirm that k0s is ready'
/** Outlasts the timeout in deploy/systemd/k0s-guard.conf. */
const GUARD_POLLING = { intervalMs: 100, timeoutMs: 15_000 }

interface K0sPlan {
  readonly steps: readonly Step[]
  /** Waits until `k0s token create` would work. */
  readonly verify: Step
  /** Whether the steps restart a running controller. */
  readonly isRestart: boolean
}

/**
 * Plans to enable or disable the built-in join API, both in k0s's unit and in the running process. Plans nothing if
 * k0s is not a systemd service.
 * @param mayRestart false if the caller stops k0s
 * @throws UsageError if the operator must edit the unit manually
 */
export async function planK0sJoinApi (
  config: K0sConfig, enabled: boolean, { mayRestart = true } = {}
): Promise<K0sPlan> {
  const check = async (): Promise<Result> => checkK0sUsable(config)
  const verify = verifyStep(VERIFY_DESCRIPTION, async context => { await waitUntil(check, context) })
  const unit = await readK0sUnit()
  if (unit === undefined) return { steps: [], verify, isRestart: false }
  const { file } = unit
  const state = await readServiceState(K0S_SERVICE)
  const text = setJoinApiEnabled(unit, enabled)
  const runningCommand = await readRunningCommand(config) ?? await readProcessInfo(state, 'cmdline')
  const isRestart = mayRestart && state.status === 'running' && isJoinApiEnabled(runningCommand) !== enabled
  // A wrapper script may set the flag, and a package upgrade would overwrite a unit outside /etc.
  const isEditable = text === file.text || (text !== undefined && file.path.startsWith('/etc/'))
  if (!isEditable && isRestart) {
    const edit = enabled ? `Remove ${DISABLE_JOIN_API_FLAG} from` : `Add ${DISABLE_JOIN_API_FLAG} to`
    throw new UsageError(`cannot edit ExecStart= in ${file.path} automatically`,
      { code: 'K0sUnitUnsupported', hint: `${edit} the arguments of \`k0s controller\`, restart k0s, and try again` })
  }

  const steps: Step[] = []
  if (isEditable && text !== file.text) {
    // The unit may contain secrets in its environment, so keep its mode.
    steps.push(...await ensureFile(file.path, text, (await stat(file.path)).mode & 0o777))
  }
  if (steps.length > 0 || state.needsReload) steps.push(reloadStep())
  if (!isRestart) return { steps, verify, isRestart }

  const description = `restart k0s with its built-in join API ${enabled ? 'enabled' : 'disabled'}`
  steps.push(applyStep(description, async transaction => {
    restartAfterRollback(K0S_SERVICE, state, transaction, check)
    transaction.onRollback('wait for the start guard', waitForGuard)
    await restartService(K0S_SERVICE, transaction)
  }))
  const verifyRestart = verifyStep(VERIFY_DESCRIPTION, async context => waitForService(K0S_SERVICE, check, context))
  return { steps, verify: verifyRestart, isRestart }
}

/** A guard that is still running would write its files again after a rollback has removed them. */
async function waitForGuard (): Promise<void> {
  const hasFinished = async (): Promise<boolean> =>
    (await readProperties(K0S_SERVICE, 'SubState')).SubState !== 'start-pre'
  await pollUntil(hasFinished, GUARD_POLLING)
}

/** Checks the two things that `k0s token create` needs: k0s's status socket, and the Secrets in Kubernetes. */
export async function checkK0sUsable (
  { statusSocket, dataDir }: Pick<K0sConfig, 'statusSocket' | 'dataDir'>
): Promise<Result> {
  if (statusSocket !== undefined && await readRunningCommand({ statusSocket }) === undefined) {
    return { ok: false, message: `k0s is not responding at ${statusSocket}` }
  }
  const secrets = createSecretsClient(join(dataDir, 'pki', 'admin.conf'))
  const tokens = createKubernetesTokenStore(secrets, systemClock, NOOP_LOGGER)
  try {
    return await tokens.list()
  } finally {
    tokens.close()
  }
}
