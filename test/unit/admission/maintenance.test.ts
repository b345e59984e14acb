import t from 'tap'
import type { Test } from 'tap'
import type { EndRequest } from '../../../src/admission/rules/maintenance.ts'
import { MAINTENANCE_KEY } from '../../../src/admission/state/maintenance.ts'
import { describeEvent, readHistory } from '../../../src/api/status/history.ts'
import { reportJoins } from '../../../src/api/status/report.ts'
import type { KeyValue, MemberId, Op, Txn } from '../../../src/lib/etcd.ts'
import { findLock, listKeys, setUp } from '../support/admission.ts'
import type { AdmissionFixture } from '../support/admission.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import { fakeMemberId, policy, voter } from '../../support/views.ts'

const [m1, m2, m3] = ['m1', 'm2', 'm3'].map(fakeMemberId) as [MemberId, MemberId, MemberId]
const TIMEOUT = { timeoutMs: 10_000 }
const NOTHING_ENDED = { kind: 'ended', turn: undefined }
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

async function end (fixture: AdmissionFixture, memberId: MemberId, request: Partial<EndRequest> = {}): Promise<object> {
  return settle(fixture, fixture.endMaintenance({ memberId, force: false, ...request }, TIMEOUT))
}

async function restart (fixture: AdmissionFixture, memberId: MemberId): Promise<object> {
  const request = { memberId, user: 'root', reason: 'reboot', allowOutage: false, isRestart: true }
  return settle(fixture, fixture.beginMaintenance(request, TIMEOUT))
}

function readTurn ({ cluster }: AdmissionFixture): KeyValue | undefined {
  return listKeys(cluster, MAINTENANCE_KEY)[0]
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
  t.same(await end(fixture, m2, { force: true }), NOTHING_ENDED)
  t.equal(fixture.views.latest()?.maintenance?.memberId, m1, 'the end of another member\'s turn changes nothing')
  t.match(await end(fixture, m1), { kind: 'ended' })
  t.match(await begin(fixture, m2), { kind: 'begun' })
})

t.test('a repeated request keeps the first reason', async t => {
  const fixture = await setUpCluster(t)
  await begin(fixture, m1)
  const { since } = fixture.views.latest()!.maintenance!
  t.match(await begin(fixture, m1, 'again'), { maintenance: { reason: 'new disk', since, repeatedAt: String } })
})

t.test('a voter that responds but applies nothing does not count, at the beginning or at the end', async t => {
  const fixture = await setUpCluster(t)
  const { partitioned } = fixture.cluster
  partitioned.add(m3)
  t.match(await begin(fixture, m1), { reason: 'MemberDown', detail: /m3/ })
  t.same(listKeys(fixture.cluster, MAINTENANCE_KEY), [])
  t.match(await begin(fixture, m3), { kind: 'begun' })
  t.match(await end(fixture, m3), { detail: /m3 .* has not caught up/ })
  t.match(await end(fixture, m3, { force: true }), { kind: 'ended' })
  t.same(listKeys(fixture.cluster, MAINTENANCE_KEY), [])
})

t.test('a write whose response is lost is repeated', async t => {
  const fixture = await setUpCluster(t)
  let losses = 1
  fixture.cluster.store.injectFaults((_call, txn) => writesTurn(txn) && losses-- > 0 ? LOST_RESPONSE : undefined)
  t.match(await begin(fixture, m1), { kind: 'begun' })
  t.equal(losses, -1)
})

t.test('an end whose response is lost reports that it has ended the turn', async t => {
  const fixture = await setUpCluster(t)
  await begin(fixture, m1)
  const deletesTurn = (txn?: Txn): boolean => txn?.success.some(op => op.op === 'delete') === true
  fixture.cluster.store.injectFaults((_call, txn) => deletesTurn(txn) ? LOST_RESPONSE : undefined)
  t.match(await end(fixture, m1), { kind: 'ended', turn: { user: 'ops' } })
})

