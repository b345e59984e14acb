/** Tests queue order and limits through the gatekeeper. */
import t from 'tap'
import { listWaiting } from '../../../../src/admission/rules/queue-order.ts'
import type { JoinRequest } from '../../../../src/admission/rules/types.ts'
import { QUEUE_PREFIX } from '../../../../src/admission/state/queue.ts'
import { reportAdmission } from '../../../../src/api/status/report.ts'
import { fail } from '../../../../src/lib/etcd.ts'
import { listKeys, requireMemberId, setUp, setUpThreeVoters } from '../../support/admission.ts'
import { markStarted } from '../../../support/fake-cluster.ts'
import {
  dead, fakePeerUrl, lockHeldFor, policy, records, request, unstarted, view, voter
} from '../../../support/views.ts'

t.test('admits joiners in arrival order', async t => {
  const { cluster, join } = await setUp(t)
  const first = join('a')
  await cluster.clock.advance(10)
  const waiting = []
  for (const node of ['b', 'c', 'd']) {
    waiting.push(join(node, { holdMs: 60_000 }))
    await cluster.clock.advance(200)
  }
  markStarted(cluster, requireMemberId(first), 'a')
  for (const call of waiting) {
    await cluster.clock.advance(7_000)
    markStarted(cluster, requireMemberId(call), 'x')
  }
  const added = cluster.changes.filter(change => change.startsWith('add'))
  t.same(added, ['a', 'b', 'c', 'd'].map(node => `add ${fakePeerUrl(node)}`))
})

t.test('a queued joiner is told to retry in a second even while etcd is unavailable', async t => {
  const { cluster, join } = await setUp(t)
  join('a')
  await cluster.clock.advance(10)
  join('b', { holdMs: 0 })
  await cluster.clock.advance(1_000)
  cluster.authError = 'etcdserver: user name is empty'
  await cluster.clock.advance(2_000)
  const [queued, newcomer] = [join('b', { holdMs: 0 }), join('c', { holdMs: 0 })]
  await cluster.clock.advance(1)
  t.match(queued.result, { reason: 'EtcdPermissionDenied', retryAfterSeconds: 1 })
  t.match(newcomer.result, { reason: 'EtcdPermissionDenied', retryAfterSeconds: 30 })
})

t.test('revokes the lease of an admitted joiner\'s entry only once', async t => {
  const { cluster, join } = await setUp(t)
  const first = join('a')
  await cluster.clock.advance(10)
  const queued = join('b', { holdMs: 60_000 })
  await cluster.clock.advance(200)
  const { leaseId } = listKeys(cluster, QUEUE_PREFIX)[0]!

  const revokedIds: string[] = []
  const { leaseRevoke } = cluster.store
  cluster.store.leaseRevoke = async (id, options) => {
    revokedIds.push(id)
    // A revocation goes through Raft, so a read that starts at the same time still finds the entry.
    await cluster.clock.sleep(300)
    return leaseRevoke(id, options)
  }
  cluster.readLatencyMs = 10
  markStarted(cluster, requireMemberId(first), 'a')
  await cluster.clock.advance(7_000)
  t.match(queued.result, { kind: 'member' })
  t.same(revokedIds.filter(id => id === leaseId), [leaseId])
})

t.test('a joiner that acquired the lock without queuing does not yield to later arrivals', async t => {
  const { cluster, join } = await setUp(t)
  const { addLearner } = cluster
  cluster.addLearner = async () => fail('unhealthy', 'etcdserver: unhealthy cluster')
  for (const node of ['a', 'b']) {
    join(node, { holdMs: 60_000 })
    await cluster.clock.advance(1_000)
  }
  cluster.addLearner = addLearner
  await cluster.clock.advance(1_000)
  t.same(cluster.members.filter(({ isLearner }) => isLearner).map(({ peerUrls }) => peerUrls), [[fakePeerUrl('a')]])
})

