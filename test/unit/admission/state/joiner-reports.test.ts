import t from 'tap'
import { BLOCKED_PREFIX, MAX_BLOCKED_JOINERS } from '../../../../src/admission/state/joiner-reports.ts'
import { renderSections } from '../../../../src/api/page/sections.ts'
import { collectFindings } from '../../../../src/api/status/cluster-findings.ts'
import type { Finding } from '../../../../src/api/status/findings.ts'
import { diagnoseCluster } from '../../../../src/cli/doctor/cluster.ts'
import { listKeys } from '../../support/admission.ts'
import { createTestApp } from '../../../support/app.ts'
import type { TestApp } from '../../../support/app.ts'
import { buildJoinRequest, completeJoin, MEMBERS_PATH, sendJoin, UNKNOWN_TOKEN } from '../../support/requests.ts'
import { fakePeerUrl, policy, voter } from '../../../support/views.ts'

/** The peer URL of the cluster's voter. */
const COPIED = { peerAddress: fakePeerUrl('m1') }

async function listRefusals ({ app, cluster }: TestApp): Promise<Finding[]> {
  await cluster.clock.advance(100)
  const view = await app.joinServices.admission.views.refresh()
  return collectFindings(view!, policy).filter(({ code }) => code === 'JoinerRefused')
}

for (const [reason, node, peerAddress, token] of [
  ['PeerURLInUse', 'a', fakePeerUrl('m1'), {}],
  ['NameInUse', 'm1', fakePeerUrl('a'), {}],
  ['AlreadyMember', 'm1', fakePeerUrl('m1'), {}],
  ['BadPeerAddress', 'a', 'https://127.0.0.1:2380', {}],
  ['BadPeerAddress', 'a', 'https://0.0.0.0:2380', {}],
  ['BadRequest', 'a=b', fakePeerUrl('a'), {}],
  ['WrongNode', 'a', fakePeerUrl('a'), { node: 'b' }]
] as const) {
  t.test(`status, doctor and the page show a joiner at ${peerAddress} that gets ${reason}`, async t => {
    const fixture = await createTestApp(t)
    const { app, cluster, authorize } = fixture
    await cluster.clock.advance(5_000)
    t.match(await sendJoin(app, node, await authorize(token), { peerAddress }), { reason })
    const [finding] = await listRefusals(fixture)
    t.equal(finding?.severity, 'warning')
    for (const part of [node, peerAddress, reason, 'from 127.0.0.1']) t.match(finding?.message, part)
    const view = app.joinServices.admission.views.latest()!
    t.ok(diagnoseCluster(view, policy).some(({ code }) => code === 'JoinerRefused'))
    t.match(JSON.stringify(renderSections(view, policy)), reason)
  })
}

t.test('a refusal has one lease, which outlasts the retries of k0s, and which each retry renews', async t => {
  const fixture = await createTestApp(t)
  const { app, cluster: { clock, store }, authorize } = fixture
  const token = await authorize()
  const listGrants = t.capture(store, 'leaseGrant', store.leaseGrant).args
  const listRenewals = t.capture(store, 'leaseKeepAlive', store.leaseKeepAlive).args
  for (let attempt = 0; attempt < 3; attempt++) {
    await sendJoin(app, 'a', token, COPIED)
    await clock.advance(60_000)
  }
  const { leaseId } = listKeys(fixture.cluster, BLOCKED_PREFIX)[0]!
  t.same(listGrants().map(([ttlMs]) => ttlMs > 60_000), [true])
  t.equal(listRenewals().filter(([id]) => id === leaseId).length, 2)
  store.expire(leaseId)
  t.same(await listRefusals(fixture), [])
})

t.test('an admission withdraws the refusals of that joiner, and no others', async t => {
  const fixture = await createTestApp(t)
  const { app, authorize } = fixture
  const token = await authorize()
  await sendJoin(app, 'a', token, COPIED)
  await sendJoin(app, 'm1', token, { peerAddress: fakePeerUrl('a') })
  await sendJoin(app, 'b', token, COPIED)
  t.equal((await listRefusals(fixture)).length, 3)
  t.match(await sendJoin(app, 'a', token), { status: 200 })
  t.same((await listRefusals(fixture)).map(({ message }) => message.split('"')[1]), ['b'])
})

