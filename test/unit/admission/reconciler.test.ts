/** Tests the adoption, eviction and promotion of pending members. */
import t from 'tap'
import { LOCK_KEY } from '../../../src/admission/state/join-lock.ts'
import { RECORDS_PREFIX } from '../../../src/admission/state/records.ts'
import { fail, ok } from '../../../src/lib/etcd.ts'
import { findLock, listKeys, requireMemberId, setUp } from '../support/admission.ts'
import { insertLearner, markStarted } from '../../support/fake-cluster.ts'
import type { FakeCluster } from '../../support/fake-cluster.ts'
import { fakePeerUrl, policy, request } from '../../support/views.ts'

function wasPromoteCalled (cluster: FakeCluster): boolean {
  return cluster.changes.some(change => change.startsWith('promote'))
}

t.test('admits the real owner of a peer URL after evicting an impostor', async t => {
  const { cluster, join } = await setUp(t)
  join(request('impostor', { peerUrl: fakePeerUrl('a'), peerAddress: fakePeerUrl('a') }))
  await cluster.clock.advance(100)
  const owner = join('a', { holdMs: 2 * policy.startTimeoutMs })
  await cluster.clock.advance(policy.startTimeoutMs + 10_000)
  t.match(owner.result, { kind: 'member' })
})

t.test('adopts an orphaned learner, and evicts it if it never starts', async t => {
  const { cluster, join } = await setUp(t)
  const orphan = insertLearner(cluster, fakePeerUrl('orphan'))
  await cluster.clock.advance(6_000)
  t.ok(findLock(cluster), 'the reconciler holds the lock')
  await cluster.clock.advance(policy.startTimeoutMs - 10_000)
  const next = join('b', { holdMs: 60_000 })
  t.equal(cluster.members.length, 2, 'not evicted before the start timeout')
  await cluster.clock.advance(20_000)
  t.match(next.result, { kind: 'member' })
  t.equal(cluster.changes[0], `remove ${orphan}`)
})

t.test('does not count a server stall toward the start timeout', async t => {
  const { cluster, join } = await setUp(t, { policy: { startTimeoutMs: 9_000 } })
  cluster.appliedIndexes.set(cluster.members[0]!.id, 1n)
  const call = join('m2')
  await cluster.clock.advance(1_000)
  const id = requireMemberId(call)
  cluster.peerPorts.set(id, 'uninitialized')
  cluster.readLatencyMs = 8_000
  await cluster.clock.advance(1_000)
  cluster.readLatencyMs = 0
  await cluster.clock.advance(8_000)
  t.same(cluster.changes, [`add ${fakePeerUrl('m2')}`])
  await cluster.clock.advance(6_000)
  t.equal(cluster.changes.at(-1), `remove ${id}`, 'time outside the stall still counts')
})

t.test('dates the start of a member from the member list, however long the probes take', async t => {
  const { cluster, views, join } = await setUp(t)
  const { clock, prober, prober: { probe } } = cluster
  const call = join('a')
  await clock.advance(100)
  const slowProbe: typeof probe = async (...args) => clock.sleep(300).then(async () => probe(...args))
  Object.assign(prober, { probe: slowProbe })
  const id = requireMemberId(call)
  const startedAt = clock.date()
  markStarted(cluster, id, 'a')
  void views.refresh()
  await clock.advance(3_000)
  t.has(views.latest()?.records.get(id), { startedAt })
})

t.test('ignores a view that was read before the member was added', async t => {
  const { cluster, views, join } = await setUp(t)
  cluster.readLatencyMs = 90
  // The refresh lists the members just before the learner is inserted, and completes after MemberAdd returns.
  cluster.addLearner = async peerUrl => {
    void views.refresh()
    for (let tick = 0; tick < 20; tick++) await Promise.resolve()
    return ok(insertLearner(cluster, peerUrl))
  }
  const call = join('a')
  await cluster.clock.advance(5_000)
  t.equal(cluster.store.calls.filter(method => method === 'leaseRevoke').length, 0, 'the lock was never released')
  t.match(call.result, { kind: 'member' })
})

