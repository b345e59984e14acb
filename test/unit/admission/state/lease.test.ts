import t from 'tap'
import { createLeasedKey, deleteObsoleteKeys } from '../../../../src/admission/state/lease.ts'
import type { ActiveLease } from '../../../../src/admission/state/lease.ts'
import { createFakeCluster } from '../../../support/fake-cluster.ts'
import type { FakeCluster } from '../../../support/fake-cluster.ts'

const TTL_MS = 10_000
const TIMEOUT = { failure: { kind: 'ambiguous', message: 'timed out' } } as const

async function acquireLease (cluster: FakeCluster): Promise<ActiveLease> {
  const created = await createLeasedKey(cluster, 'key', 'value', TTL_MS)
  if (!created.ok || created.value === undefined) throw new Error('cannot create the leased key')
  return created.value
}

t.test('expires locally 0.8 × TTL after the grant was sent if keep-alives fail', async t => {
  const cluster = createFakeCluster([])
  const lease = await acquireLease(cluster)
  cluster.store.injectFaults(call => call === 'leaseKeepAlive' ? TIMEOUT : undefined)
  await cluster.clock.advance(7_999)
  t.equal(lease.remainingMs(), 1)
  await cluster.clock.advance(1)
  t.notOk(lease.isActive())
  t.ok(lease.signal.aborted)
})

t.test('detects expiry after a process suspension, before any timer fires', async t => {
  const cluster = createFakeCluster([])
  const lease = await acquireLease(cluster)
  cluster.clock.freeze(60_000)
  t.notOk(lease.signal.aborted)
  t.notOk(lease.isActive())
})

t.test('aborts as soon as a keep-alive reports that the lease is not found', async t => {
  const cluster = createFakeCluster([])
  const lease = await acquireLease(cluster)
  cluster.store.expire(cluster.store.keys()[0]!.leaseId)
  await cluster.clock.advance(TTL_MS / 3)
  t.ok(lease.signal.aborted)
})

t.test('deletes the key if the response to its creation is lost', async t => {
  const cluster = createFakeCluster([])
  cluster.store.injectFaults(call => call === 'txn' ? { ...TIMEOUT, applied: true } : undefined)
  t.match(await createLeasedKey(cluster, 'key', 'value', TTL_MS), { ok: false })
  t.same(cluster.store.keys(), [])
})

t.test('retries a failed revoke on release', async t => {
  const cluster = createFakeCluster([])
  const lease = await acquireLease(cluster)
  let failuresLeft = 2
  cluster.store.injectFaults(call => call === 'leaseRevoke' && failuresLeft-- > 0 ? TIMEOUT : undefined)
  const released = lease.release()
  t.ok(lease.signal.aborted, 'the signal aborts before the revoke completes')
  await cluster.clock.advance(1_000)
  await released
  t.same(cluster.store.keys(), [])
})

t.test('a key that exists without a lease is deleted, and one with a lease is respected', async t => {
  const cluster = createFakeCluster([])
  await cluster.store.txn({ compare: [], success: [{ op: 'put', key: 'key', value: 'copied' }] }, { timeoutMs: 1_000 })
  t.same(await createLeasedKey(cluster, 'key', 'value', TTL_MS), { ok: true, value: undefined })
  const lease = await acquireLease(cluster)
  t.same(await createLeasedKey(cluster, 'key', 'rival', TTL_MS), { ok: true, value: undefined })
  t.match(cluster.store.keys(), [{ key: 'key', value: 'value' }])
  await lease.release()
})

t.test('a key that was read without a lease is kept if a holder has taken it since', async t => {
  const cluster = createFakeCluster([])
  await cluster.store.txn({ compare: [], success: [{ op: 'put', key: 'key', value: 'copied' }] }, { timeoutMs: 1_000 })
  const outdated = cluster.store.keys()
  await deleteObsoleteKeys(cluster, outdated)
  const lease = await acquireLease(cluster)
  await deleteObsoleteKeys(cluster, outdated)
  t.match(cluster.store.keys(), [{ key: 'key', value: 'value' }])
  await lease.release()
})
