import t from 'tap'
import type { Test } from 'tap'
import { MAINTENANCE_KEY, RESTART_LOCK_KEY } from '../../../src/admission/state/maintenance.ts'
import { reportJoins } from '../../../src/api/status/report.ts'
import type { MemberId, Op, Txn } from '../../../src/lib/etcd.ts'
import { findLock, listKeys, setUp } from '../../support/admission.ts'
import type { AdmissionFixture } from '../../support/admission.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import { fakeMemberId, voter } from '../../support/views.ts'

const [m1, m2, m3] = ['m1', 'm2', 'm3'].map(fakeMemberId) as [MemberId, MemberId, MemberId]
const TIMEOUT = { timeoutMs: 10_000 }
const LOST_RESPONSE = { failure: { kind: 'ambiguous', message: 'the connection was reset' }, applied: true } as const

async function setUpCluster (t: Test): Promise<AdmissionFixture> {
  return setUp(t, { cluster: createFakeCluster([voter('m1'), voter('m2'), voter('m3')]) })
}

/** Advances the clock past any timeout, and returns the result of a call. */
async function settle<T> ({ cluster }: AdmissionFixture, call: Promise<T>): Promise<T> {
  await cluster.clock.advance(30_000)
  return call
}

async function begin (fixture: AdmissionFixture, memberId: MemberId, reason = 'new disk'): Promise<object> {
  return settle(fixture, fixture.beginMaintenance({ memberId, user: 'ops', reason, allowOutage: false }, TIMEOUT))
}

async function write ({ cluster }: AdmissionFixture, op: Op): Promise<void> {
  await cluster.store.txn({ compare: [], success: [op] }, TIMEOUT)
}

function writesTurn (txn: Txn | undefined): boolean {
  return txn?.success.some(op => op.op === 'put' && op.key === MAINTENANCE_KEY) === true
}

t.test('of three that ask at once, one gets the turn, and the next gets it once that has ended', async t => {
  const fixture = await setUpCluster(t)
  const results = await settle(fixture, Promise.all([m1, m2, m3].map(async memberId => {
    return fixture.beginMaintenance({ memberId, user: 'ops', reason: '', allowOutage: false }, TIMEOUT)
  })))
  t.match(results, [{ kind: 'begun' }, { reason: 'MaintenanceInProgress' }, { reason: 'MaintenanceInProgress' }])
  t.equal(findLock(fixture.cluster), undefined, 'the join lock is free again')
  t.match(await settle(fixture, fixture.endMaintenance(m2, true, TIMEOUT)), { kind: 'ended' })
  t.equal(fixture.views.latest()?.maintenance?.memberId, m1, 'the end of another member\'s turn changes nothing')
  t.match(await settle(fixture, fixture.endMaintenance(m1, false, TIMEOUT)), { kind: 'ended' })
  t.match(await begin(fixture, m2), { kind: 'begun' })
})

t.test('a repeated request keeps the first reason', async t => {
  const fixture = await setUpCluster(t)
  t.same(await begin(fixture, m1), await begin(fixture, m1, 'again'))
})

t.test('a voter that responds but applies nothing does not count, at the beginning or at the end', async t => {
  const fixture = await setUpCluster(t)
  const { partitioned } = fixture.cluster
  partitioned.add(m3)
  t.match(await begin(fixture, m1), { reason: 'MemberDown', detail: /m3/ })
  t.same(listKeys(fixture.cluster, MAINTENANCE_KEY), [])
  t.match(await begin(fixture, m3), { kind: 'begun' })
  t.match(await settle(fixture, fixture.endMaintenance(m3, false, TIMEOUT)), { detail: /m3 .* has not caught up/ })
  t.match(await settle(fixture, fixture.endMaintenance(m3, true, TIMEOUT)), { kind: 'ended' })
  t.same(listKeys(fixture.cluster, MAINTENANCE_KEY), [])
})

t.test('a write whose response is lost is repeated', async t => {
  const fixture = await setUpCluster(t)
  let losses = 1
  fixture.cluster.store.injectFaults((_call, txn) => writesTurn(txn) && losses-- > 0 ? LOST_RESPONSE : undefined)
  t.match(await begin(fixture, m1), { kind: 'begun' })
  t.equal(losses, -1)
})

t.test('an installer that takes its lock during the proof comes first', async t => {
  const fixture = await setUpCluster(t)
  const { prober, store } = fixture.cluster
  const lease = await store.leaseGrant(120_000, TIMEOUT)
  const { hasLease } = prober
  prober.hasLease = async (...args) => {
    if (lease.ok) await write(fixture, { op: 'put', key: RESTART_LOCK_KEY, value: 'host-2', leaseId: lease.value })
    return hasLease(...args)
  }
  t.match(await begin(fixture, m1), { reason: 'MaintenanceInProgress', detail: /installer on host-2/ })
})

t.test('a turn ends with its member, whose removal is in the history', async t => {
  const fixture = await setUpCluster(t)
  await begin(fixture, m3)
  t.equal(await settle(fixture, fixture.removeMember(m3, 'a test', 10_000, { user: 'ops@m1' })), undefined)
  t.same(listKeys(fixture.cluster, MAINTENANCE_KEY), [])
  t.match(await begin(fixture, m3), { kind: 'refuse', reason: 'NotFound' })
  const { joins } = reportJoins(fixture.views.latest()!)
  t.match(joins, [{ node: 'm3', removedAt: String, removedBy: 'ops@m1', message: 'a test', promotedAt: undefined }])
})

t.test('a removal that fails is not in the history', async t => {
  const fixture = await setUpCluster(t)
  fixture.cluster.removalsToReject = Infinity
  t.match(await settle(fixture, fixture.removeMember(m3, 'a test', 1_000, { user: 'ops@m1' })), { kind: 'wait' })
  t.same(reportJoins(fixture.views.latest()!).joins, [])
})

t.test('a malformed key blocks no turn', async t => {
  const fixture = await setUpCluster(t)
  await write(fixture, { op: 'put', key: MAINTENANCE_KEY, value: '{' })
  t.match(await begin(fixture, m1), { kind: 'begun' })
})

t.test('a turn does not hide an outage', async t => {
  const fixture = await setUpCluster(t)
  await begin(fixture, m1)
  fixture.cluster.noQuorum = true
  t.has(await settle(fixture, fixture.views.refresh()), { stale: true, maintenance: undefined })
  t.match(await settle(fixture, fixture.endMaintenance(m1, false, TIMEOUT)), { reason: 'NoQuorum' })
})
