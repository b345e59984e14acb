/** Tests dead-member cleanup, from the probes to the status report. */
import t from 'tap'
import type { Test } from 'tap'
import { advanceCountdowns } from '../../../src/admission/rules/cleanup.ts'
import type { Policy } from '../../../src/admission/rules/policy.ts'
import type { CleanupStatus, JoinHistoryEntry } from '../../../src/api/schemas/schemas.ts'
import { reportAdmission, reportJoins } from '../../../src/api/status/report.ts'
import { fail, hexId } from '../../../src/lib/etcd.ts'
import { findLock, setUp } from '../support/admission.ts'
import type { AdmissionFixture } from '../support/admission.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import { dead, fakeMemberId, policy, request, view, voter } from '../../support/views.ts'

const TIMEOUT_MS = 20_000
const leader = fakeMemberId('m1')
const target = fakeMemberId('m2')
const REMOVAL = `remove ${target}`

interface Fixture extends AdmissionFixture {
  readStatus: () => CleanupStatus | undefined
  readHistory: () => JoinHistoryEntry | undefined
}

/** Starts a server for a cluster that m1 leads, and whose voter m2 is down. */
async function setUpOutage (t: Test, voterCount: number, overrides: Partial<Policy> = {}): Promise<Fixture> {
  const cluster = createFakeCluster(Array.from({ length: voterCount }, (_, index) => voter(`m${index + 1}`)))
  const { probe } = cluster.prober
  const status = { dbSizeBytes: 1, leader, raftIndex: 1n, raftAppliedIndex: 1n, errors: [] }
  const leaderProbe = { status, peer: 'member', supportsLearners: true } as const
  cluster.prober.probe = async (...args) => new Map([...await probe(...args), [leader, leaderProbe]])
  cluster.peerPorts.set(target, 'unreachable')
  const effective = { ...policy, deadMemberTimeoutMs: TIMEOUT_MS, ...overrides }
  const fixture = await setUp(t, { cluster, policy: effective })
  return {
    ...fixture,
    readStatus: () => reportAdmission(fixture.views.latest()!, effective).cleanups[0],
    readHistory: () => reportJoins(fixture.views.latest()!).joins.find(({ node }) => node === 'm2')
  }
}

t.test('removes a dead voter after the timeout, and records the removal', async t => {
  const { cluster, views, readHistory } = await setUpOutage(t, 4)
  await cluster.clock.advance(TIMEOUT_MS - 1_000)
  t.same(cluster.changes, [])
  const { cleanups, findings } = reportAdmission(views.latest()!, policy)
  t.match(cleanups, [{ memberId: hexId(target), needsSuccessor: false, blocker: null }])
  t.match(findings, [{ message: /cleanup removes it/ }], 'even on a host whose own policy disables cleanup')
  await cluster.clock.advance(10_000)
  t.same(cluster.changes, [REMOVAL])
  t.same(cluster.steps, [`pruned ${target}`])
  t.match(cluster.reportedChanges, { length: 1, 0: { kind: 'removed', member: target, message: /unreachable/ } })
  t.match(readHistory(), { removedAt: String, message: /unreachable/ })
  t.notOk(findLock(cluster))
  t.same(views.latest()?.cleanups, [])
})

t.test('is disabled by default', async t => {
  const { cluster, readStatus } = await setUpOutage(t, 4, policy)
  await cluster.clock.advance(10 * TIMEOUT_MS)
  t.same(cluster.changes, [])
  t.equal(readStatus(), undefined)
})

const INTERRUPTIONS: Readonly<Record<string, (fixture: Fixture) => Promise<void>>> = {
  'the voter responds to the server': async ({ cluster }) => {
    cluster.peerPorts.delete(target)
    await cluster.clock.advance(1_500)
    cluster.peerPorts.set(target, 'unreachable')
  },
  'the leader hears from the voter': async ({ cluster }) => { cluster.receivedBytes?.set(target, 1) },
  'quorum is lost': async ({ cluster }) => {
    cluster.noQuorum = true
    await cluster.clock.advance(8_000)
    cluster.noQuorum = false
  }
}

for (const [event, interrupt] of Object.entries(INTERRUPTIONS)) {
  t.test(`restarts the countdown if ${event}`, async t => {
    const fixture = await setUpOutage(t, 4)
    const { cluster } = fixture
    await cluster.clock.advance(TIMEOUT_MS - 5_000)
    await interrupt(fixture)
    await cluster.clock.advance(TIMEOUT_MS - 1_000)
    t.same(cluster.changes, [])
    await cluster.clock.advance(10_000)
    t.same(cluster.changes, [REMOVAL])
  })
}

