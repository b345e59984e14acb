/** The admission core over a real etcd, without the HTTP API: to etcd it is a replica of the server. */
import { randomUUID } from 'node:crypto'
import type { JoinResult, HoldOptions } from '../../src/admission/responses.ts'
import type { AdmissionDeps } from '../../src/admission/ports.ts'
import { parsePeerUrl } from '../../src/admission/rules/peer-url.ts'
import type { JoinRequest, MemberId } from '../../src/admission/rules/types.ts'
import type { Policy } from '../../src/admission/rules/policy.ts'
import { startAdmission } from '../../src/admission/start.ts'
import { DEFAULT_POLICY } from '../../src/admission/rules/policy.ts'
import type { AdmissionService } from '../../src/admission/start.ts'
import { connectEtcd } from '../../src/etcd/connect.ts'
import { systemClock } from '../../src/lib/clock.ts'
import { resolveHost } from '../../src/lib/dns.ts'
import type { Teardown } from './etcd.ts'

export interface Replica extends AdmissionService {
  /** Joins like a client that waits for up to `holdMs` (default 30 s). */
  join: (
    node: string,
    peerAddress: string,
    options?: Partial<HoldOptions> & { dataLost?: MemberId }
  ) => Promise<JoinResult>
  /** Asks until the answer is not "wait". */
  joinWithRetry: (node: string, peerAddress: string, options?: { dataLost?: MemberId }) => Promise<JoinResult>
  readonly logs: readonly string[]
  /** Vanishes like a killed process, without releasing anything. */
  crash: () => void
}

export interface ReplicaOptions {
  readonly policy?: Partial<Policy>
  /** Changes the world that the core gets, to inject faults and lost answers. */
  readonly wrapDeps?: (world: AdmissionDeps) => AdmissionDeps
}

/** As `lockkeeper join` sends it: with a secret, by which it is believed when its data is lost. */
export function joinRequest (node: string, peerAddress: string, dataLost?: MemberId): JoinRequest {
  const canonical = parsePeerUrl(peerAddress)
  if (!canonical.ok) throw new Error(canonical.message)
  return { node, peerUrl: canonical.url, peerAddress, dataLost, secretHash: `${node}'s` }
}

export async function startReplica (
  t: Teardown,
  endpoints: readonly string[],
  { policy, wrapDeps: warp = world => world }: ReplicaOptions = {}
): Promise<Replica> {
  const etcd = connectEtcd({ endpoints, credentials: {}, peerCredentials: {} })
  const journal: string[] = []
  const note = (fields: Readonly<Record<string, unknown>>, message: string): void => {
    journal.push(`${message} ${JSON.stringify(fields)}`)
  }
  const world = warp({
    clock: systemClock,
    store: etcd.store,
    membership: etcd.membership,
    prober: etcd.prober,
    resolveHost,
    logger: { info: note, warn: note, step: (step, about) => { note({ ...about }, step) } }
  })
  const self = { id: randomUUID(), address: 'test', version: '0', caFingerprint: '' }
  const admission = await startAdmission(world, { ...DEFAULT_POLICY, ...policy }, self)
  t.teardown(async () => {
    admission.gatekeeper.drain()
    await admission.close()
    etcd.close()
  })
  const ask: Replica['join'] = async (node, peerAddress, { dataLost, ...given } = {}) => {
    const request = joinRequest(node, peerAddress, dataLost)
    return admission.gatekeeper.join(request, { holdMs: 30_000, signal: new AbortController().signal, ...given })
  }
  return {
    ...admission,
    join: ask,
    async joinWithRetry (node, peerAddress, given) {
      for (;;) {
        const answer = await ask(node, peerAddress, given)
        if (answer.kind !== 'wait') return answer
      }
    },
    logs: journal,
    crash: () => { etcd.close() }
  }
}