t.test('evicts a learner whose data is lost, and admits its node under a new member ID', async t => {
  const { cluster, join } = await setUp(t)
  const secretHash = 'hash-a'
  const call = join(request('a', { secretHash }))
  await cluster.clock.advance(100)
  const oldId = requireMemberId(call)
  cluster.peerPorts.set(oldId, 'unreachable')
  markStarted(cluster, oldId, 'a')
  await cluster.clock.advance(2_000)
  const retry = join(request('a', { dataLost: oldId, secretHash }))
  await cluster.clock.advance(5_000)
  t.match(retry.result, { kind: 'member' })
  t.not(requireMemberId(retry), oldId)
  t.same(cluster.changes, [`add ${fakePeerUrl('a')}`, `remove ${oldId}`, `add ${fakePeerUrl('a')}`])
})

t.test('promotes the learner exactly once after losing and reacquiring the lock', async t => {
  const { cluster, join } = await setUp(t)
  const call = join('a')
  await cluster.clock.advance(100)
  cluster.store.injectFaults(method => method === 'leaseKeepAlive' ? fail('ambiguous', 'timed out') : undefined)
  await cluster.clock.advance(policy.lockTtlMs)
  markStarted(cluster, requireMemberId(call), 'a')
  cluster.store.injectFaults(undefined)
  await cluster.clock.advance(3_000)
  t.same(cluster.changes.slice(1), [`promote ${requireMemberId(call)}`])
})

t.test('completes an adopted join if the original admission resumes after its lease expired', async t => {
  const { cluster, join } = await setUp(t)
  cluster.addLearner = async peerUrl => {
    const id = insertLearner(cluster, peerUrl)
    cluster.clock.freeze(13_000)
    cluster.store.expire(findLock(cluster)!.leaseId)
    // Delay the MemberAdd response until the reconciler has observed a pending member without a lock.
    await cluster.clock.sleep(500)
    return ok(id)
  }
  join(request('a', { token: { id: 'first', node: undefined, uses: 1 } }))
  await cluster.clock.advance(100)
  await cluster.clock.advance(2_000)
  cluster.addLearner = async peerUrl => ok(insertLearner(cluster, peerUrl))
  markStarted(cluster, cluster.members[1]!.id, 'a')
  await cluster.clock.advance(2_000)
  const next = join('b')
  await cluster.clock.advance(4_000)
  t.match(next.result, { kind: 'member' })
  const [record] = listKeys(cluster, RECORDS_PREFIX)
  t.match(JSON.parse(record!.value), { node: 'a', tokenId: 'first', origin: 'request' }, 'the owner is recorded')
})

t.test('does not promote a learner without evidence that it has the cluster\'s data', async t => {
  // A learner in either state may be running on a wiped disk and about to panic.
  for (const peer of ['uninitialized', 'unidentified'] as const) {
    const { cluster, join } = await setUp(t)
    const call = join('a')
    await cluster.clock.advance(100)
    cluster.peerPorts.set(requireMemberId(call), peer)
    markStarted(cluster, requireMemberId(call), 'a')
    const before = findLock(cluster)!.modRevision
    await cluster.clock.advance(10_000)
    t.notOk(wasPromoteCalled(cluster), peer)
    t.ok(findLock(cluster)!.modRevision - before < 10n, 'retries cause few writes')
  }
})

t.test('does not promote a learner if the marker cannot be written', async t => {
  const { cluster, join } = await setUp(t)
  const call = join('a')
  await cluster.clock.advance(100)
  cluster.store.injectFaults((_method, txn) => {
    const writesLock = txn?.success.some(op => op.op === 'put' && op.key === LOCK_KEY) === true
    return writesLock ? fail('ambiguous', 'timed out') : undefined
  })
  markStarted(cluster, requireMemberId(call), 'a')
  await cluster.clock.advance(5_000)
  t.notOk(wasPromoteCalled(cluster))
})