t.test('counts a short gap between samples as two seconds', async t => {
  const outage = view([voter('m1'), dead(voter('m2')), voter('m3')])
  const traffic = { leader, receivedBytes: new Map() }
  const countdowns = advanceCountdowns(new Map(), outage, traffic, 0)
  t.equal(advanceCountdowns(countdowns, outage, traffic, 5_000).get(target)?.deadForMs, 2_000)
  const next = fakeMemberId('m3')
  const elected = advanceCountdowns(countdowns, { ...outage, leader: next }, { ...traffic, leader: next }, 500)
  t.equal(elected.get(target)?.deadForMs, 0, 'and starts over under a new leader')
})

t.test('removes nothing if the leader cannot be consulted, and says why', async t => {
  const { cluster, readStatus } = await setUpOutage(t, 4)
  cluster.receivedBytes = undefined
  await cluster.clock.advance(3 * TIMEOUT_MS)
  t.same(cluster.changes, [])
  t.match(readStatus(), { remainingSeconds: null, blocker: /leader's client port/ })
  t.match(cluster.warnings, { length: 1, 0: { event: 'cleanup-blocked' } })
})

t.test('is suspended by a pause', async t => {
  const { cluster, setPause, readStatus } = await setUpOutage(t, 4)
  await setPause({ user: 'root', reason: 'upgrade', since: '' })
  await cluster.clock.advance(3 * TIMEOUT_MS)
  t.same(cluster.changes, [])
  t.match(readStatus(), { blocker: /paused/ })
  await setPause(undefined)
  await cluster.clock.advance(3_000)
  t.same(cluster.changes, [REMOVAL])
})

t.test('goes below --min-voters only for a joiner that the server can reach', async t => {
  const { cluster, join, gatekeeper, readStatus } = await setUpOutage(t, 3, { maxMembers: 3 })
  const k0s = { address: '192.0.2.9' }
  t.match(await gatekeeper.findPersistentBlocker(k0s), { reason: 'MemberDown' }, 'a full cluster does not refuse')
  await cluster.clock.advance(2 * TIMEOUT_MS)
  t.match(readStatus(), { remainingSeconds: 0, needsSuccessor: true, blocker: null })
  t.equal(await gatekeeper.findPersistentBlocker(k0s), undefined, 'k0s may now download the CA')

  const joiner = request('new', { challenge: 'key' })
  const unreachable = join(joiner)
  await cluster.clock.advance(10_000)
  t.match(unreachable.result, { reason: 'JoinerUnreachable' })
  t.same(cluster.changes, [])

  cluster.challenges.set(joiner.peerUrl, 'key')
  join(joiner)
  await cluster.clock.advance(8_000)
  t.same(cluster.changes, [REMOVAL, `add ${joiner.peerUrl}`])
})

t.test('a joiner with the dead voter\'s name and peer URL need not wait for --replace-after', async t => {
  const { cluster, join } = await setUpOutage(t, 3)
  const call = join('m2', { holdMs: 2 * TIMEOUT_MS })
  await cluster.clock.advance(TIMEOUT_MS + 10_000)
  t.match(call.result, { kind: 'member' })
})

t.test('keeps a voter that recovers while the join lock is being acquired', async t => {
  const { cluster, views, readHistory } = await setUpOutage(t, 4)
  cluster.store.injectFaults(() => {
    if (findLock(cluster) !== undefined) cluster.peerPorts.delete(target)
    return undefined
  })
  await cluster.clock.advance(2 * TIMEOUT_MS)
  t.same(cluster.changes, [])
  t.ok(views.latest()?.records.has(target), 'a removal was attempted')
  t.equal(readHistory(), undefined, 'but it is not in the history')
  t.equal(views.latest()?.records.get(target)?.removedAt, undefined)
})

t.test('logs a removal whose response was lost, and lets the lock expire', async t => {
  const { cluster, readHistory } = await setUpOutage(t, 4)
  const { remove } = cluster.membership
  cluster.membership.remove = async (...args) => remove(...args).then(() => fail('ambiguous', 'deadline exceeded'))
  await cluster.clock.advance(TIMEOUT_MS + 5_000)
  t.same(cluster.steps, [`pruned ${target}`])
  t.match(cluster.reportedChanges, { length: 1, 0: { kind: 'removed', member: target, message: /unreachable/ } })
  t.match(readHistory(), { removedAt: String })
  t.ok(findLock(cluster))
})
