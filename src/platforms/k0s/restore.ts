/** Plans `restore --from-local-data` on a k0s controller, which makes it the only member of its cluster. */
import { dirname, join } from 'node:path'
import type { PlanContext } from '../../cluster/plan/context.ts'
import type { Plan, Planner } from '../../cluster/plan/plan.ts'
import { applyStep, runTransaction, verifyStep } from '../../cluster/plan/transaction.ts'
import type { Step } from '../../cluster/plan/transaction.ts'
import type { RestoreRequest } from '../../cluster/restore/request.ts'
import type { RestoreConsent } from '../../cluster/restore/rules.ts'
import * as durable from '../../lib/durable.ts'
import { errorMessage, LockkeeperError, RefusedError, UsageError } from '../../lib/errors.ts'
import { formatHosts } from '../../lib/net.ts'
import { poll } from '../../lib/poll.ts'
import type { Result } from '../../lib/result.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { writeStateFile } from '../../lib/state-file.ts'
import { readLogEnd } from '../../member/storage/wal.ts'
import { checkServerReady } from '../../server/health.ts'
import { readK0sConfig } from '../../server/k0s/config.ts'
import { predictDataPaths } from '../../server/k0s/launch.ts'
import type { DataPaths, Invocation } from '../../server/k0s/launch.ts'
import { readProtection } from '../../server/k0s/local-survey.ts'
import { REJOIN_RUNBOOK } from '../../server/k0s/runbooks.ts'
import { K0S_SERVICE } from '../../server/k0s/unit.ts'
import { readServerFile } from '../../server/server-file.ts'
import { checkK0sUsable } from '../systemd/steps/k0s.ts'
import { ensureStopped, restartService } from '../systemd/steps/service.ts'
import { enablementLinkPath, readServiceState, systemctl, unitFilePath } from '../systemd/systemctl.ts'
import { SERVICES } from '../systemd/units.ts'
import { waitForService } from '../systemd/wait.ts'
import { findStagingDir, replaceData, stageCopy } from './restore-data.ts'
import { findK0sEtcd, findRecordFile, gatherRestoreFacts, readSurvivor } from './restore-facts.ts'
import type { Survivor } from './restore-facts.ts'
import { decideK0sRestore, describeSilentVoters } from './restore-rules.ts'
import type { K0sRestoreFacts } from './restore-rules.ts'

/** The server checks its controller every ten seconds, once Kubernetes serves. */
const PROTECTION_POLLING = { intervalMs: 1_000, timeoutMs: 120_000 }
const UNFINISHED = 'The restore is unfinished. Run the same command again to finish it'

interface K0sRestoreRequest extends Pick<RestoreRequest, 'onSilence'> {
  readonly unit: Invocation
  /** Plans `install server --k0s`. */
  readonly planInstall: Planner
}

/**
 * Plans the restore, or the rest of one that was interrupted.
 * @throws LockkeeperError if a preflight check fails
 */
export async function planK0sRestore (request: K0sRestoreRequest, { onEvent }: PlanContext): Promise<Plan> {
  const { unit, onSilence } = request
  const paths = await findPaths(unit)
  const survivor = await readSurvivor(paths)
  if (survivor.phase === 'stage') {
    // Survivors are compared by this line, so it comes before any refusal.
    const { term, index } = await readLogEnd(paths.etcdDir, paths.walDir)
    onEvent({ kind: 'progress', message: `the log of this controller ends at term ${term}, index ${index}` })
  }
  onEvent({ kind: 'step', phase: 'preflight', message: 'check whether the cluster has quorum' })
  const facts = await gatherRestoreFacts(survivor)
  const silentUrls = requireProceed(facts, onSilence === 'refuse' ? [] : 'all')
  const stop = ensureStopped(K0S_SERVICE, await readServiceState(K0S_SERVICE), { awaitsRecovery: false })
  const finish = [startStep(), verifyProtectionStep(paths)]
  const summarize = async (): Promise<string> => {
    for (const message of listRejoinSteps(paths)) onEvent({ kind: 'progress', message })
    return 'Kubernetes serves again, and this controller is protected. Rejoin the others as shown above, or see ' +
      `${REJOIN_RUNBOOK}. The old data is in ${join(paths.etcdDir, 'member.aside-*')}.`
  }
  if (survivor.phase !== 'stage') {
    const replace = survivor.phase === 'replace' ? [...stop, replaceStep(survivor)] : []
    const preview = ['Finish the interrupted restore, with the data that it has prepared.']
    return { preview, steps: [...replace, installStep(request), ...finish], summarize }
  }

  onEvent({ kind: 'warning', code: 'MembersSilent', message: describeSilentVoters(silentUrls) })
  const isPrompted = onSilence === 'prompt'
  // The answer covers only the controllers that the question names.
  const stage = stageStep(survivor, facts, await findK0sEtcd(paths, unit), isPrompted ? silentUrls : 'all')
  const question = `Are the controllers on ${formatHosts(silentUrls)} down, and will they stay down?`
  return {
    preview: describeRestore(survivor),
    question: isPrompted ? question : undefined,
    // The guard must be there before the old data is renamed. Without data, k0s would bootstrap at the next boot.
    steps: [...stop, stage, installStep(request), replaceStep(survivor), ...finish],
    summarize
  }
}

async function findPaths (unit: Invocation): Promise<DataPaths> {
  const next = await predictDataPaths(unit)
  if (next.ok && next.paths !== undefined) return next.paths
  const cause = next.ok ? 'k0s is not configured to run etcd' : `cannot find etcd's data. ${next.message}`
  throw new UsageError(`cannot restore: ${cause}`, { code: 'K0sUnitUnsupported' })
}

