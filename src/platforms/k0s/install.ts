/** Keeps `install server --k0s` from reporting success to a k0sctl that would go on to reset this host. */
import { existsSync } from 'node:fs'
import type { PlanContext } from '../../cluster/plan/context.ts'
import type { Plan } from '../../cluster/plan/plan.ts'
import { systemClock } from '../../lib/clock.ts'
import { RefusedError } from '../../lib/errors.ts'
import type { Message } from '../../lib/message.ts'
import { poll } from '../../lib/poll.ts'
import { protectsEtcDirectory, readEnvironment } from '../../lib/unit-file.ts'
import { findExistingAncestor, readFreeSpace } from '../../member/storage/disk.ts'
import { parseControllerFlags } from '../../server/k0s/command.ts'
import { DEFAULT_CONFIG_FILE, readK0sConfig, readStartupConfig } from '../../server/k0s/config.ts'
import {
  dialFormerPeers, findControllersWithData, isAnyControllerServing, listCandidateUrls
} from '../../server/k0s/controllers.ts'
import { createPeerPortListener } from '../../server/k0s/peer-port.ts'
import { GUARD_DIR, readStartRecord } from '../../server/k0s/record.ts'
import type { StartRecord } from '../../server/k0s/record-rules.ts'
import { readRunningCommand } from '../../server/k0s/status.ts'
import { isGuardInstalled, readInstallation, readK0sUnit, readServiceSections } from '../../server/k0s/unit.ts'
import { isReadOnly } from '../systemd/steps/files.ts'
import { planGuardRepair, planNewRecords } from '../systemd/steps/k0s-guard.ts'
import { inspectMembership, inspectStart } from './facts.ts'
import type { PendingStart } from './facts.ts'
import { checkK0sToken } from './ignored-token.ts'
import { explainInstallRefusal, formatStartWarning } from './install-refusals.ts'
import type { RefusedHost } from './install-refusals.ts'
import { decideK0sInstall, mayRelyOnOthers } from './install-rules.ts'
import type { K0sInstallDecision, Membership } from './install-rules.ts'

/**
 * After their configuration has been corrected, the other controllers start at systemd's next attempt. On one that
 * k0sctl has just started, the join API is ready a little later than Kubernetes.
 */
const CONTROLLER_POLLING = { intervalMs: 1_000, timeoutMs: 45_000 }
const VIABLE: Membership = { kind: 'viable' }

interface K0sInstallRequest {
  /** The directory given with --k0s, if any. */
  readonly k0sDir: string | undefined
  /** The value of --bin-dir. */
  readonly binDir: string | undefined
  /** Plans the install itself. */
  readonly planInstall: () => Promise<Plan>
}

interface Assessment {
  readonly decision: K0sInstallDecision
  readonly host: RefusedHost
}

/**
 * Plans `install server --k0s`. If the install is refused, the plan only repairs a damaged guard, and then fails.
 * @throws RefusedError instead of returning such a plan, if there is nothing to repair
 */
export async function planK0sInstall (
  { k0sDir, binDir, planInstall }: K0sInstallRequest, context: PlanContext
): Promise<Plan> {
  const warning = await checkK0sToken()
  if (warning !== undefined) {
    context.onEvent({ kind: 'warning', code: warning.code, message: `${warning.message} ${warning.remediation}` })
  }
  if (await isK0sServing()) return planInstall()
  const { decision, host } = await assessWhileListening(k0sDir, context)
  if (decision.kind === 'refuse') return planRefusal(explainInstallRefusal(decision, host), binDir)

  const plan = await planInstall()
  if (decision.kind === 'install-as-new') return { ...plan, steps: [...await planNewRecords(), ...plan.steps] }
  const { startRefusal } = decision
  if (startRefusal === undefined) return plan
  return { ...plan, summarize: async () => `${await plan.summarize()} ${formatStartWarning(startRefusal, host)}` }
}

/** Waits for the decision, and meanwhile lets controllers that this host has no record of make themselves known. */
async function assessWhileListening (k0sDir: string | undefined, context: PlanContext): Promise<Assessment> {
  const listener = createPeerPortListener()
  async function assessHost (): Promise<Assessment> {
    const assessment = await assess(k0sDir, listener.callers())
    // Only a host without data asks the others. If its disk appears, etcd needs the port.
    const needsCallers = !isFinal(assessment) && assessment.host.askedUrls.length > 0
    if (needsCallers) await listener.open()
    else listener.close()
    return assessment
  }
  return waitForAssessment(assessHost, context).finally(listener.close)
}

