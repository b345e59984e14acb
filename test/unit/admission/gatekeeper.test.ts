/** Tests how join requests are held, evaluated and drained. */
import t from 'tap'
import { failureToWait } from '../../../src/admission/failures.ts'
import { QUEUE_PREFIX } from '../../../src/admission/state/queue.ts'
import { findLock, listKeys, requireMemberId, setUp, setUpThreeVoters } from '../support/admission.ts'
import { markStarted } from '../../support/fake-cluster.ts'
import { fakePeerUrl, request, voter } from '../../support/views.ts'
import { flushPromises } from '../../support/virtual-clock.ts'

t.test('admits the next joiner only after the previous one is promoted', async t => {
  const { cluster, join } = await setUp(t)
  const first = join('a')
  await cluster.clock.advance(10)
  const second = join('b', { holdMs: 60_000 })
  await cluster.clock.advance(5_000)
  t.match(first.result, {
    kind: 'member',
    role: 'learner',
    initialCluster: [`m1=${fakePeerUrl('m1')}`, `a=${fakePeerUrl('a')}`]
  })
  t.equal(second.result, undefined, 'the second request is held')
  markStarted(cluster, requireMemberId(first), 'a')
  await cluster.clock.advance(6_000)
  t.match(second.result, { kind: 'member' })
  t.same(cluster.changes, [`add ${fakePeerUrl('a')}`, `promote ${requireMemberId(first)}`, `add ${fakePeerUrl('b')}`])
})

t.test('returns the pending join, queue position and retry delay when the hold expires', async t => {
  const { cluster, join } = await setUp(t)
  join('a')
  await cluster.clock.advance(10)
  const [held, immediate] = [join('b'), join('c', { holdMs: 0 })]
  await cluster.clock.advance(1)
  t.match(immediate.result, {
    kind: 'wait',
    reason: 'JoinInProgress',
    retryAfterSeconds: 1,
    joinStatus: { pending: { node: 'a' }, queue: { position: 1, length: 2, estimatedWaitSeconds: 12 } }
  })
  await cluster.clock.advance(7_990)
  t.equal(held.result, undefined)
  await cluster.clock.advance(10)
  t.match(held.result, { kind: 'wait', reason: 'JoinInProgress' })
})

t.test('responds within a second after the hold expires, even if etcd hangs', async t => {
  const { cluster, join } = await setUp(t)
  cluster.addLearner = () => new Promise(() => undefined)
  const call = join('a')
  await cluster.clock.advance(9_000)
  t.match(call.result, { kind: 'wait', retryAfterSeconds: Number })
})

t.test('completes held requests immediately when draining', async t => {
  const { cluster, gatekeeper, join } = await setUp(t)
  join('a')
  await cluster.clock.advance(10)
  const held = join('b')
  await cluster.clock.advance(100)
  gatekeeper.drain()
  await cluster.clock.advance(0)
  t.match(held.result, { kind: 'wait', reason: 'JoinInProgress', retryAfterSeconds: 1 })
})

t.test('reports the original wait reason if shutdown cancels a refresh', async t => {
  const { cluster, gatekeeper, close, join } = await setUp(t)
  join('a')
  await cluster.clock.advance(10)
  const held = join('b')
  cluster.readLatencyMs = 60_000
  await cluster.clock.advance(200)
  const closing = close()
  await flushPromises()
  gatekeeper.drain()
  await cluster.clock.advance(0)
  t.match(held.result, { kind: 'wait', reason: 'JoinInProgress' })
  await closing
})

t.test('reports an authentication failure as EtcdPermissionDenied rather than NoQuorum', async t => {
  const { cluster, join, views } = await setUp(t)
  cluster.authError = 'etcdserver: user name is empty'
  await cluster.clock.advance(2_000)
  const call = join('a', { holdMs: 0 })
  await cluster.clock.advance(1)
  t.match(call.result, { kind: 'wait', reason: 'EtcdPermissionDenied', detail: /--etcd-username/ })
  t.match(views.outage(), { reason: 'EtcdPermissionDenied' })
})

