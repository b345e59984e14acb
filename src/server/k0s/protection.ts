/**
 * Decides whether a k0s controller is protected: no joiner can bypass admission through it, and it cannot create a
 * second cluster. survey.ts collects the inputs.
 */
import { isRestarting } from '../../admission/rules/restart.ts'
import { mustWait } from '../../admission/rules/types.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import type { ProtectionReason, ProtectionState, ProtectionStatus } from '../../api/schemas/schemas.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import type { ProtectionReport } from '../../api/status/report.ts'
import { hexId } from '../../lib/etcd.ts'
import type { K0sAttachment } from '../server-file.ts'
import type { CaState } from './cluster-ca.ts'
import { isControllerCommand, isJoinApiEnabled } from './command.ts'
import { validateK0sListen } from './config.ts'
import type { K0sConfig } from './config.ts'
import type { ClusterIdentity } from './identity.ts'
import type { NextStart } from './launch.ts'
import { GUARD_DIR } from './record.ts'
import { DISABLE_JOIN_API_FLAG, K0S_SERVICE } from './unit.ts'
import type { UnitProtection } from './unit.ts'

/** What can be observed on a controller's own host. */
export interface LocalFacts {
  readonly config: K0sConfig
  /** Undefined if k0s did not respond on its status socket. */
  readonly runningCommand: readonly string[] | undefined
  /** Undefined if k0s has no systemd unit. */
  readonly unit: UnitProtection | undefined
  /** Undefined if there is no unit, or systemd did not respond. */
  readonly loadedUnit: UnitProtection | undefined
  readonly nextStart: NextStart
  /** Whether the guard's record shows that this controller has been a voter. */
  readonly isVoterRecorded: boolean
  readonly identity: ClusterIdentity['kind']
  readonly ca: CaState
  readonly isBuiltInApiServing: boolean
  readonly isServerRunning: boolean
}

interface ProtectionProblem {
  readonly state: Exclude<ProtectionState, 'protected'>
  readonly describe: (hosts: string) => string
  readonly remediation: string
}

const INSTALL = '`lockkeeper install server --k0s`'
const RESTORE_FLAG = `Run ${INSTALL} there, one controller at a time. ` +
  `If k0sctl manages k0s, also add \`${DISABLE_JOIN_API_FLAG}\` to its installFlags.`

/** Why a server admits no joiners after its controller has bootstrapped again. */
export const REBOOTSTRAPPED_DETAIL = 'this server\'s k0s controller has left its cluster and bootstrapped a new one'
export const REBOOTSTRAPPED_RUNBOOK = '"A controller that has bootstrapped again" in docs/k0s-runbooks.md'

/** The reasons that are only warnings, because they are normal while k0s starts. */
const WARNING_REASONS: readonly string[] = ['K0sStatusUnknown', 'ClusterUnconfirmed']

