/** Runs the admission service against a real etcd, as a server replica without the HTTP API. */
import { randomUUID } from 'node:crypto'
import { NOOP_LOGGER } from '../../../src/admission/ports.ts'
import type { AdmissionDeps } from '../../../src/admission/ports.ts'
import type { JoinRequestOptions, JoinResult } from '../../../src/admission/responses.ts'
import { parsePeerUrl } from '../../../src/admission/rules/peer-url.ts'
import { DEFAULT_POLICY } from '../../../src/admission/rules/policy.ts'
import type { Policy } from '../../../src/admission/rules/policy.ts'
import type { JoinRequest } from '../../../src/admission/rules/types.ts'
import { startAdmission } from '../../../src/admission/start.ts'
import type { AdmissionService } from '../../../src/admission/start.ts'
import { connectEtcd } from '../../../src/etcd/connect.ts'
import { systemClock } from '../../../src/lib/clock.ts'
import { resolveHost } from '../../../src/lib/dns.ts'
import type { MemberId } from '../../../src/lib/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'

export interface Replica extends AdmissionService {
  /** Sends one join request, with a default hold of 30 s. */
  join: (
    node: string,
    peerAddress: string,
    options?: Partial<JoinRequestOptions> & { dataLost?: MemberId }
  ) => Promise<JoinResult>
  /** Repeats the request until the joiner is admitted or refused. */
  joinWithRetry: (node: string, peerAddress: string, options?: { dataLost?: MemberId }) => Promise<JoinResult>
  /** Simulates a crash by disconnecting from etcd without releasing any lease. */
  crash: () => void
}

export interface ReplicaOptions {
  readonly policy?: Partial<Policy>
  /** Wraps the service's dependencies to inject faults. */
  readonly wrapDeps?: (deps: AdmissionDeps) => AdmissionDeps
}

/** Builds a request with a secret, as `lockkeeper join` does. The server trusts `dataLost` only from the owner. */
function buildJoinRequest (node: string, peerAddress: string, dataLost?: MemberId): JoinRequest {
  const parsed = parsePeerUrl(peerAddress)
  if (!parsed.ok) throw new Error(parsed.message)
  return { node, peerUrl: parsed.url, peerAddress, dataLost, secretHash: `hash-${node}` }
}

/** Starts a replica that stops when the test finishes. */
export async function startReplica (
  t: Teardown,
  endpoints: readonly string[],
  { policy, wrapDeps = deps => deps }: ReplicaOptions = {}
): Promise<Replica> {
  const etcd = connectEtcd({ endpoints, expected: 'attached', credentials: {}, peerCredentials: {} })
  const deps = wrapDeps({
    clock: systemClock,
    store: etcd.store,
    membership: etcd.membership,
    prober: etcd.prober,
    resolveHost,
    logger: NOOP_LOGGER
  })
  const replica = { id: randomUUID(), address: 'test', version: '0', caFingerprint: '' }
  const admission = await startAdmission(deps, () => ({ ...DEFAULT_POLICY, ...policy }), replica)
  t.teardown(async () => {
    admission.gatekeeper.drain()
    await admission.close()
    etcd.close()
  })
  const join: Replica['join'] = async (node, peerAddress, { dataLost, ...options } = {}) => {
    const request = buildJoinRequest(node, peerAddress, dataLost)
    return admission.gatekeeper.join(request, { holdMs: 30_000, signal: new AbortController().signal, ...options })
  }
  return {
    ...admission,
    join,
    async joinWithRetry (node, peerAddress, options) {
      for (;;) {
        const result = await join(node, peerAddress, options)
        if (result.kind !== 'wait') return result
      }
    },
    crash: () => { etcd.close() }
  }
}
