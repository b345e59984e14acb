import t from 'tap'
import { createLeasedKey } from '../../../../src/admission/state/lease.ts'
import type { HeldLease } from '../../../../src/admission/state/lease.ts'
import { createFakeCluster } from '../../../support/fake-cluster.ts'
import type { FakeCluster } from '../../../support/fake-cluster.ts'

const TTL_MS = 10_000
const noAnswer = { failure: { kind: 'ambiguous', message: 'no answer' } } as const

async function hold (world: FakeCluster): Promise<HeldLease> {
  const held = await createLeasedKey(world, 'slot', 'mine', TTL_MS)
  if (!held.ok || held.value === undefined) throw new Error('not taken')
  return held.value
}

t.test('without answered keep-alives a lease counts for 0.8 × TTL from when its grant was sent', async t => {
  const world = createFakeCluster([])
  const lease = await hold(world)
  world.store.injectFaults(call => call === 'leaseKeepAlive' ? noAnswer : undefined)
  await world.clock.advance(7_999)
  t.equal(lease.remainingMs(), 1)
  await world.clock.advance(1)
  t.notOk(lease.isHeld())
  t.ok(lease.signal.aborted)
})

t.test('a process that was frozen knows that its lease is over before any timer has fired', async t => {
  const world = createFakeCluster([])
  const lease = await hold(world)
  world.clock.freeze(60_000)
  t.notOk(lease.signal.aborted)
  t.notOk(lease.isHeld())
})

t.test('a lease that etcd no longer knows is over at once', async t => {
  const world = createFakeCluster([])
  const lease = await hold(world)
  world.store.expire(world.store.keys()[0]!.leaseId)
  await world.clock.advance(TTL_MS / 3)
  t.ok(lease.signal.aborted)
})

t.test('a lost reply leaves no key behind that nobody keeps', async t => {
  const world = createFakeCluster([])
  world.store.injectFaults(call => call === 'txn' ? { ...noAnswer, applied: true } : undefined)
  t.match(await createLeasedKey(world, 'slot', 'mine', TTL_MS), { ok: false })
  t.same(world.store.keys(), [])
})

t.test('giving back asks again when the answer was lost', async t => {
  const world = createFakeCluster([])
  const lease = await hold(world)
  let lost = 2
  world.store.injectFaults(call => call === 'leaseRevoke' && lost-- > 0 ? noAnswer : undefined)
  const released = lease.release()
  t.ok(lease.signal.aborted, 'nobody acts under it from now on')
  await world.clock.advance(1_000)
  await released
  t.same(world.store.keys(), [])
})