for (const outage of ['its member is behind', 'etcd has no quorum']) {
  t.test(`an end that waits because ${outage} spares a turn that is repeated meanwhile`, async t => {
    const fixture = await setUpCluster(t)
    const { cluster } = fixture
    await begin(fixture, m3)
    const turn = readTurn(fixture)!
    if (outage === 'etcd has no quorum') cluster.noQuorum = true
    else cluster.partitioned.add(m3)
    const ending = fixture.endMaintenance({ memberId: m3, force: false }, { timeoutMs: 60_000 })
    await cluster.clock.advance(10_000)
    const repeated = { ...JSON.parse(turn.value) as object, repeatedAt: cluster.clock.date() }
    await write(fixture, { op: 'put', key: MAINTENANCE_KEY, value: JSON.stringify(repeated) })
    cluster.noQuorum = false
    cluster.partitioned.clear()
    t.match(await settle(fixture, ending), { kind: 'refuse', reason: 'TurnNotOwned' })
    t.match(await end(fixture, m3), { turn: { memberId: m3 } }, 'a later end ends it')
  })
}

t.test('a restart\'s turn expires, and a second restart starts its time again', async t => {
  const fixture = await setUpCluster(t)
  const { store } = fixture.cluster
  const readGrants = t.capture(store, 'leaseGrant', store.leaseGrant)
  t.match(await restart(fixture, m1), { kind: 'begun' })
  t.ok(readGrants().some(({ args }) => args[0] === policy.turnTimeoutMs))
  t.match(await begin(fixture, m2), { reason: 'MaintenanceInProgress', detail: /m1 .* is restarting/ })
  t.match(await settle(fixture, fixture.removeMember(m2, 'a test', 1_000)), { detail: /m1 .* is restarting/ })
  const { modRevision, leaseId } = readTurn(fixture)!
  const readKeepAlives = t.capture(store, 'leaseKeepAlive', store.leaseKeepAlive)
  t.match(await restart(fixture, m1), { kind: 'begun' })
  t.ok(readKeepAlives().some(({ args }) => args[0] === leaseId))
  t.ok(readTurn(fixture)!.modRevision > modRevision, 'the end of the first restart no longer applies')
  store.expire(leaseId)
  t.match(await begin(fixture, m2), { kind: 'begun' })
})

t.test('a restart leaves an operator\'s turn as it is, and an operator takes over a restart\'s', async t => {
  const fixture = await setUpCluster(t)
  await restart(fixture, m1)
  t.match(await begin(fixture, m1), { maintenance: { user: 'ops', reason: 'new disk' } })
  const turn = readTurn(fixture)
  t.equal(turn?.leaseId, '0')
  t.match(await restart(fixture, m1), { kind: 'begun' })
  t.same(await end(fixture, m1, { isRestart: true, force: true }), NOTHING_ENDED)
  t.same(readTurn(fixture), turn)
})

t.test('a copy of a restart\'s turn that has lost its lease blocks nothing', async t => {
  const fixture = await setUpCluster(t)
  await restart(fixture, m1)
  await write(fixture, { op: 'put', key: MAINTENANCE_KEY, value: readTurn(fixture)!.value })
  t.match(await begin(fixture, m2), { kind: 'begun' })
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
  t.match(await end(fixture, m1), { reason: 'NoQuorum' })
})

t.test('the history has each turn once, and who ended an operator\'s', async t => {
  const fixture = await setUpCluster(t)
  await begin(fixture, m2)
  await begin(fixture, m2, 'repeated')
  await restart(fixture, m2)
  await end(fixture, m2, { user: 'bob', force: true })
  await end(fixture, m2, { user: 'carol' })
  await restart(fixture, m3)
  await end(fixture, m3, { isRestart: true })
  const read = await readHistory(fixture.cluster.store, [])
  t.same(read.ok && read.value.map(event => `${event.actor} ${describeEvent(event)}`), [
    'root took a turn to restart m3: reboot',
    'bob ended maintenance of m2: forced',
    'ops began maintenance of m2: new disk'
  ])
})