t.test('a caller without a valid controller token is not reported', async t => {
  const fixture = await createTestApp(t)
  const { app, cluster, authorize } = fixture
  const exhausted = await authorize({ uses: 1 })
  await completeJoin(cluster, (await sendJoin(app, 'a', exhausted)).memberId, 'a')
  for (const token of [{}, UNKNOWN_TOKEN, await authorize({ role: 'viewer' }), exhausted]) {
    for (const body of [COPIED, { peerAddress: 'malformed' }]) await sendJoin(app, 'b', token, body)
  }
  t.same(await listRefusals(fixture), [])
})

t.test('a refused dry run is reported only if the joiner is waiting', async t => {
  const fixture = await createTestApp(t)
  const token = await fixture.authorize()
  for (const waiting of [false, true]) {
    for (const peerAddress of [COPIED.peerAddress, 'malformed']) {
      const request = buildJoinRequest('a', token, { peerAddress, waiting })
      await fixture.app.inject({ ...request, url: `${MEMBERS_PATH}/dry-run` })
    }
    t.equal((await listRefusals(fixture)).length, waiting ? 2 : 0)
  }
})

t.test('a flood of refusals stores a bounded number of short reports', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const token = await authorize()
  for (const round of ['first', 'second']) {
    const nodes = Array.from({ length: 40 }, (_, index) => `${round}-${index}`.padEnd(5_000, '-'))
    await Promise.all(nodes.map(async node => sendJoin(app, node, token, { peerAddress: node })))
    await cluster.clock.advance(10_000)
    const stored = listKeys(cluster, BLOCKED_PREFIX)
    t.equal(stored.length, MAX_BLOCKED_JOINERS)
    t.ok(stored.every(({ key, value }) => key.length + value.length < 2_000))
  }
})

t.test('the reports that an etcd client writes are bounded when they are read', async t => {
  const fixture = await createTestApp(t)
  const text = '-'.repeat(10_000)
  const report = { node: text, peerAddress: text, remoteAddress: text, reason: 'NameInUse', detail: text }
  const lease = await fixture.cluster.store.leaseGrant(60_000, { timeoutMs: 1_000 })
  const leaseId = lease.ok ? lease.value : undefined
  const puts = Array.from({ length: 40 }, (_, index) => {
    return { op: 'put', key: `${BLOCKED_PREFIX}${index}`, value: JSON.stringify(report), leaseId } as const
  })
  await fixture.cluster.store.txn({ compare: [], success: puts }, { timeoutMs: 1_000 })
  const findings = await listRefusals(fixture)
  t.equal(findings.length, MAX_BLOCKED_JOINERS)
  t.ok(findings.every(({ message }) => message.length < 2_100))
})

t.test('without quorum, a refusal is not reported, because it may have expired', async t => {
  const fixture = await createTestApp(t)
  await sendJoin(fixture.app, 'a', await fixture.authorize(), COPIED)
  t.equal((await listRefusals(fixture)).length, 1)
  fixture.cluster.noQuorum = true
  t.same(await listRefusals(fixture), [])
})

t.test('a report keeps no advice to remove a member that may only be restarting', async t => {
  const fixture = await createTestApp(t)
  const { app, cluster, authorize } = fixture
  cluster.members.push(voter('m2'), voter('m3'))
  cluster.peerPorts.set(voter('m3').id, 'unreachable')
  await cluster.clock.advance(5_000)
  t.match(await sendJoin(app, 'a', await authorize(), { peerAddress: fakePeerUrl('m3') }), { detail: 'member remove' })
  t.same((await listRefusals(fixture)).map(finding => JSON.stringify(finding).includes('remove')), [false])
})

t.test('a joiner\'s name cannot reorder the text of the page', async t => {
  const fixture = await createTestApp(t)
  await sendJoin(fixture.app, 'a\u202e', await fixture.authorize(), COPIED)
  t.equal((await listRefusals(fixture)).length, 1)
  t.notMatch(renderSections(fixture.app.joinServices.admission.views.latest()!, policy).summary, '\u202e')
})
