import t from 'tap'
import type { Test } from 'tap'
import { mustWait } from '../../../../src/admission/rules/types.ts'
import type { ObservedMember } from '../../../../src/admission/rules/types.ts'
import { MAINTENANCE_KEY } from '../../../../src/admission/state/maintenance.ts'
import type { QuorumRisk } from '../../../../src/cluster/plan/plan.ts'
import type { RetryableReason } from '../../../../src/lib/reasons.ts'
import { assessRestart, withTurn } from '../../../../src/platforms/systemd/quorum.ts'
import { listKeys, setUp } from '../../support/admission.ts'
import type { AdmissionFixture } from '../../support/admission.ts'
import { createFakeCluster } from '../../../support/fake-cluster.ts'
import { learner, policy, view, voter } from '../../../support/views.ts'

const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')]
const three = [m1, m2, m3]

function summarize (risk: QuorumRisk | undefined): string {
  if (risk === undefined) return 'safe'
  if (risk.isRefused === true) return 'refused'
  return risk.requiresConsent ? 'consent' : 'warning'
}

type Case = readonly [readonly ObservedMember[], RetryableReason | undefined, first: string, afterTurn: string]
const cases: Record<string, Case> = {
  'three voters': [three, undefined, 'safe', 'safe'],
  'one voter': [[m1], undefined, 'warning', 'warning'],
  'two voters and a learner': [[m1, m2, learner('m3')], undefined, 'warning', 'warning'],
  'a voter that is down': [three, 'MemberDown', 'consent', 'refused'],
  'no quorum': [three, 'NoQuorum', 'consent', 'refused'],
  'an alarm': [three, 'Alarm', 'consent', 'consent'],
  'a join that no server completes': [three, 'JoinInProgress', 'consent', 'consent'],
  'a timeout': [three, 'QuorumUnknown', 'refused', 'refused'],
  'no connection': [three, 'EtcdUnreachable', 'refused', 'refused'],
  'no access': [three, 'EtcdPermissionDenied', 'refused', 'refused']
}

for (const [name, [members, reason, ...expected]] of Object.entries(cases)) {
  t.test(`an installer restarts a member: ${name}`, async t => {
    const facts = { view: view(members), memberId: m1.id, blocker: reason && mustWait(reason, 'a test') }
    t.same([false, true].map(followsTurn => summarize(assessRestart({ ...facts, followsTurn }))), expected)
  })
}

interface Install {
  /** Undefined while the installer waits. */
  risk?: string
}

async function setUpCluster (t: Test): Promise<AdmissionFixture> {
  return setUp(t, { cluster: createFakeCluster(three) })
}

/** Starts an installer whose steps take `applyMs`, and gives it half a minute. */
async function install (
  { cluster, views }: AdmissionFixture, { id }: ObservedMember, { dryRun = false, applyMs = 0 } = {}
): Promise<Install> {
  const context = { deps: cluster, views, policy: () => ({ ...policy, turnTimeoutMs: 9_000 }), replicaId: 'test' }
  const options = { dryRun, signal: new AbortController().signal, onEvent: () => undefined }
  const result: Install = {}
  void withTurn(context, id, options, async risk => {
    result.risk = summarize(risk)
    await cluster.clock.sleep(applyMs)
  })
  await cluster.clock.advance(30_000)
  return result
}

t.test('an installer waits for another\'s turn, however long its steps take, but not for its own', async t => {
  const fixture = await setUpCluster(t)
  const { clock, store } = fixture.cluster
  const readKeepAlives = t.capture(store, 'leaseKeepAlive', store.leaseKeepAlive)
  t.same(await install(fixture, m1, { applyMs: 20_000 }), { risk: 'safe' })
  const [turn] = listKeys(fixture.cluster, MAINTENANCE_KEY)
  t.equal(readKeepAlives().filter(({ args }) => args[0] === turn?.leaseId).length, 7, 'every 3 s, until it is done')
  t.same(await install(fixture, m1), { risk: 'safe' })
  t.same(await install(fixture, m2, { dryRun: true }), { risk: 'consent' })
  const second = await install(fixture, m2)
  t.same(second, {})
  void fixture.endMaintenance({ memberId: m1.id, isRestart: true, force: true }, { timeoutMs: 0 })
  await clock.advance(10_000)
  t.same(second, { risk: 'safe' })
})

t.test('a restart beside a voter that applies nothing needs consent, and still takes the turn', async t => {
  const fixture = await setUpCluster(t)
  fixture.cluster.partitioned.add(m3.id)
  t.same(await install(fixture, m1), { risk: 'consent' })
  t.equal(listKeys(fixture.cluster, MAINTENANCE_KEY).length, 1)
})

t.test('the restart of that voter itself needs none', async t => {
  const fixture = await setUpCluster(t)
  fixture.cluster.partitioned.add(m3.id)
  t.same(await install(fixture, m3), { risk: 'safe' })
})

t.test('a member that has the turn needs consent if another voter has failed since', async t => {
  const fixture = await setUpCluster(t)
  await install(fixture, m1)
  fixture.cluster.peerPorts.set(m3.id, 'unreachable')
  await fixture.cluster.clock.advance(10_000)
  t.same(await install(fixture, m1), { risk: 'consent' })
})

t.test('a dry run takes no turn', async t => {
  const fixture = await setUpCluster(t)
  t.same(await install(fixture, m1, { dryRun: true }), { risk: 'safe' })
  t.same(listKeys(fixture.cluster, MAINTENANCE_KEY), [])
})