/**
 * Repeats an assessment while its decision depends on other controllers, until the wait for them is over.
 * @throws the reason of the signal, if it aborts
 */
export async function waitForAssessment (
  assessHost: () => Promise<Assessment>,
  { signal, onEvent }: Pick<PlanContext, 'signal' | 'onEvent'>,
  clock = systemClock
): Promise<Assessment> {
  const assessment = await assessHost()
  if (isFinal(assessment)) return assessment
  onEvent({ kind: 'progress', message: 'waiting for the other controllers' })
  const last = await poll(assessHost, isFinal, { ...CONTROLLER_POLLING, signal, clock })
  signal.throwIfAborted()
  return last
}

/** Reports whether the decision would stand even if other controllers responded. */
function isFinal ({ decision, host }: Assessment): boolean {
  const lacksQuorum = decision.kind === 'refuse' && decision.reason === 'NoQuorum'
  if (lacksQuorum) return false
  // If that server went silent during a wait, its data would still be there.
  if (decision.kind === 'refuse' && decision.reason === 'OthersHaveData') return true
  return decision.kind === 'install' || host.askedUrls.length === 0
}

async function planRefusal (message: Message, binDir: string | undefined): Promise<Plan> {
  const refusal = new RefusedError(message, { code: 'K0sCannotStart' })
  const steps = await planGuardRepair(binDir)
  if (steps.length === 0) throw refusal
  return { steps, refusal, summarize: async () => refusal.message }
}

async function isK0sServing (): Promise<boolean> {
  // An unreadable configuration is one of the guard's refusals.
  return await readK0sConfig().then(readRunningCommand, () => undefined) !== undefined
}

async function assess (requestedDir: string | undefined, callers: readonly string[]): Promise<Assessment> {
  const record = await predictRecord()
  const unit = await readK0sUnit()
  const start = unit === undefined
    ? await predictStartWithoutUnit(record, requestedDir)
    : { ...unit, installation: await readInstallation() }
  const { facts, paths, k0sDir } = await inspectStart(start, record, GUARD_DIR)
  const hasMember = paths !== undefined && facts.data.kind === 'member'
  const hasUnit = unit !== undefined
  const mayRejoin = facts.data.kind === 'none' && record !== undefined && mayRelyOnOthers(record)
  const askedUrls = mayRejoin ? listCandidateUrls(record, await readStartupConfig(start.command), callers) : []
  const decision = decideK0sInstall({
    ...facts,
    hasUnit,
    recordError: await findRecordError(),
    // Unreadable data or certificates prove nothing, and only etcd may reject them.
    membership: hasMember ? await inspectMembership(paths).catch(() => VIABLE) : VIABLE,
    isOtherControllerServing: await isAnyControllerServing(askedUrls, k0sDir, record?.caCert),
    formerPeerPorts: mayRejoin ? await dialFormerPeers(record, askedUrls) : [],
    urlsWithData: await findControllersWithData(askedUrls, record?.caCert)
  })
  const host = { k0sDir, hasUnit, storageFlags: facts.storageFlags ?? [], askedUrls }
  return { decision, host }
}

/** Returns the record that the guard would find. Only a first install may take the host for a new controller. */
async function predictRecord (): Promise<StartRecord | undefined> {
  const record = await readStartRecord(GUARD_DIR)
  if (record !== undefined) return record
  return await isGuardInstalled() ? undefined : { role: 'none' }
}

/** k0sctl writes k0s's configuration before it runs the hook, and the unit afterward, probably as it last was. */
async function predictStartWithoutUnit (
  record: StartRecord | undefined, requestedDir: string | undefined
): Promise<PendingStart> {
  const command = ['k0s', 'controller', ...record?.storageFlags ?? []]
  const { configFile } = parseControllerFlags(command)
  // A configuration that is gone, as after a reset, is not the one that k0sctl has just written.
  if (configFile !== undefined && !existsSync(configFile)) command.push(`--config=${DEFAULT_CONFIG_FILE}`)
  if (requestedDir !== undefined) command.push(`--data-dir=${requestedDir}`)
  const environment = { ...await readEnvironment(await readServiceSections()), K0S_TOKEN: undefined }
  return { command, environment, installation: undefined }
}

async function findRecordError (): Promise<string | undefined> {
  if (protectsEtcDirectory(await readServiceSections(), GUARD_DIR)) return 'k0s\'s unit makes it read-only'
  if (await isReadOnly(GUARD_DIR)) return 'it is read-only'
  const { freeBytes, freeInodes } = await readFreeSpace(findExistingAncestor(GUARD_DIR))
  return freeBytes === 0 || freeInodes === 0 ? 'its disk is full' : undefined
}
