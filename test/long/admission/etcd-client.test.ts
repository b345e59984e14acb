import { once } from 'node:events'
import { createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import { createClusterClient } from '../../../src/etcd/client/cluster-client.ts'
import type { ClusterClient } from '../../../src/etcd/client/cluster-client.ts'
import { createEndpoint } from '../../../src/etcd/client/endpoint.ts'
import type { EtcdCredentials } from '../../../src/etcd/client/endpoint.ts'
import { createStore } from '../../../src/etcd/client/store.ts'
import { systemClock } from '../../../src/lib/clock.ts'
import type { WatchEvent } from '../../../src/lib/etcd.ts'
import { findFreePort } from '../../../src/member/etcd/free-port.ts'
import { startCluster, startMember } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { startProxy } from '../../support/proxy.ts'
import { createRawClient } from '../../support/raw-client.ts'
import { until } from '../../support/until.ts'

function createClient (t: Teardown, endpoints: readonly string[], credentials: EtcdCredentials = {}): ClusterClient {
  const client = createClusterClient(endpoints.map(url => createEndpoint(url, credentials)), systemClock)
  t.teardown(() => client.close())
  return client
}

const CALL_OPTIONS = { timeoutMs: 20_000 }

// etcd3 opens one channel per gRPC service. Tests that need an established connection through the proxy first make a
// warm-up call to the same service.

t.test('fails over to the next endpoint if a write was never sent', async t => {
  const cluster = await startCluster(t)
  const client = createClient(t, [`http://127.0.0.1:${await findFreePort()}`, cluster.first.clientUrl])
  const learner = { peerURLs: [await freeUrl('http')], isLearner: true }
  const result = await client.unary('Cluster.MemberAdd', learner, CALL_OPTIONS)
  t.ok(result.ok)
  t.equal(client.preferred().url, cluster.first.clientUrl, 'the working endpoint becomes preferred')
})

t.test('reports a write with a lost response as ambiguous and does not retry it', async t => {
  const cluster = await startCluster(t)
  const proxy = await startProxy(t, cluster.first.clientUrl)
  const client = createClient(t, [proxy.url, cluster.first.clientUrl])
  t.ok((await client.unary('Cluster.MemberList', {}, CALL_OPTIONS)).ok, 'warm-up call')
  proxy.dropReplies()
  const learner = { peerURLs: [await freeUrl('http')], isLearner: true }
  const result = await client.unary('Cluster.MemberAdd', learner, { timeoutMs: 1_000 })
  t.match(result, { ok: false, failure: { kind: 'ambiguous' } })
  t.equal((await createRawClient(t, cluster.first.clientUrl).list(true)).length, 2, 'the member was added once')
})

t.test('times out a write to a hung endpoint without failing over', async t => {
  const cluster = await startCluster(t)
  const proxy = await startProxy(t, cluster.first.clientUrl)
  const client = createClient(t, [proxy.url, cluster.first.clientUrl])
  t.ok(!(await client.unary('Lease.LeaseRevoke', { ID: '1' }, CALL_OPTIONS)).ok, 'warm-up call')
  proxy.freeze()
  const grant = await client.unary('Lease.LeaseGrant', { ID: '77', TTL: '60' }, { timeoutMs: 500 })
  t.match(grant, { ok: false, failure: { kind: 'ambiguous' } })
  const leases = await createRawClient(t, cluster.first.clientUrl).client.leaseClient.leaseLeases()
  t.same(leases.leases, [])
})

t.test('times out if an endpoint accepts the connection but never responds', async t => {
  // grpc-js 1.14 waits 20 s for the handshake, so close the connection from the server side.
  const hungServer = createServer(socket => { t.teardown(() => socket.destroy()) }).listen(0, '127.0.0.1')
  await once(hungServer, 'listening')
  t.teardown(() => hungServer.close())
  const client = createClient(t, [`http://127.0.0.1:${(hungServer.address() as AddressInfo).port}`])
  t.match(await client.unary('Maintenance.Status', {}, { timeoutMs: 300 }), { ok: false })
})

t.test('hedges a read to the next endpoint if the first hangs', async t => {
  const cluster = await startCluster(t)
  const proxy = await startProxy(t, cluster.first.clientUrl)
  const client = createClient(t, [proxy.url, cluster.first.clientUrl])
  t.ok((await client.unary('Cluster.MemberList', {}, CALL_OPTIONS)).ok, 'warm-up call')
  proxy.freeze()
  const list = await client.read(
    (endpoint, options) => endpoint.unary('Cluster.MemberList', { linearizable: true }, options),
    CALL_OPTIONS
  )
  t.ok(list.ok)
  t.equal(client.preferred().url, cluster.first.clientUrl)
})

t.test('sends its first write to an endpoint that responds', async t => {
  const { first, members, endpoints } = await startCluster(t, { size: 3 })
  await first.freeze()
  const { client: survivor } = createRawClient(t, members[1]!.clientUrl, undefined, 1_000)
  await until('the others have quorum', async () => survivor.get('a').exists().then(() => true, () => false))
  t.match(await createClient(t, endpoints).unary('Lease.LeaseGrant', { TTL: '60' }, { timeoutMs: 8_000 }), { ok: true })
})

t.test('writes nothing if the first member was removed and has bootstrapped again with the same ID', async t => {
  const { first } = await startCluster(t)
  const admin = createRawClient(t, first.clientUrl)
  const [original] = await admin.list()
  const peerUrl = await freeUrl('http')
  await admin.addVoter(peerUrl)
  const initialCluster = [first.initialClusterEntry, `second=${peerUrl}`]
  const second = await startMember(t, { name: 'second', peerUrl, initialCluster, state: 'existing' })
  await second.ready()
  const survivor = createRawClient(t, second.clientUrl)
  await until('the first member is removed', async () => survivor.remove(original!.id).then(() => true, () => false))
  await first.kill9()
  await first.wipe()
  first.restart()
  await first.ready()
  await until('the second member has quorum', async () => survivor.client.put('a').exec().then(() => true, () => false))

  for (const endpoints of [[first.clientUrl, second.clientUrl], [second.clientUrl, first.clientUrl]]) {
    t.match(await createClient(t, endpoints).unary('Lease.LeaseGrant', { TTL: '60' }, CALL_OPTIONS),
      { failure: { kind: 'endpoints-disagree', message: /same ID/ } })
  }
  for (const { client } of [admin, survivor]) t.same((await client.leaseClient.leaseLeases()).leases, [])
})

t.test('prefers an etcd error to a network error if all endpoints fail', async t => {
  const cluster = await startCluster(t, { size: 3 })
  await cluster.members[1]!.kill9()
  await cluster.members[2]!.kill9()
  const client = createClient(t, [`http://127.0.0.1:${await findFreePort()}`, cluster.first.clientUrl])
  await until('the remaining member has no leader', async () => {
    const status = await client.unary('Maintenance.Status', {}, CALL_OPTIONS)
    return status.ok && status.value.leader === '0'
  })
  const learner = { peerURLs: [await freeUrl('http')], isLearner: true }
  const result = await client.unary('Cluster.MemberAdd', learner, CALL_OPTIONS)
  t.match(result, { ok: false, failure: { kind: 'unhealthy' } })
})

t.test('reports an aborted call as ambiguous if it was sent, and as never-sent otherwise', async t => {
  const cluster = await startCluster(t)
  const proxy = await startProxy(t, cluster.first.clientUrl)
  const client = createClient(t, [proxy.url])
  t.ok((await client.unary('Cluster.MemberList', {}, CALL_OPTIONS)).ok, 'warm-up call')
  proxy.dropReplies()
  const controller = new AbortController()
  const options = { ...CALL_OPTIONS, signal: controller.signal }
  const firstLearner = { peerURLs: [await freeUrl('http')], isLearner: true }
  const pending = client.unary('Cluster.MemberAdd', firstLearner, options)
  const etcd = createRawClient(t, cluster.first.clientUrl)
  await until('the learner is added', async () => (await etcd.list(true)).length === 2)
  controller.abort()
  t.match(await pending, { ok: false, failure: { kind: 'ambiguous' } })
  const secondLearner = { peerURLs: [await freeUrl('http')], isLearner: true }
  const afterAbort = await client.unary('Cluster.MemberAdd', secondLearner, options)
  t.match(afterAbort, { ok: false, failure: { kind: 'never-sent' } })
})

t.test('keeps a lease alive, and reports lease-not-found after it is revoked', async t => {
  const cluster = await startCluster(t)
  const client = createClient(t, cluster.endpoints)
  const store = createStore(client, systemClock)
  t.teardown(() => store.close())
  const lease = await store.leaseGrant(5_000, CALL_OPTIONS)
  if (!lease.ok) { t.fail(lease.failure.message); return }
  t.ok((await store.leaseKeepAlive(lease.value, CALL_OPTIONS)).ok)
  t.ok((await store.leaseRevoke(lease.value, CALL_OPTIONS)).ok)
  t.ok((await store.leaseRevoke(lease.value, CALL_OPTIONS)).ok, 'revoking is idempotent')
  t.match(await store.leaseKeepAlive(lease.value, CALL_OPTIONS), { ok: false, failure: { kind: 'lease-not-found' } })
})

t.test('reopens a broken watch and emits "lost", then "resync"', async t => {
  const cluster = await startCluster(t)
  const proxy = await startProxy(t, cluster.first.clientUrl)
  const store = createStore(createClient(t, [proxy.url]), systemClock)
  t.teardown(() => store.close())
  const events: WatchEvent[] = []
  const wasReported = (key: string): boolean => events.some(event => event.kind === 'keys' && event.keys.includes(key))
  store.onChange(event => events.push(event))
  await until('the watch is established', async () => events.some(event => event.kind === 'resync'))
  await store.txn({ compare: [], success: [{ op: 'put', key: 'a', value: '1' }] }, CALL_OPTIONS)
  await until('key a is reported', () => wasReported('a'))
  events.length = 0
  proxy.resetConnections()
  await until('the watch is reestablished', async () => events.some(event => event.kind === 'resync'))
  t.equal(events[0]?.kind, 'lost')
  await store.txn({ compare: [], success: [{ op: 'put', key: 'b', value: '1' }] }, CALL_OPTIONS)
  await until('key b is reported', () => wasReported('b'))
})

t.test('emits "lost" if the watched member loses quorum', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const store = createStore(createClient(t, [cluster.first.clientUrl]), systemClock)
  t.teardown(() => { store.close() })
  const events: WatchEvent[] = []
  store.onChange(event => events.push(event))
  await until('the watch is established', () => events.some(({ kind }) => kind === 'resync'))
  await Promise.all(cluster.members.slice(1).map(async member => member.kill9()))
  await until('the watch is lost', () => events.some(({ kind }) => kind === 'lost'))
})