/** Returns the peer URLs of the voters that are assumed to be lost. */
function requireProceed (facts: K0sRestoreFacts, assumedLost: RestoreConsent['assumedLost']): readonly string[] {
  const decision = decideK0sRestore(facts, assumedLost)
  if (decision.kind === 'proceed') return decision.silentUrls
  throw new RefusedError(decision, { code: decision.code })
}

function describeRestore ({ paths, record: { voters } }: Survivor): string[] {
  return [
    `Make this controller the only member of its cluster, and remove those on ${formatHosts(voters.flat())}.`,
    'Every write in its WAL is kept, even if its client got no response. Writes that it did not receive are lost, so ' +
    'use the survivor with the highest term, and of those the one with the highest index.',
    `Stop k0s here, and rename ${join(paths.etcdDir, 'member')} once a copy has been seen to work.`,
    'The other controllers are not stopped, and a majority of them can serve the old data. Keep them down, and out ' +
    'of your load balancer, until they rejoin.'
  ]
}

function stageStep (
  survivor: Survivor, { survivors }: K0sRestoreFacts, etcdBinary: string, assumedLost: RestoreConsent['assumedLost']
): Step {
  const { paths } = survivor
  return applyStep('prepare and try a copy of the data', async transaction => {
    transaction.onRollback('remove the copy', async () => durable.removeTree(findStagingDir(paths).path))
    const revision = await stageCopy(paths, etcdBinary, survivors, transaction)
    // The prompt and the copy can take long enough for the others to return.
    requireProceed({ ...await gatherRestoreFacts(survivor), revision }, assumedLost)
  })
}

/** A failure must not prevent the recovery. The last step then reports that the controller is unprotected. */
function installStep ({ planInstall }: K0sRestoreRequest): Step {
  return applyStep('install or repair the join API and the start guard', async ({ signal, onEvent, checkpoint }) => {
    try {
      await runTransaction((await planInstall({ signal, onEvent })).steps, { signal, onEvent })
    } catch (error) {
      signal.throwIfAborted()
      onEvent({ kind: 'warning', code: 'ControllerUnprotected', message: errorMessage(error) })
      // Without the guard, k0s would bootstrap after a power cut between the renames. The start enables it again.
      await systemctl('disable', K0S_SERVICE)
      await durable.flush(dirname(enablementLinkPath(K0S_SERVICE)))
    }
    checkpoint(UNFINISHED)
  })
}

function replaceStep ({ paths, record }: Survivor): Step {
  return applyStep('rename the old data, and move the copy into place', async ({ checkpoint }) => {
    checkpoint(UNFINISHED)
    const { status } = await readServiceState(K0S_SERVICE)
    if (status !== 'stopped') throw new LockkeeperError('k0s was started meanwhile', { code: 'MemberRunning' })
    await writeStateFile(findRecordFile(paths), record)
    await replaceData(paths)
  })
}

function startStep (): Step {
  return applyStep('start k0s, and wait until Kubernetes serves', async transaction => {
    // The runbooks disable k0s on the controllers that must stay down.
    await systemctl('enable', K0S_SERVICE)
    await durable.flush(enablementLinkPath(K0S_SERVICE))
    if ((await readServiceState(K0S_SERVICE)).status === 'stopped') await restartService(K0S_SERVICE, transaction)
    await waitForService(K0S_SERVICE, async () => checkK0sUsable(await readK0sConfig()), transaction)
  })
}

function verifyProtectionStep (paths: DataPaths): Step {
  return verifyStep('confirm that this controller is protected', async ({ signal }) => {
    const result = await poll(checkProtection, ({ ok }) => ok, { ...PROTECTION_POLLING, signal })
    signal.throwIfAborted()
    if (!result.ok) throw new LockkeeperError(result.message, { hint: 'Kubernetes serves. Run `lockkeeper doctor`' })
    await durable.removeTree(findStagingDir(paths).path)
  })
}

async function checkProtection (): Promise<Result> {
  const { dataDir } = SERVICES.server
  const readiness = await checkServerReady(dataDir)
  if (!readiness.ok) return readiness
  const [local] = (await readProtection(await readServerFile(dataDir), undefined))?.controllers ?? []
  return local?.state === 'protected' ? { ok: true } : { ok: false, message: `it is not (${local?.reason})` }
}

/** These are the commands of "Rejoin a controller", for a controller with the same directories as this one. */
function listRejoinSteps ({ k0sDir, etcdDir, walDir }: DataPaths): string[] {
  const dirs = [join(etcdDir, 'member'), join(k0sDir, 'pki')].map(quoteShellArg)
  if (!walDir.startsWith(join(etcdDir, 'member'))) dirs.push(`${quoteShellArg(walDir)}/*.wal`)
  return [
    '# To rejoin another controller, create a TOKEN here:',
    'k0s token create --role controller --expiry 1h',
    '# Then run these commands there. They delete nothing.',
    `systemctl stop ${K0S_SERVICE}`,
    'echo \'TOKEN\' | install -D -m 600 /dev/stdin /etc/k0s/token',
    'sed -i -E \'/^ExecStart=/ { s, "?--token-file=[^ ]+,,; s,$, --token-file=/etc/k0s/token, }\' ' +
    unitFilePath(K0S_SERVICE),
    `for dir in ${dirs.join(' ')}; do test ! -e "$dir" || mv "$dir" "$dir.aside-$(date +%s)"; done`,
    `systemctl enable ${K0S_SERVICE}`,
    'lockkeeper install server --k0s',
    `systemctl start ${K0S_SERVICE}`
  ]
}