t.test('preserves arrival order across server replicas', async t => {
  const { cluster, join } = await setUp(t)
  const otherReplica = await setUp(t, { cluster, replicaId: 'r2' })
  const first = join('a')
  await cluster.clock.advance(30)
  const earlier = otherReplica.join('b', { holdMs: 60_000 })
  await cluster.clock.advance(200)
  const later = join('c', { holdMs: 60_000 })
  await cluster.clock.advance(200)
  markStarted(cluster, requireMemberId(first), 'a')
  await cluster.clock.advance(7_000)
  t.match(earlier.result, { kind: 'member' })
  t.equal(later.result, undefined)
})

t.test('makes an evicted joiner yield to queued joiners that are between retries', async t => {
  for (const doesQueuedJoinerRetry of [true, false]) {
    const { cluster, join } = await setUp(t)
    join('a')
    await cluster.clock.advance(policy.startTimeoutMs - 1_000)
    join('b', { holdMs: 0 })
    await cluster.clock.advance(10_000)
    const retry = join('a', { holdMs: 60_000 })
    await cluster.clock.advance(10_000)
    t.equal(retry.result, undefined)
    if (doesQueuedJoinerRetry) {
      const queued = join('b')
      await cluster.clock.advance(100)
      t.match(queued.result, { kind: 'member' })
    } else {
      const entry = listKeys(cluster, QUEUE_PREFIX).find(({ value }) => value.includes('"b"'))
      cluster.store.expire(entry!.leaseId)
      await cluster.clock.advance(2_000)
      t.match(retry.result, { kind: 'member' }, 'admitted once the entry ahead expires')
    }
  }
})

t.test('moves a joiner to the back of the queue if an earlier join with its token failed', async t => {
  const { cluster, join } = await setUp(t)
  const withToken = (node: string, id: string): JoinRequest =>
    request(node, { token: { id, node: undefined, uses: undefined } })
  join(withToken('a', 'bad'))
  await cluster.clock.advance(100)
  const holdMs = 2 * policy.startTimeoutMs
  const sameToken = join(withToken('b', 'bad'), { holdMs })
  await cluster.clock.advance(100)
  const other = join(withToken('c', 'good'), { holdMs })
  await cluster.clock.advance(policy.startTimeoutMs + 10_000)
  t.match(other.result, { kind: 'member' })
  markStarted(cluster, requireMemberId(other), 'c')
  await cluster.clock.advance(7_000)
  t.match(sameToken.result, { kind: 'member' })
})

t.test('reports a deprioritized joiner at the position at which it will be admitted', async t => {
  const { cluster, views, join } = await setUp(t)
  const withToken = (node: string, id: string): JoinRequest =>
    request(node, { token: { id, node: undefined, uses: undefined } })
  join(withToken('a', 'bad'))
  await cluster.clock.advance(policy.startTimeoutMs + 10_000)
  join('x')
  await cluster.clock.advance(100)
  const positions = []
  for (const joiner of [withToken('b', 'bad'), withToken('c', 'good'), withToken('b', 'bad')]) {
    const call = join(joiner, { holdMs: 0 })
    await cluster.clock.advance(200)
    positions.push(call.result?.kind === 'wait' && call.result.joinStatus.queue.position)
  }
  t.same(positions, [0, 0, 1])
  t.same(reportAdmission(views.latest()!, policy).queue.map(({ node }) => node), ['c', 'b'])
})

t.test('reports a joiner as either joining or queued while etcd rejects its member', async t => {
  const { cluster, views, join } = await setUp(t)
  const first = join('a')
  await cluster.clock.advance(10)
  const held = join('b', { holdMs: 4_000 })
  await cluster.clock.advance(200)
  cluster.addLearner = async () => fail('unhealthy', 'etcdserver: unhealthy cluster')
  markStarted(cluster, requireMemberId(first), 'a')
  await cluster.clock.advance(2_000)
  const behind = join('c', { holdMs: 0 })
  await cluster.clock.advance(200)
  t.equal(listKeys(cluster, QUEUE_PREFIX).length, 2, 'the lock holder keeps its entry')
  t.match(behind.result, { joinStatus: { pending: { node: 'b' }, queue: { position: 0, length: 1 } } })
  const { lock, queue } = reportAdmission(views.latest()!, policy)
  t.same([lock?.node, queue.map(({ node, position }) => [node, position])], ['b', [['c', 0]]])
  await cluster.clock.advance(2_000)
  t.hasStrict(held.result, {
    reason: 'Stabilizing',
    joinStatus: { pending: undefined, queue: { position: 0, length: 2 } }
  }, 'after releasing the lock, the joiner is first in the queue again')
})