t.test('renews an expired auth token, and reports wrong or missing credentials as auth failures', async t => {
  const cluster = await startCluster(t)
  const admin = createRawClient(t, cluster.first.clientUrl).client
  await admin.role('root').create()
  await admin.user('root').create('secret')
  await admin.user('root').addRole('root')
  await admin.auth.authEnable()
  const client = createClient(t, cluster.endpoints, { username: 'root', password: 'secret' })
  const tryPut = async (caller: ClusterClient): Promise<unknown> => {
    const put = { request_put: { key: Buffer.from('a'), value: Buffer.from('1') } }
    const result = await caller.unary('KV.Txn', { compare: [], success: [put] }, CALL_OPTIONS)
    return result.ok ? 'ok' : result.failure.kind
  }
  t.equal(await tryPut(client), 'ok')
  const staleClient = createClient(t, cluster.endpoints, { username: 'root', password: 'secret' })
  t.equal(await tryPut(staleClient), 'ok')
  await cluster.first.stop()
  cluster.first.restart()
  await cluster.first.ready()
  t.equal(await tryPut(staleClient), 'ok', 'logs in again after a restart invalidates the token')
  t.equal(await tryPut(createClient(t, cluster.endpoints, { username: 'root', password: 'wrong' })), 'auth')
  t.equal(await tryPut(createClient(t, cluster.endpoints)), 'auth')
})
