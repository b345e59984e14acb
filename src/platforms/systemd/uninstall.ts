/** Plans `lockkeeper uninstall`. Data directories and the service user are kept. */
import { existsSync, realpathSync } from 'node:fs'
import { eraseKeysAfterLeaving } from '../../cluster/erasure/erase-keys.ts'
import type { Plan } from '../../cluster/plan/plan.ts'
import { applyStep, RollbackHaltedError, verifyStep } from '../../cluster/plan/transaction.ts'
import type { Step } from '../../cluster/plan/transaction.ts'
import { waitUntil } from '../../cluster/plan/wait.ts'
import { toAdmissionDeps, withEtcd } from '../../etcd/connect.ts'
import { LockkeeperError, RefusedError, UsageError } from '../../lib/errors.ts'
import { formatUrl } from '../../lib/net.ts'
import type { ReasonCode } from '../../lib/reasons.ts'
import type { Result } from '../../lib/result.ts'
import { describeRemovedUrls } from '../../member/certificates/endpoints.ts'
import { isListening } from '../../member/etcd/urls.ts'
import { readFence } from '../../member/fencing/files.ts'
import { decideNextStep } from '../../member/join/decide.ts'
import { leaveCluster, RETRY_REMOVAL_HINT } from '../../member/leave/leave.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { asMemberOwner, isMemberDirReserved, readMemberFile } from '../../member/state/member-file.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { readK0sConfig } from '../../server/k0s/config.ts'
import { GUARD_DIR, readStartRecord } from '../../server/k0s/record.ts'
import { mustStopBeforeUninstall } from '../../server/k0s/record-rules.ts'
import { DISABLE_JOIN_API_FLAG, K0S_SERVICE } from '../../server/k0s/unit.ts'
import { PURGE_SAFE_DIR } from './package-rules.ts'
import { isLinkLost } from './packages.ts'
import { isPartialInstall } from './partial-install-rules.ts'
import { systemdPlatform } from './platform.ts'
import { inspectController } from './preflight/k0s.ts'
import { describeAwaitedJoin, guardRestart, readCluster } from './quorum.ts'
import { loadServerEtcdOptions } from './server/readiness.ts'
import { ensureAbsent, entryExists } from './steps/files.ts'
import { checkK0sUsable, planK0sJoinApi } from './steps/k0s.ts'
import { planGuardRemoval, planMarkerRemoval } from './steps/k0s-guard.ts'
import { planProgramRemoval } from './steps/program.ts'
import { ensureStopped, reloadStep } from './steps/service.ts'
import { planTurnUnitRemoval } from './steps/turn-unit.ts'
import { enablementLinkPath, readServiceState, unitFilePath } from './systemctl.ts'
import {
  checksumPath, configPath, dropInPath, isInstalled, SERVICE_MEMBER_DIR, SERVICES, TOKEN_FILE, UNIT_TEXTS
} from './units.ts'
import type { ServiceRole, UnitRole } from './units.ts'

/** Matches the default of `lockkeeper leave --timeout`. */
const LEAVE_TIMEOUT_MS = 60_000
/** The removal comes first, because it checks the quorum and --force does not. */
const FORCE_HINT = 'If this member cannot be repaired, run `lockkeeper member remove` on another member\'s host. ' +
  'Once that has succeeded, uninstall with --force. If the others have no quorum without this member, as with two ' +
  'voters, see "Quorum is lost" in docs/runbooks.md'
const FLAG_HINT = `If k0sctl or another tool starts k0s, remove ${DISABLE_JOIN_API_FLAG} from its configuration ` +
  'too, or this controller will be left without a join API.'
const STOP_HINT = 'k0s has no etcd data, so it was stopped. Its next start, also at boot, can create a new cluster. ' +
  'If its data is on a disk that is not mounted, mount it. To join a cluster, run ' +
  `\`k0s reset\`, \`k0s install controller\` with a token, and \`systemctl start ${K0S_SERVICE}\`.`
const DATA_DIR_HINT = 'etcd has its own data-dir, so k0s may ask to join again at its next start. To prevent that, ' +
  'remove the token from its unit.'

/** Plans to remove a server that does not replace k0s's join API. */
export async function planServerUninstall (): Promise<Plan> {
  return { steps: await planServerRemoval(), summarize: async () => describeRemoval('server') }
}

/**
 * Plans to remove the server from a k0s controller, and to enable k0s's join API regardless of what disabled it.
 * @throws UsageError if the k0s unit cannot be edited
 */