t.test('does not promote a learner until its revision reaches the marker', async t => {
  const { cluster, join } = await setUp(t)
  const call = join('a')
  await cluster.clock.advance(100)
  // Without access to the peer port, only the Status can show the marker.
  cluster.peerPorts.set(requireMemberId(call), 'unidentified')
  cluster.revisions.set(requireMemberId(call), 1n)
  markStarted(cluster, requireMemberId(call), 'a')
  await cluster.clock.advance(10_000)
  t.notOk(wasPromoteCalled(cluster))
  cluster.store.onChange(() => { cluster.revisions.set(requireMemberId(call), findLock(cluster)?.modRevision ?? 1n) })
  cluster.revisions.set(requireMemberId(call), findLock(cluster)!.modRevision)
  await cluster.clock.advance(3_000)
  t.ok(wasPromoteCalled(cluster), 'promoted after the partition heals')
})

t.test('does not promote a learner whose Status is unavailable until it has applied the marker lease', async t => {
  const { cluster, join } = await setUp(t)
  const call = join('a')
  await cluster.clock.advance(100)
  cluster.partitioned.add(requireMemberId(call))
  markStarted(cluster, requireMemberId(call), 'a')
  await cluster.clock.advance(10_000)
  t.notOk(wasPromoteCalled(cluster))
  cluster.partitioned.clear()
  await cluster.clock.advance(3_000)
  t.ok(wasPromoteCalled(cluster), 'promoted after the partition heals')
})

t.test('reports the promotion blocker to waiting joiners', async t => {
  const { cluster, join } = await setUp(t)
  const rejections = {
    'etcdserver: can only promote a learner member which is in sync with leader':
      ['not-in-sync', /a is joining.*catching up/],
    'etcdserver: re-configuration failed due to not enough started members':
      ['not-enough-started', /etcd 3\.4\.0 to 3\.4\.3.*upgrade/]
  } as const
  const first = join('a')
  await cluster.clock.advance(100)
  markStarted(cluster, requireMemberId(first), 'a')
  for (const [message, [kind, detail]] of Object.entries(rejections)) {
    cluster.promote = async () => fail(kind, message)
    await cluster.clock.advance(5_000)
    const next = join('b', { holdMs: 0 })
    await cluster.clock.advance(1)
    t.match(next.result, { kind: 'wait', reason: 'JoinInProgress', detail })
  }
})

t.test('a new member is not taken for wiped because its predecessor responded at its peer URL', async t => {
  const { cluster, join, views } = await setUp(t)
  const call = join('a')
  await cluster.clock.advance(100)
  for (const peer of ['member', 'uninitialized'] as const) {
    cluster.peerPorts.set(requireMemberId(call), peer)
    await cluster.clock.advance(3_000)
  }
  t.has(views.latest()?.members.at(-1), { isLearner: true, alive: true })
})

t.test('deletes the keys that need a lease and have none, and no others', async t => {
  const { cluster, join } = await setUp(t)
  const value = JSON.stringify({ node: 'gone', peerAddress: fakePeerUrl('gone'), replica: 'source', since: '' })
  const queueKeys = Array.from({ length: 200 }, (_, index) => `queue/${index}`)
  const copied = [LOCK_KEY, ...queueKeys, 'blocked/a', 'replacements/a', 'cleanups/a', 'successors/a', 'replicas/a']
  const permanent = ['joins/a', 'marker', 'pending-owner', 'tokens/a']
  for (const key of [...copied, ...permanent]) {
    await cluster.store.txn({ compare: [], success: [{ op: 'put', key, value }] }, { timeoutMs: 1_000 })
  }
  await cluster.clock.advance(10_000)
  t.same(cluster.store.keys().map(({ key }) => key).sort(), [...permanent, 'replicas/r1'].sort())
  const call = join('a')
  await cluster.clock.advance(10)
  t.match(call.result, { kind: 'member' })
})
