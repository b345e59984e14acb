/** An operator who takes a host down between `lockkeeper maintenance begin` and `end`. */
import type { AdmissionService } from '../../src/admission/start.ts'
import type { Refusal, Wait } from '../../src/admission/rules/types.ts'
import type { MemberId } from '../../src/lib/etcd.ts'
import type { Testbed } from './faults.ts'
import type { SimulatedJoiner } from './joiner.ts'
import { countResponse } from './rule-counts.ts'

export interface MaintenancePlan {
  /** The time between a successful `begin` and the first `end`. */
  readonly durationMs: number
  /** Whether the host keeps running during that time. */
  readonly staysUp?: boolean
  readonly allowOutage?: boolean
  readonly force?: boolean
}

type Result = { readonly kind: 'begun' | 'ended' } | Wait | Refusal

const BEGIN_TIMEOUT_MS = 12_000
/** How long the operator waits for a member that cannot return, before forcing the end. */
const END_TIMEOUT_MS = 20_000
/** A server that has crashed or is frozen never responds. */
const REQUEST_TIMEOUT_MS = 8_000
const RETRY_INTERVAL_MS = 700
const NO_HOLD = { timeoutMs: 0 }
const REASON = { user: 'operator', reason: 'kernel update' }

/** Takes one turn for a host's member. Never resolves, because a request that timed out may take the turn later. */
export async function maintain (testbed: Testbed, joiner: SimulatedJoiner, plan: MaintenancePlan): Promise<void> {
  const { checker, hostsToMaintain } = testbed
  hostsToMaintain.add(joiner.spec.host)
  const { id, hasBegun } = await begin(testbed, joiner, plan)
  if (hasBegun) {
    checker.suspendFifoCheck(plan.durationMs)
    if (plan.staysUp !== true) joiner.powerCycle(plan.durationMs, 'none')
    await sleep(testbed, plan.durationMs)
  }
  if (id !== undefined) await end(testbed, joiner, id, plan)
  hostsToMaintain.delete(joiner.spec.host)
  if (id === undefined) return
  for (;;) {
    await sleep(testbed, 2_000)
    if (checker.memberInMaintenance === id) await end(testbed, joiner, id, plan)
  }
}

/** Repeats `begin` until it succeeds, is refused or times out. The ID is undefined if the host never had a member. */
async function begin (
  testbed: Testbed, { spec, node }: SimulatedJoiner, { allowOutage = false }: MaintenancePlan
): Promise<{ readonly id: MemberId | undefined, readonly hasBegun: boolean }> {
  const { simulation, random, etcd, checker } = testbed
  const deadlineMs = simulation.nowMs + BEGIN_TIMEOUT_MS
  let id: MemberId | undefined
  while (simulation.nowMs < deadlineMs) {
    id ??= etcd.members.find(({ peerUrls }) => peerUrls.includes(node.peerUrl))?.id
    if (id !== undefined) {
      if (allowOutage) checker.acceptOutage(id)
      const request = { memberId: id, allowOutage, ...REASON }
      const options = { timeoutMs: random.pick([0, 0, 1_500]) }
      const kind = await send(testbed, `begin ${spec.host}`, async server => server.beginMaintenance(request, options))
      if (kind === 'begun' || kind === 'refuse') return { id, hasBegun: kind === 'begun' }
    }
    await sleep(testbed, RETRY_INTERVAL_MS)
  }
  return { id, hasBegun: false }
}

/** Repeats `end` until it succeeds. A member that can return is never given up on, so that `liveness` covers `end`. */
async function end (testbed: Testbed, joiner: SimulatedJoiner, id: MemberId, plan: MaintenancePlan): Promise<void> {
  const { simulation, checker } = testbed
  const deadlineMs = simulation.nowMs + END_TIMEOUT_MS
  for (;;) {
    const isLost = !joiner.node.hasData || joiner.hasGivenUp
    const force = plan.force === true || (isLost && simulation.nowMs > deadlineMs)
    if (force) checker.authorizeForcedEnd(id)
    const action = `end ${joiner.spec.host}${force ? ' --force' : ''}`
    const kind = await send(testbed, action, async service => service.endMaintenance({ memberId: id, force }, NO_HOLD))
    if (kind === 'ended') return
    await sleep(testbed, RETRY_INTERVAL_MS)
  }
}

/** Sends a request to a random server. Returns undefined if there is no response. */
async function send (
  { simulation, random, servers, checker, trace }: Testbed, action: string,
  request: (service: AdmissionService) => Promise<Result>
): Promise<Result['kind'] | undefined> {
  const { name, process, admission } = random.pick(servers)
  if (admission === undefined) return undefined
  // Either request can hold up joiners, or let them continue.
  checker.suspendFifoCheck(0)
  return new Promise(resolve => {
    simulation.after(REQUEST_TIMEOUT_MS, () => { resolve(undefined) })
    process.deliver(() => {
      void request(admission).then(result => {
        // No joiner ever receives this reason.
        if (result.kind === 'wait' && result.reason === 'MaintenanceInProgress') countResponse(result.reason)
        trace(`${name} -> operator: ${action}: ${'detail' in result ? result.detail : result.kind}`)
        resolve(result.kind)
      })
    })
  })
}

async function sleep ({ simulation }: Testbed, ms: number): Promise<void> {
  return new Promise(resolve => { simulation.after(ms, resolve) })
}