export async function planK0sUninstall (): Promise<Plan> {
  const { dataDir } = SERVICES.server
  const config = await readK0sConfig()
  const controller = await inspectController(config)
  const mustStopK0s = mustStopBeforeUninstall({ ...controller, record: await readStartRecord(GUARD_DIR) })
  const stopSteps = mustStopK0s ? ensureStopped(K0S_SERVICE, controller.state, { awaitsRecovery: false }) : []
  const k0s = await planK0sJoinApi(config, true, { mayRestart: !mustStopK0s })
  const url = formatUrl('https', config.bindAddress ?? '127.0.0.1', config.apiPort)
  const verifyApi = verifyStep('confirm that the built-in join API is listening', async transaction => {
    const message = `nothing is listening at ${url}`
    await waitUntil(async () => await isListening(url) ? { ok: true } : { ok: false, message }, transaction)
  })
  const k0sSteps = [...stopSteps, ...k0s.steps]
  // A controller that is already broken must not prevent uninstalling.
  if (k0s.isRestart && (await checkK0sUsable(config)).ok) k0sSteps.push(k0s.verify, verifyApi)
  const markerSteps = planMarkerRemoval(controller.paths)
  const outcomes = [describeRemoval('server'), FLAG_HINT]
  if (stopSteps.length > 0) outcomes.push(STOP_HINT)
  if (markerSteps.length > 0 && controller.hasWal) outcomes.push(DATA_DIR_HINT)
  return {
    steps: [awaitJoinStep(dataDir), ...await planServerRemoval([...k0sSteps, ...markerSteps])],
    restartGuard: k0s.isRestart ? guardRestart(async () => loadServerEtcdOptions(dataDir)) : undefined,
    summarize: async () => outcomes.join(' ')
  }
}

/** k0s never evicts a learner, and before 1.35.5 never promotes one. So the last server must not leave one behind. */
function awaitJoinStep (dataDir: string): Step {
  return verifyStep('confirm that no join is in progress', async transaction => {
    await waitUntil(async () => checkNoJoinInProgress(dataDir), transaction)
  })
}

async function checkNoJoinInProgress (dataDir: string): Promise<Result> {
  // A server that is stopped or cannot reach etcd is completing no join, and must not prevent uninstalling.
  const { status } = await readServiceState(SERVICES.server.name)
  const etcd = status === 'running' ? await loadServerEtcdOptions(dataDir).catch(() => undefined) : undefined
  if (etcd === undefined) return { ok: true }
  const cluster = await withEtcd(etcd, async connection => readCluster(toAdmissionDeps(connection)))
  if (!cluster.ok || cluster.view.stale) return { ok: true }
  const message = describeAwaitedJoin(cluster.view)
  return message === undefined ? { ok: true } : { ok: false, message }
}

/**
 * Plans to remove the member from its cluster, and then to remove its services.
 * @param force skips leaving the cluster
 * @param timeoutMs limits the wait for the cluster to allow the removal
 * @param withServer also removes the installed join API, because it serves this member
 * @throws UsageError if the member's state file is missing
 */
export async function planMemberUninstall (force: boolean, timeoutMs: number, withServer: boolean): Promise<Plan> {
  const memberDir = SERVICE_MEMBER_DIR
  const steps: Step[] = []
  const outcomes = [describeRemoval('member')]
  const node = force ? undefined : await asMemberOwner(memberDir, async () => findNodeToRemove(memberDir))
  if (node !== undefined) {
    const onLeft = (clientUrls: readonly string[]): void => { outcomes.push(describeRemovedUrls(clientUrls)) }
    steps.push(leaveStep(node, memberDir, Math.min(timeoutMs, LEAVE_TIMEOUT_MS), onLeft))
    outcomes.unshift(`${node} left the cluster.`)
  }
  if (withServer) {
    steps.push(...await planUnitRemoval('server'))
    outcomes.push('The join API was removed too.')
  }
  if (await isInstalled('sync')) steps.push(...await planUnitRemoval('sync'))
  const isProgramUnused = withServer || !await isInstalled('server')
  const eraseKeys = applyStep('erase the keys, if the member has left and they are not the last copy', async () => {
    outcomes.push(...await eraseKeysAfterLeaving(memberDir, [SERVICES.server.dataDir]))
  })
  const onceDisabled = [eraseKeys, ...await ensureAbsent(TOKEN_FILE), ...await planTurnUnitRemoval()]
  if (isProgramUnused) onceDisabled.push(...await planProgramRemoval())
  steps.push(...await planUnitRemoval('member', [], onceDisabled), reloadStep())
  return { steps, summarize: async () => outcomes.join(' ') }
}

/** Returns the name of the local member, or undefined if it has never started, has left, is fenced or is a copy. */
async function findNodeToRemove (memberDir: MemberDir): Promise<string | undefined> {
  const member = await readMemberFile(memberDir)
  // The service creates the file when it first starts, so a missing file does not prove that it never joined.
  if (!isMemberDirReserved(memberDir) || decideNextStep(hasWal(memberDir.findEtcdDir()), member).kind === 'adopt') {
    throw new UsageError(`cannot leave the cluster: ${memberDir.stateFile} is missing or incomplete`, {
      code: 'DataUnidentified',
      hint: `Run \`lockkeeper install member\` to repair it, with --data-dir if the data was moved. ${FORCE_HINT}`
    })
  }
  if (await readFence(memberDir, member) !== undefined) return undefined
  if (member?.original !== undefined) return undefined
  return member?.phase === 'started' || member?.phase === 'joined' ? member.node : undefined
}