const PROBLEMS: Readonly<Record<Exclude<ProtectionReason, 'Verified'>, ProtectionProblem>> = {
  Rebootstrapped: {
    state: 'unprotected',
    describe: hosts => `k0s on ${hosts} has left its cluster and bootstrapped a new one. Its server admits no joiners.`,
    remediation: `Follow ${REBOOTSTRAPPED_RUNBOOK}.`
  },
  CaMismatch: {
    state: 'unprotected',
    describe: hosts => `k0s on ${hosts} does not have the cluster's CA. k0s generates a new CA if it starts without ` +
      'ca.crt or ca.key.',
    remediation: 'Copy pki/ca.crt and pki/ca.key into k0s\'s data directory there, from a protected controller or ' +
      `from a backup, and run \`systemctl restart ${K0S_SERVICE}\`. ` +
      'See "A controller with another CA" in docs/k0s-runbooks.md.'
  },
  NewClusterForced: {
    state: 'unprotected',
    describe: hosts => `etcd on ${hosts} is configured with force-new-cluster, so it drops all other members at its ` +
      'next start.',
    remediation: 'Remove force-new-cluster from spec.storage.etcd in the k0s configuration there, and any ' +
      `ETCD_FORCE_NEW_CLUSTER from k0s's unit. Then run \`systemctl restart ${K0S_SERVICE}\`.`
  },
  BuiltInApiServing: {
    state: 'unprotected',
    describe: hosts => `The built-in k0s join API is serving on ${hosts}. Joiners that use it bypass admission.`,
    remediation: RESTORE_FLAG
  },
  BuiltInApiEnabled: {
    state: 'unprotected',
    describe: hosts => `k0s is running with its built-in join API enabled on ${hosts}, ` +
      'and will take over the join API port when Lockkeeper restarts.',
    remediation: RESTORE_FLAG
  },
  UnitFlagMissing: {
    state: 'unprotected',
    describe: hosts => `The k0s unit on ${hosts} lacks ${DISABLE_JOIN_API_FLAG}, ` +
      'so the built-in join API will start when k0s restarts.',
    remediation: RESTORE_FLAG
  },
  GuardMissing: {
    state: 'unprotected',
    describe: hosts => `k0s on ${hosts} has no start guard, or runs another command after it. It can create a ` +
      'second cluster if it loses its data.',
    remediation: `Run ${INSTALL} there. The guard needs a systemd unit that runs \`k0s controller\` without a ` +
      'script, as `k0s install controller` creates. If a drop-in of that unit has ExecStartPre=, first rename it so ' +
      'that it sorts before zz-lockkeeper.conf.'
  },
  ServerDown: {
    state: 'unprotected',
    describe: hosts => `Lockkeeper is not responding on ${hosts}, so joiners cannot use that controller.`,
    remediation: `Fix the error in its log, and start it. Under systemd: \`journalctl -u lockkeeper\`, then ${INSTALL}.`
  },
  ListenMismatch: {
    state: 'unprotected',
    describe: hosts => `On ${hosts}, Lockkeeper is not listening where k0s tokens point ` +
      '(spec.api.address and spec.api.k0sApiPort).',
    remediation: `Remove any \`listen\` option from /etc/lockkeeper/server.yaml there, and run ${INSTALL}.`
  },
  ConfigUnknown: {
    state: 'unverified',
    describe: hosts => `Lockkeeper cannot confirm that the next start of k0s on ${hosts} will use its current data.`,
    remediation: 'Run `lockkeeper install server --k0s --dry-run` there, which names the setting to correct.'
  },
  K0sStatusUnknown: {
    state: 'unverified',
    describe: hosts => `Lockkeeper is running on ${hosts}, but has not confirmed that the built-in k0s join API is ` +
      'disabled.',
    remediation: `This is expected while k0s starts. If it persists, check \`journalctl -u ${K0S_SERVICE}\` there, ` +
      'and that the server runs with `--k0s`. With --enable-worker, k0s responds only once its kubelet has credentials.'
  },
  ClusterUnconfirmed: {
    state: 'unverified',
    describe: hosts => `Lockkeeper has not confirmed that k0s on ${hosts} is still in its original cluster, with ` +
      'that cluster\'s CA.',
    remediation: 'This is expected while k0s starts. If it persists, check that the Kubernetes API responds there, ' +
      'and that pki/ca.crt in k0s\'s data directory is intact.'
  },
  VoterUnrecorded: {
    state: 'unverified',
    describe: hosts => `The start guard on ${hosts} has not recorded that this controller is a voter, so it may not ` +
      'hold k0s back if the data goes missing.',
    remediation: `This is expected just after a join. If it persists, make sure that ${GUARD_DIR} is writable there, ` +
      `and run ${INSTALL}.`
  },
  NoJoinApi: {
    state: 'unverified',
    describe: hosts => `No join API responded on ${hosts}. Either none is running, or this host cannot reach it.`,
    remediation: `Run ${INSTALL} there, so that its tokens work and its protection can be verified.`
  }
}