t.test('omits exactly the entries of joiners that are joining or have joined', async t => {
  const entry = (node: string, host = node) => ({ node, peerAddress: `https://${host.toUpperCase()}.example:2380` })
  const cluster = view([voter('m1'), dead(voter('m2')), unstarted('new')], {
    lock: lockHeldFor('locked'),
    records: records({ new: {} })
  })
  t.same(listWaiting(cluster, [entry('m1'), entry('new'), entry('locked')]), [])
  const waiting = [entry('m2'), entry('new', 'x'), entry('x', 'new'), entry('locked', 'x'), entry('x', 'locked')]
  t.same(listWaiting(cluster, waiting), waiting)
  const unwritten = entry('a')
  const [older, newer] = [{ ...entry('b'), createRevision: 9n }, { ...entry('c'), createRevision: 10n }]
  t.same(listWaiting(view([voter('m1')]), [unwritten, newer, older]), [older, newer, unwritten])
})

t.test('does not wait for the idle poll to pick up an entry that was written during a refresh', async t => {
  const { cluster, views } = await setUp(t)
  await cluster.clock.advance(6_000)
  cluster.readLatencyMs = 90
  void views.refresh()
  await cluster.clock.advance(50)
  const value = JSON.stringify({ node: 'a', peerAddress: fakePeerUrl('a'), replica: 'other', since: '' })
  const key = `${QUEUE_PREFIX}a`
  const lease = await cluster.store.leaseGrant(90_000, { timeoutMs: 1_000 })
  const leaseId = lease.ok ? lease.value : undefined
  await cluster.store.txn({ compare: [], success: [{ op: 'put', key, value, leaseId }] }, { timeoutMs: 1_000 })
  await cluster.clock.advance(1_500)
  t.equal(views.latest()?.queue.length, 1)
})

t.test('does not block other joiners while a node waits to replace its voter', async t => {
  const { cluster, m3, gatekeeper, join } = await setUpThreeVoters(t)
  cluster.members.push(voter('m4'))
  cluster.peerPorts.set(m3, 'unreachable')
  await cluster.clock.advance(5_000)
  t.match((await gatekeeper.dryRun(request('m3'))).verdict, { reason: 'ReplacementDelayed', detail: /restarting/ })
  const retry = join('m3')
  await cluster.clock.advance(1_000)
  const other = join('b')
  await cluster.clock.advance(5_000)
  t.match(other.result, { kind: 'member' })
  t.equal(retry.result, undefined, 'the request is still held')
})

t.test('every replica sees that a joiner has stopped asking, and that it is back', async t => {
  const { cluster, join } = await setUp(t)
  const other = await setUp(t, { cluster, replicaId: 'r2' })
  const readQueue = (): unknown => other.views.latest()?.queue.map(({ node, isIdle }) => [node, isIdle === true])
  join('a')
  await cluster.clock.advance(100)
  join('leaves', { holdMs: 0 })
  await cluster.clock.advance(100)
  join('stays', { holdMs: 60_000 })
  await cluster.clock.advance(3_000)
  t.same(readQueue(), [['leaves', false], ['stays', false]])
  await cluster.clock.advance(5_000)
  t.same(readQueue(), [['leaves', true], ['stays', false]])
  other.join('leaves', { holdMs: 60_000 })
  await cluster.clock.advance(3_000)
  t.same(readQueue(), [['leaves', false], ['stays', false]], 'it has kept its position')
  await cluster.clock.advance(10_000)
  t.same(readQueue(), [['leaves', false], ['stays', false]], 'its first replica does not mark it again')
})
