import t from 'tap'
import type { Test } from 'tap'
import { fail, ok } from '../../../src/lib/etcd.ts'
import type { FailureKind, MemberId } from '../../../src/lib/etcd.ts'
import { setUp } from '../support/admission.ts'
import type { AdmissionFixture } from '../support/admission.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import { voter } from '../../support/views.ts'

const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')]
const TIMEOUT_MS = 60_000

interface Network {
  /** Whether m2 and m3 drop each other's packets. */
  readonly areFollowersDeaf?: boolean
  readonly transferFailure?: FailureKind
}

/** Starts a cluster that m1 leads. `leaders` lists it, and each leader after it. */
async function setUpCluster (t: Test, network: Network): Promise<AdmissionFixture & { readonly leaders: MemberId[] }> {
  const cluster = createFakeCluster([m1, m2, m3])
  const leaders = [m1.id]
  const { prober, membership, partitioned } = cluster
  const { probe } = prober
  const status = { dbSizeBytes: 1, raftIndex: 1n, raftAppliedIndex: 1n, errors: [] }
  prober.probe = async (...args) => new Map([...await probe(...args)].map(([id, result]) => {
    return [id, { ...result, status: { ...status, leader: leaders.at(-1) } }]
  }))
  membership.moveLeader = async (_leader, targetId) => {
    if (network.transferFailure !== undefined) return fail(network.transferFailure, 'a test')
    leaders.push(targetId)
    partitioned.clear()
    if (network.areFollowersDeaf === true && targetId !== m1.id) partitioned.add(targetId === m2.id ? m3.id : m2.id)
    return ok(undefined)
  }
  return { ...await setUp(t, { cluster }), leaders }
}

const OPERATIONS: Record<string, (fixture: AdmissionFixture) => Promise<{ readonly kind: string } | undefined>> = {
  'a turn': async ({ beginMaintenance }) =>
    beginMaintenance({ memberId: m1.id, user: 'ops', reason: '', allowOutage: false }, { timeoutMs: TIMEOUT_MS }),
  'a removal': async ({ removeMember }) => removeMember(m1.id, 'a test', TIMEOUT_MS)
}

for (const [name, operation] of Object.entries(OPERATIONS)) {
  async function run (t: Test, network: Network): Promise<{ readonly hasWaited: boolean, leaders: MemberId[] }> {
    const fixture = await setUpCluster(t, network)
    const result = operation(fixture)
    await fixture.cluster.clock.advance(2 * TIMEOUT_MS)
    return { hasWaited: (await result)?.kind === 'wait', leaders: fixture.leaders }
  }

  t.test(`${name} of the leader moves the leadership away`, async t => {
    t.same(await run(t, {}), { hasWaited: false, leaders: [m1.id, m3.id] })
  })

  t.test(`${name} of the only link between the followers waits, and moves the leadership back`, async t => {
    const { hasWaited, leaders } = await run(t, { areFollowersDeaf: true })
    t.ok(hasWaited)
    t.equal(leaders.at(-1), m1.id)
    t.ok(leaders.length <= 11, 'it backs off')
  })

  t.test(`${name} waits if no follower wins the election, but not if this host cannot ask`, async t => {
    t.has(await run(t, { transferFailure: 'ambiguous' }), { hasWaited: true })
    t.has(await run(t, { transferFailure: 'never-sent' }), { hasWaited: false })
    t.has(await run(t, { transferFailure: 'auth' }), { hasWaited: false })
  })
}