/** Returns the most urgent problem of the local controller, or `Verified` if it has none. */
export function assessLocalController ({ listen, apiPort }: K0sAttachment, facts: LocalFacts): ProtectionReason {
  const { config, runningCommand, unit, loadedUnit, identity, ca } = facts
  if (identity === 'rebootstrapped') return 'Rebootstrapped'
  if (ca === 'mismatch') return 'CaMismatch'
  if (facts.nextStart === 'forces-new-cluster') return 'NewClusterForced'
  if (facts.isBuiltInApiServing) return 'BuiltInApiServing'
  if (runningCommand !== undefined && isJoinApiEnabled(runningCommand)) return 'BuiltInApiEnabled'
  const unitProblem = findUnitProblem(unit) ?? (loadedUnit && findUnitProblem(loadedUnit))
  if (unitProblem !== undefined) return unitProblem
  if (!facts.isServerRunning) return 'ServerDown'
  // Unlike `validateK0sListen`, this also applies behind a load balancer.
  const isOnFormerPort = listen.port === apiPort && config.apiPort !== apiPort
  if (isOnFormerPort || validateK0sListen(config, listen) !== undefined) return 'ListenMismatch'
  if (loadedUnit === undefined || facts.nextStart === 'unknown') return 'ConfigUnknown'
  if (runningCommand === undefined) return 'K0sStatusUnknown'
  // A server that cannot write its records cannot confirm the cluster either, so the cause comes first.
  if (!facts.isVoterRecorded) return 'VoterUnrecorded'
  return identity === 'confirmed' && ca === 'confirmed' ? 'Verified' : 'ClusterUnconfirmed'
}

function findUnitProblem (unit: UnitProtection | undefined): ProtectionReason | undefined {
  // The guard cannot see which data directory a wrapper script gives to k0s.
  if (unit === undefined || !isControllerCommand(unit.command)) return 'GuardMissing'
  if (isJoinApiEnabled(unit.command)) return 'UnitFlagMissing'
  return unit.isGuarded ? undefined : 'GuardMissing'
}

/** Returns the state that a reason implies. */
export function toProtectionState (reason: ProtectionReason): ProtectionState {
  return reason === 'Verified' ? 'protected' : PROBLEMS[reason].state
}

/** Returns what the status report and the status page show of a survey. */
export function reportProtection (status: ProtectionStatus, view: ClusterView): ProtectionReport {
  const isRebootstrapped = status.controllers[0]?.reason === 'Rebootstrapped'
  const blocker = isRebootstrapped ? mustWait('ClusterUnconfirmed', REBOOTSTRAPPED_DETAIL) : undefined
  return { status, summary: formatProtection(status), findings: diagnoseProtection(status, view), blocker }
}

/** Formats a summary such as "Protected: 1 of 3 controllers". */
export function formatProtection ({ controllers }: ProtectionStatus): string {
  const count = (wanted: ProtectionState): number => controllers.filter(({ state }) => state === wanted).length
  const total = `${controllers.length} controller${controllers.length === 1 ? '' : 's'}`
  const suffix = count('unverified') === 0 ? '' : ` (${count('unverified')} unverified)`
  return `Protected: ${count('protected')} of ${total}${suffix}`
}

/** Returns one finding per problem, naming the affected controllers. */
export function diagnoseProtection (
  protection: ProtectionStatus | undefined, view: ClusterView | undefined
): Finding[] {
  // An outage already has a finding, and explains why a controller cannot be verified.
  const live = view?.stale === false ? view.members.filter(member => member.alive && !isRestarting(view, member)) : []
  const liveIds = live.map(({ id }) => hexId(id))
  const reportable = (protection?.controllers ?? [])
    .filter(({ id, state }) => state === 'unprotected' || liveIds.includes(id ?? ''))
  return Object.entries(PROBLEMS).flatMap(([reason, { state, describe, remediation }]) => {
    const names = reportable.filter(controller => controller.reason === reason).map(({ name }) => name).sort()
    if (names.length === 0) return []
    const message = describe(names.join(', '))
    if (state === 'unprotected') return createFinding('ControllerUnprotected', message, remediation)
    // NoJoinApi is an error, because the controller might serve the built-in API on an address that was not probed.
    const severity = WARNING_REASONS.includes(reason) ? 'warning' : 'error'
    return createFinding('ControllerUnverified', message, remediation, severity)
  })
}