function leaveStep (
  node: string, memberDir: MemberDir, timeoutMs: number, onLeft: (clientUrls: readonly string[]) => void
): Step {
  return applyStep(`remove ${node} from the cluster`, async ({ onEvent, onRollback }) => {
    const onWait = (message: string): void => { onEvent({ kind: 'progress', message: `waiting: ${message}` }) }
    const onUnsynced = (message: string): void => { onEvent({ kind: 'warning', code: 'QuorumAtRisk', message }) }
    const result = await asMemberOwner(memberDir, async () =>
      leaveCluster(systemdPlatform(memberDir), { timeoutMs, onWait, onUnsynced }))
    if (result.kind === 'refuse' || result.kind === 'wait') {
      const Failure = result.kind === 'refuse' ? RefusedError : LockkeeperError
      throw new Failure(result.detail, { code: result.reason, hint: adviseAfterFailedLeave(result.reason) })
    }
    if (result.kind === 'left') onLeft(result.clientUrls)
    onRollback(`restore the membership of ${node}`, async () => {
      throw new RollbackHaltedError('leaving a cluster is permanent',
        { hint: 'Rerun this command to finish uninstalling' })
    })
  })
}

/** Returns the remedy for a member that could not leave. It never advises stopping a member that a quorum may need. */
export function adviseAfterFailedLeave (reason: ReasonCode): string {
  switch (reason) {
    case 'LastVoter':
      return 'To uninstall anyway, use --force. That stops the cluster, and keeps its data'
    case 'EtcdUnreachable':
      return `If the member is stopped, start it first. ${FORCE_HINT}`
    case 'NoQuorum':
    case 'QuorumUnknown':
      return `${RETRY_REMOVAL_HINT}. ${FORCE_HINT}`
    case 'EtcdPermissionDenied':
      return 'Once the member has been removed, uninstall with --force'
    default:
      return RETRY_REMOVAL_HINT
  }
}

/**
 * Plans to remove the server's service, any start guard, and the program unless a member needs it.
 * @param whileStopped see {@link planUnitRemoval}
 */
export async function planServerRemoval (whileStopped: readonly Step[] = []): Promise<Step[]> {
  const hasMember = await isInstalled('member')
  const onceDisabled = hasMember ? [] : [...await planTurnUnitRemoval(), ...await planProgramRemoval()]
  const steps = await planUnitRemoval('server', [...whileStopped, ...await planGuardRemoval()], onceDisabled)
  return [...steps, reloadStep()]
}

/**
 * Plans to remove a service. Its unit goes last, because a rerun finishes an interrupted uninstall only if that exists.
 * @param whileStopped steps before the service is disabled. After a power failure in between, it starts again.
 * @param onceDisabled steps that remove what the service needs in order to start
 */
async function planUnitRemoval (
  role: UnitRole, whileStopped: readonly Step[] = [], onceDisabled: readonly Step[] = []
): Promise<Step[]> {
  const { name } = SERVICES[role]
  const { script } = UNIT_TEXTS[role]
  const steps = [
    ...ensureStopped(name, await readServiceState(name)),
    ...whileStopped,
    ...await ensureAbsent(enablementLinkPath(name)),
    ...onceDisabled
  ]
  if (script !== undefined) steps.push(...await ensureAbsent(script.path))
  for (const path of [checksumPath(role), dropInPath(role), configPath(role), unitFilePath(name)]) {
    steps.push(...await ensureAbsent(path))
  }
  return steps
}

/** Plans to remove what an interrupted install has set up before it got to etcd.service. */
export async function planPartialUninstall (): Promise<Plan> {
  const { name } = SERVICES.member
  const isPartial = isPartialInstall({
    hasSyncUnit: await isInstalled('sync'),
    hasMemberUnit: await entryExists(unitFilePath(name)),
    isMemberEnabled: await entryExists(enablementLinkPath(name)),
    memberStatus: (await readServiceState(name)).status
  })
  if (!isPartial) return planNoUninstall('member')
  const onceDisabled = await isInstalled('server') ? [] : await planProgramRemoval()
  for (const path of [TOKEN_FILE, dropInPath('member'), configPath('member')]) {
    onceDisabled.push(...await ensureAbsent(path))
  }
  return {
    steps: [...await planUnitRemoval('sync', [], onceDisabled), reloadStep()],
    summarize: async () => `Removed an interrupted install. Any data remains in ${SERVICE_MEMBER_DIR.path}.`
  }
}

/** Returns the plan for a service that is not installed, so that an uninstall can be repeated. */
export function planNoUninstall (role: ServiceRole): Plan {
  return { steps: [], summarize: async () => `No ${role} is installed on this host.` }
}

function describeRemoval (role: ServiceRole): string {
  const { name, dataDir } = SERVICES[role]
  // Erasing only a link would leave the keys on the disk.
  const linkedDir = existsSync(dataDir) ? realpathSync(dataDir) : dataDir
  const realDir = role === 'member' && isLinkLost() ? PURGE_SAFE_DIR : linkedDir
  return `Removed ${name}.service. Its data remains in ${realDir}.`
}
