/** Plans the server of a k0s controller. */
import type { PlanContext } from '../../../cluster/plan/context.ts'
import type { Plan } from '../../../cluster/plan/plan.ts'
import type { EtcdAccess } from '../../../config/etcd-access.ts'
import type { ServeFlags } from '../../../config/options.ts'
import { UsageError } from '../../../lib/errors.ts'
import { describeAttachment } from '../../../server/k0s/attachment.ts'
import { readK0sConfig, validateK0sListen } from '../../../server/k0s/config.ts'
import type { K0sConfig } from '../../../server/k0s/config.ts'
import { isK0sEtcdListening, requireK0sEtcd } from '../../../server/k0s/defaults.ts'
import { LOST_QUORUM_HINT } from '../../../server/k0s/runbooks.ts'
import { K0S_SERVICE } from '../../../server/k0s/unit.ts'
import { inspectController, requireGuardable, requireNotRebootstrapped } from '../preflight/k0s.ts'
import { guardRestart } from '../quorum.ts'
import { planK0sJoinApi } from '../steps/k0s.ts'
import { describeNextK0sStep, planGuard } from '../steps/k0s-guard.ts'
import { configPath } from '../units.ts'
import { loadAttachedEtcdOptions, planAttachedService, requireEtcd } from './attached.ts'
import { planVerification, summarize, verifyWaitingServerStep } from './readiness.ts'
import { listInputs } from './service.ts'
import type { ServerRequest } from './service.ts'

/** Plans the server and the start guard of a k0s controller, which need not have started or have a unit yet. */
export async function planK0s (
  request: ServerRequest, k0sDir: string, access: EtcdAccess, context: PlanContext
): Promise<Plan> {
  const { flags } = request
  const config = await readK0sConfig(k0sDir)
  requireK0sEtcd(config)
  requireK0sAddress(config, flags)
  const controller = await inspectController(config)
  await requireGuardable(controller)
  const joinApi = await planK0sJoinApi(config, false)
  const { dataDir, program, prepare, start } = await planAttachedService(request, {
    releasedPort: joinApi.isRestart ? config.apiPort : undefined,
    pendingDir: controller.isMemberRunning ? undefined : k0sDir
  })
  const guard = await planGuard(controller, program.path)
  const inputs = [k0sDir, ...listInputs(request, program)]
  if (!controller.isMemberRunning) {
    return {
      inputs,
      // k0s comes last, because a rollback would restart it without the guard.
      steps: [...prepare, ...guard, ...start, verifyWaitingServerStep(), ...joinApi.steps],
      summarize: async () => describeNextK0sStep(controller)
    }
  }

  const etcd = await loadAttachedEtcdOptions(flags, access)
  const view = await requireEtcd(etcd, await adviseOnK0sEtcd(), context)
  await requireNotRebootstrapped(describeAttachment(config, { ...flags, dataDir }), view)
  return {
    inputs,
    // Enable the service before editing k0s, so that the host has a join API even after a power failure in between.
    steps: [...prepare, ...guard, ...joinApi.steps, joinApi.verify, ...start, planVerification(dataDir)],
    restartGuard: joinApi.isRestart ? guardRestart(async () => etcd) : undefined,
    summarize: async () => summarize(dataDir, flags)
  }
}

/** Returns the remedy if k0s's etcd is unusable. An etcd that is not running says nothing about the quorum. */
async function adviseOnK0sEtcd (): Promise<string> {
  const checkJournal = `Check \`journalctl -u ${K0S_SERVICE}\``
  if (!await isK0sEtcdListening()) return `${checkJournal}, and run this command again once k0s has started etcd`
  return `${checkJournal}. If another controller has been restored or recovered, rejoin this one. Otherwise, ` +
    `start the controllers that are down. ${LOST_QUORUM_HINT}`
}

function requireK0sAddress (config: K0sConfig, { listen }: Pick<ServeFlags, 'listen'>): void {
  const message = validateK0sListen(config, listen)
  if (message === undefined) return
  throw new UsageError(`cannot use this listen address: ${message}`,
    { hint: `Omit --listen, and remove it from ${configPath('server')}` })
}
