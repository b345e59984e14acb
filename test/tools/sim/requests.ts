/** Runs the production code that begins and ends turns in a server's process, and tells the checker of it. */
import type { AdmissionContext } from '../../../src/admission/context.ts'
import { endMaintenance } from '../../../src/admission/maintenance.ts'
import type { WaitOptions } from '../../../src/admission/maintenance.ts'
import type { EndRequest } from '../../../src/admission/rules/maintenance.ts'
import type { Refusal, Wait } from '../../../src/admission/rules/types.ts'
import type { Testbed } from './faults.ts'
import { countResponse } from './rule-counts.ts'

type Result = { readonly kind: 'begun' | 'ended' } | Wait | Refusal

export interface Call extends WaitOptions {
  /** Names the request in the trace. */
  readonly action: string
  /** Default: a random one */
  readonly server?: string | undefined
}

/** A server that has crashed or is frozen never responds. This is added to the request's own timeout. */
const RESPONSE_TIMEOUT_MS = 8_000

/** Runs a request on a server. Returns undefined if there is no response. */
export async function send (
  { simulation, random, servers, checker, trace }: Testbed, call: Call,
  request: (context: AdmissionContext) => Promise<Result>
): Promise<Result | undefined> {
  const server = servers.find(({ name }) => name === call.server) ?? random.pick(servers)
  const { name, process, admission, deps, options } = server
  if (admission === undefined) return undefined
  // Either request can hold up joiners, or let them continue.
  checker.suspendFifoCheck(call.timeoutMs)
  return new Promise(resolve => {
    simulation.after(call.timeoutMs + RESPONSE_TIMEOUT_MS, () => { resolve(undefined) })
    process.deliver(() => {
      void request({ deps, views: admission.views, policy: () => options.policy, replicaId: 'turn' }).then(result => {
        // No joiner ever receives this reason.
        if (result.kind === 'wait' && result.reason === 'MaintenanceInProgress') countResponse(result.reason)
        trace(`${name}: ${call.action}: ${'detail' in result ? result.detail : result.kind}`)
        resolve(result)
      })
    })
  })
}

/** Sends an `end`. For the checker, it starts with its first view. The unit's `end` first waits for a quorum. */
export async function sendEnd (testbed: Testbed, call: Call, request: EndRequest): Promise<Result | undefined> {
  const { turns } = testbed.checker
  if (request.force) turns.authorizeForcedEnd(request.memberId)
  return send(testbed, call, async context => {
    let hasStarted = false
    const refresh: AdmissionContext['views']['refresh'] = async timeoutFactor => {
      const view = await context.views.refresh(timeoutFactor)
      const isBlind = view?.stale !== false
      if (hasStarted || (isBlind && request.isRestart === true)) return view
      hasStarted = true
      turns.onEndStarted(request, isBlind)
      return view
    }
    return endMaintenance({ ...context, views: { ...context.views, refresh } }, request, call)
  })
}

export async function sleep ({ simulation }: Testbed, ms: number): Promise<void> {
  return new Promise(resolve => { simulation.after(ms, resolve) })
}