t.test('does not report a learner, which rejects reads, as unreachable', async t => {
  t.match(failureToWait({ kind: 'learner-endpoint', message: 'rpc not supported' }).detail, /still a learner/)
})

t.test('admits other joiners after prepare hangs or fails', async t => {
  const { cluster, join } = await setUp(t)
  const hung = join('a', { prepare: async () => cluster.clock.sleep(3_000).then(() => { throw new Error('slow') }) })
  await cluster.clock.advance(1_000)
  t.notOk(findLock(cluster), 'the lock is free while prepare hangs')
  await cluster.clock.advance(9_000)
  t.match(hung.error, { message: 'slow' })
  const broken = join('b', { prepare: async () => { throw new Error('EMFILE') } })
  await cluster.clock.advance(100)
  t.match(broken.error, { message: 'EMFILE' })
  const next = join('c')
  await cluster.clock.advance(1_000)
  t.match(next.result, { kind: 'member' })
})

t.test('does not refuse a joiner based on a view from before the process was suspended', async t => {
  const { cluster, gatekeeper, join, m3 } = await setUpThreeVoters(t)
  await cluster.clock.advance(2_000)
  cluster.peerPorts.set(m3, 'uninitialized')
  cluster.clock.freeze(13_000)
  const dryRun = gatekeeper.dryRun(request('m3'))
  const call = join('m3', { holdMs: 0 })
  await cluster.clock.advance(1_000)
  t.match(call.result, { kind: 'wait' })
  t.match(await dryRun, { verdict: { kind: 'wait' } })
})

t.test('does not report AlreadyMember for a voter that died less than a second ago', async t => {
  const { cluster, views, join, m3 } = await setUpThreeVoters(t)
  await views.refresh()
  cluster.peerPorts.set(m3, 'unreachable')
  await cluster.clock.advance(900)
  const call = join('m3', { holdMs: 0 })
  await cluster.clock.advance(20)
  t.match(call.result, { kind: 'wait', reason: 'MemberDown' })
})

t.test('resumes an unstarted voter without quorum, while other joiners wait', async t => {
  const { cluster, join } = await setUp(t)
  cluster.members.push({ ...voter('m2'), name: '', clientUrls: [] })
  cluster.noQuorum = true
  cluster.store.injectFaults(() => ({ failure: { kind: 'no-quorum', message: 'etcdserver: request timed out' } }))
  await cluster.clock.advance(2_000)
  const other = join('b', { holdMs: 0 })
  const unstartedVoter = join(request('m2', { secretHash: 'hash-m2' }), { holdMs: 0 })
  await cluster.clock.advance(1)
  t.match(other.result, { kind: 'wait', reason: 'NoQuorum' })
  t.match(unstartedVoter.result, { kind: 'member', role: 'voter' })
})

t.test('a head start ends promptly once the joiners ahead have left the queue', async t => {
  const { cluster, join, setPause, views } = await setUp(t)
  await cluster.clock.advance(10_000)
  await setPause({ user: 'test', reason: 'test', since: cluster.clock.date() })
  for (const name of ['a', 'b']) join(name, { holdMs: 100 })
  await cluster.clock.advance(200)
  const entriesAhead = listKeys(cluster, QUEUE_PREFIX)
  const last = join('c')
  await setPause(undefined)
  await views.refresh()
  await cluster.clock.advance(100)
  t.equal(last.result, undefined)

  const deletions = entriesAhead.map(({ key }) => ({ op: 'delete', key } as const))
  await cluster.store.txn({ compare: [], success: deletions }, { timeoutMs: 1_000 })
  await cluster.clock.advance(250)
  t.match(last.result, { kind: 'member' })
})

t.test('a head start is no longer after a stuck join than after any other', async t => {
  const { cluster, join } = await setUp(t, { policy: { startTimeoutMs: 45_000 } })
  join('stuck')
  await cluster.clock.advance(10_000)
  join('absent', { holdMs: 100 })
  await cluster.clock.advance(200)
  const last = join('b', { holdMs: 60_000 })
  while (findLock(cluster) !== undefined) await cluster.clock.advance(100)
  await cluster.clock.advance(2_100)
  t.match(last.result, { kind: 'member' })
})
