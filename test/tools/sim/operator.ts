/** An operator who takes a host down between `lockkeeper maintenance begin` and `end`. */
import { beginMaintenance } from '../../../src/admission/maintenance.ts'
import type { MemberId } from '../../../src/lib/etcd.ts'
import type { Testbed } from './faults.ts'
import type { SimulatedJoiner } from './joiner.ts'
import { send, sendEnd, sleep } from './requests.ts'

export interface MaintenancePlan {
  /** How long the work takes after a successful `begin`. */
  readonly durationMs: number
  /** Whether the host keeps running during that time. */
  readonly staysUp?: boolean
  readonly allowOutage?: boolean
  readonly force?: boolean
  /** Two plans of one user for one host repeat the `begin`. */
  readonly user?: string
  /** The time between a successful `begin` and the first `end`. Default: `durationMs` */
  readonly endsAfterMs?: number
  /** How long each `end` waits for the member. Default: 0 */
  readonly endWaitMs?: number
  /** The server that gets the requests. Default: a random one for each */
  readonly server?: string
}

const BEGIN_TIMEOUT_MS = 12_000
/** How long the operator waits for a member that cannot return, before forcing the end. */
const END_TIMEOUT_MS = 20_000
const RETRY_INTERVAL_MS = 700

/** Takes one turn for a host's member. Never resolves, because a request that timed out may take the turn later. */
export async function maintain (testbed: Testbed, joiner: SimulatedJoiner, plan: MaintenancePlan): Promise<void> {
  const { checker, openTurns } = testbed
  const { host } = joiner.spec
  openTurns.set(plan, host)
  const { id, hasBegun } = await begin(testbed, joiner, plan)
  if (hasBegun) {
    checker.suspendFifoCheck(plan.durationMs)
    if (plan.staysUp !== true) joiner.powerCycle(plan.durationMs, 'none')
    await sleep(testbed, plan.endsAfterMs ?? plan.durationMs)
    if (id !== undefined) await end(testbed, joiner, id, plan)
  }
  openTurns.delete(plan)
  if (id === undefined) return
  for (;;) {
    await sleep(testbed, 2_000)
    const turn = checker.turns.current
    const isForgotten = turn?.memberId === id && turn.isRestart !== true && ![...openTurns.values()].includes(host)
    if (isForgotten) await end(testbed, joiner, id, plan)
  }
}

/** Repeats `begin` until it succeeds, is refused or times out. The ID is undefined if the host never had a member. */
async function begin (
  testbed: Testbed, { spec, node }: SimulatedJoiner, { allowOutage = false, user = 'alice', server }: MaintenancePlan
): Promise<{ readonly id: MemberId | undefined, readonly hasBegun: boolean }> {
  const { simulation, random, etcd, checker: { turns } } = testbed
  const deadlineMs = simulation.nowMs + BEGIN_TIMEOUT_MS
  let id: MemberId | undefined
  while (simulation.nowMs < deadlineMs) {
    id ??= etcd.members.find(({ peerUrls }) => peerUrls.includes(node.peerUrl))?.id
    if (id !== undefined) {
      if (allowOutage) turns.acceptOutage(id)
      const request = { memberId: id, allowOutage, user, reason: 'kernel update' }
      const call = { action: `${user} begins ${spec.host}`, server, timeoutMs: random.pick([0, 0, 1_500]) }
      const askedAtMs = simulation.nowMs
      const { kind } = await send(testbed, call, async context => beginMaintenance(context, request, call)) ?? {}
      if (kind === 'begun') turns.onBegun(id, askedAtMs)
      if (kind === 'begun' || kind === 'refuse') return { id, hasBegun: kind === 'begun' }
    }
    await sleep(testbed, RETRY_INTERVAL_MS)
  }
  return { id, hasBegun: false }
}

/**
 * Repeats `end` until it succeeds, or finds a later turn. A member that can return is never given up on, so that
 * `liveness` covers `end`.
 */
async function end (testbed: Testbed, joiner: SimulatedJoiner, id: MemberId, plan: MaintenancePlan): Promise<void> {
  const { simulation } = testbed
  const { server, endWaitMs = 0 } = plan
  const deadlineMs = simulation.nowMs + END_TIMEOUT_MS
  for (;;) {
    const isLost = !joiner.node.hasData || joiner.hasGivenUp
    const force = plan.force === true || (isLost && simulation.nowMs > deadlineMs)
    const action = `end ${joiner.spec.host}${force ? ' --force' : ''}`
    const result = await sendEnd(testbed, { action, server, timeoutMs: endWaitMs }, { memberId: id, force })
    if (result?.kind === 'ended' || result?.kind === 'refuse') return
    await sleep(testbed, RETRY_INTERVAL_MS)
  }
}
