/** Runs the admission service against a fake cluster on a virtual clock. */
import type { JoinRequestOptions, JoinResult } from '../../../src/admission/responses.ts'
import type { Policy } from '../../../src/admission/rules/policy.ts'
import type { JoinRequest } from '../../../src/admission/rules/types.ts'
import { startAdmission } from '../../../src/admission/start.ts'
import type { AdmissionService } from '../../../src/admission/start.ts'
import { LOCK_KEY } from '../../../src/admission/state/join-lock.ts'
import type { KeyValue, MemberId } from '../../../src/lib/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import type { FakeCluster } from '../../support/fake-cluster.ts'
import { policy, request, voter } from '../../support/views.ts'
import { advanceUntilSettled } from '../../support/virtual-clock.ts'

/** A call to `gatekeeper.join`. Both fields are undefined while the request is held. */
export interface JoinCall {
  result?: JoinResult
  error?: unknown
}

export interface AdmissionFixture extends AdmissionService {
  readonly cluster: FakeCluster
  /** Sends a join request in the background, with a default hold of 8 s. Advance the clock to get its result. */
  join: (joiner: string | JoinRequest, options?: Partial<JoinRequestOptions>) => JoinCall
}

interface FixtureOptions {
  readonly policy?: Partial<Policy>
  /** An existing cluster, for tests with several replicas. */
  readonly cluster?: FakeCluster
  readonly replicaId?: string
}

/** Starts a server replica. The default cluster has a single voter, m1. */
export async function setUp (t: Teardown, options: FixtureOptions = {}): Promise<AdmissionFixture> {
  const { cluster = createFakeCluster([voter('m1')]), replicaId = 'r1' } = options
  const replica = { id: replicaId, address: '', version: '', caFingerprint: '' }
  const admission = await startAdmission(cluster, () => ({ ...policy, ...options.policy }), replica)
  t.teardown(async () => {
    admission.gatekeeper.drain()
    await advanceUntilSettled(cluster.clock, admission.close())
  })
  return {
    ...admission,
    cluster,
    join (joiner, holdOptions) {
      const call: JoinCall = {}
      const joinRequest = typeof joiner === 'string' ? request(joiner) : joiner
      const { signal } = new AbortController()
      void admission.gatekeeper.join(joinRequest, { holdMs: 8_000, signal, ...holdOptions }).then(
        result => { call.result = result },
        (error: unknown) => { call.error = error }
      )
      return call
    }
  }
}

/** Starts a server replica for a cluster with the voters m1, m2 and m3. */
export async function setUpThreeVoters (t: Teardown): Promise<AdmissionFixture & { readonly m3: MemberId }> {
  const fixture = await setUp(t)
  const m3 = voter('m3')
  fixture.cluster.members.push(voter('m2'), m3)
  return { ...fixture, m3: m3.id }
}

/** Returns the member ID that a join call was granted. Throws if the joiner has not been admitted. */
export function requireMemberId ({ result }: JoinCall): MemberId {
  if (result?.kind !== 'member') throw new Error(`expected a membership, got ${JSON.stringify(result)}`)
  return result.memberId
}

/** Returns the join lock's key-value pair, or undefined if the lock is free. */
export function findLock (cluster: FakeCluster): KeyValue | undefined {
  return cluster.store.keys().find(({ key }) => key === LOCK_KEY)
}

/** Returns the key-value pairs under a prefix. */
export function listKeys (cluster: FakeCluster, prefix: string): KeyValue[] {
  return cluster.store.keys().filter(({ key }) => key.startsWith(prefix))
}
