/** A restart that takes its turn as lockkeeper-turn.service or an installer does. */
import { beginRestart } from '../../../src/admission/maintenance.ts'
import { limitInstallerWait, limitUnitWait } from '../../../src/admission/rules/restart.ts'
import type { RestartWait, WaitLimits } from '../../../src/admission/rules/restart.ts'
import type { MemberId } from '../../../src/lib/etcd.ts'
import type { Testbed } from './faults.ts'
import type { SimulatedJoiner } from './joiner.ts'
import { send, sendEnd, sleep } from './requests.ts'

export interface RestartPlan {
  /** How long the host is down. */
  readonly durationMs: number
  /** How long the member keeps running after its request, as in a slow shutdown. */
  readonly stopDelayMs?: number
  /** Whether nothing ends the turn but its lease. */
  readonly skipsEnd?: boolean
  /** Whether this is an installer whose operator accepts any risk, rather than the unit. */
  readonly isInstaller?: boolean
  /** Whether the scenario leaves the restart no reason to go on without a turn. */
  readonly expectsTurn?: boolean
}

/** Stands for the unit's 25 minutes. */
const MAX_WAIT_MS = 60_000
const END_TIMEOUT_MS = 20_000

/** Restarts a host's member, with or without a turn. Does nothing unless the member is running. */
export async function restart (testbed: Testbed, joiner: SimulatedJoiner, plan: RestartPlan): Promise<void> {
  const { etcd, checker, openTurns } = testbed
  const { node, node: { id: memberId }, spec: { host } } = joiner
  if (memberId === undefined || !node.isUp || !etcd.isMember(node)) return
  const { durationMs, stopDelayMs = 0, isInstaller = false } = plan
  const user = isInstaller ? 'installer' : 'unit'
  openTurns.set(plan, host)
  const hasTurn = await takeTurn(testbed, { host, memberId, user }, isInstaller)
  if (!hasTurn && plan.expectsTurn === true) checker.report('safe-maintenance', `${host} restarted without a turn`)
  checker.suspendFifoCheck(stopDelayMs + durationMs)
  await sleep(testbed, stopDelayMs)
  if (joiner.node.isUp) joiner.powerCycle(durationMs, 'none')
  await sleep(testbed, durationMs)
  if (plan.skipsEnd !== true) {
    const request = { memberId, isRestart: true, force: isInstaller, holder: isInstaller ? user : undefined }
    await sendEnd(testbed, { action: `end the restart of ${host}`, timeoutMs: END_TIMEOUT_MS }, request)
  }
  openTurns.delete(plan)
}

async function takeTurn (
  testbed: Testbed, { host, memberId, user }: { host: string, memberId: MemberId, user: string }, isInstaller: boolean
): Promise<boolean> {
  const { simulation, checker: { turns } } = testbed
  if (isInstaller) turns.acceptRisk(memberId)
  const request = { memberId, user, reason: 'restart', allowOutage: isInstaller, force: isInstaller }
  const call = { action: `restart ${host}`, timeoutMs: MAX_WAIT_MS }
  const askedAtMs = simulation.nowMs
  const response = await send(testbed, call, async context => {
    const findLimits = (wait: RestartWait): WaitLimits =>
      isInstaller ? limitInstallerWait(wait) : limitUnitWait(context.policy().turnTimeoutMs, wait)
    const { result } = await beginRestart(context, request, findLimits, call)
    return result
  })
  if (response?.kind === 'begun') turns.onBegun(memberId, askedAtMs)
  return response?.kind === 'begun'
}
