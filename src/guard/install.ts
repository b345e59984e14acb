/** Keeps `install server --k0s` from reporting success to a k0sctl that would go on to reset this host. */
import { existsSync } from 'node:fs'
import { parseControllerFlags } from '../k0s/command.ts'
import { DEFAULT_CONFIG_FILE, readK0sConfig } from '../k0s/config.ts'
import { GUARD_DIR, readStartRecord } from '../k0s/record.ts'
import type { StartRecord } from '../k0s/record-rules.ts'
import { readRunningCommand } from '../k0s/status.ts'
import { isGuardInstalled, readInstallation, readK0sUnit, readServiceSections } from '../k0s/unit.ts'
import { RefusedError } from '../lib/errors.ts'
import { poll } from '../lib/poll.ts'
import { protectsEtcDirectory, readEnvironment } from '../lib/unit-file.ts'
import type { PlanContext } from '../member/plan/context.ts'
import type { Plan } from '../member/plan/plan.ts'
import { findExistingAncestor, readFreeSpace } from '../member/storage/disk.ts'
import { isReadOnly } from '../platforms/systemd/steps/files.ts'
import { planGuardRepair } from '../platforms/systemd/steps/k0s-guard.ts'
import { findUser } from '../platforms/systemd/steps/user.ts'
import { inspectMembership, inspectStart } from './facts.ts'
import type { PendingStart } from './facts.ts'
import { formatInstallRefusal } from './install-refusals.ts'
import type { RefusedHost } from './install-refusals.ts'
import { decideK0sInstall } from './install-rules.ts'
import type { K0sInstallDecision, Membership } from './install-rules.ts'

/** After their configuration has been corrected, the other controllers start at systemd's next attempt. */
const QUORUM_POLLING = { intervalMs: 1_000, timeoutMs: 45_000 }
/** One of the accounts of `k0s install`. Unlike `etcd`, no distribution package creates it. */
const K0S_ACCOUNT = 'kube-apiserver'
const VIABLE: Membership = { kind: 'viable' }

interface Assessment {
  readonly decision: K0sInstallDecision
  readonly host: RefusedHost
}

/**
 * Returns a plan that fails, if k0s would not come up and has something to lose. It only repairs a damaged guard.
 * @param k0sDir the directory given with --k0s, if any
 * @param binDir the value of --bin-dir
 * @returns undefined if the install can proceed
 * @throws RefusedError instead of returning such a plan, if there is nothing to repair
 */
export async function planIfK0sCannotStart (
  k0sDir: string | undefined, binDir: string | undefined, { signal, onEvent }: PlanContext
): Promise<Plan | undefined> {
  if (await isK0sServing()) return undefined
  const isFinal = ({ decision }: Assessment): boolean => decision.kind === 'install' || decision.reason !== 'NoQuorum'
  let assessment = await assess(k0sDir)
  if (!isFinal(assessment)) {
    onEvent({ kind: 'progress', message: 'waiting for etcd on the other controllers' })
    assessment = await poll(async () => assess(k0sDir), isFinal, { ...QUORUM_POLLING, signal })
  }
  const { decision, host } = assessment
  if (decision.kind === 'install') return undefined

  const refusal = new RefusedError(formatInstallRefusal(decision, host), { code: 'K0sCannotStart' })
  const steps = await planGuardRepair(binDir)
  if (steps.length === 0) throw refusal
  return { steps, refusal, summarize: async () => refusal.message }
}

async function isK0sServing (): Promise<boolean> {
  // An unreadable configuration is one of the guard's refusals.
  return await readK0sConfig().then(readRunningCommand, () => undefined) !== undefined
}

async function assess (requestedDir: string | undefined): Promise<Assessment> {
  const record = await predictRecord()
  const unit = await readK0sUnit()
  const start = unit === undefined
    ? await predictStartWithoutUnit(record, requestedDir)
    : { ...unit, installation: await readInstallation() }
  const { facts, paths, k0sDir } = await inspectStart(start, record, GUARD_DIR)
  const hasMember = paths !== undefined && facts.data.kind === 'member'
  const hasUnit = unit !== undefined
  const decision = decideK0sInstall({
    ...facts,
    hasUnit,
    hasAccounts: await findUser(K0S_ACCOUNT) !== undefined,
    hasDataDir: existsSync(k0sDir),
    recordError: await findRecordError(),
    // Unreadable data or certificates prove nothing, and only etcd may reject them.
    membership: hasMember ? await inspectMembership(paths).catch(() => VIABLE) : VIABLE
  })
  return { decision, host: { k0sDir, hasUnit, storageFlags: facts.storageFlags ?? [] } }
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
