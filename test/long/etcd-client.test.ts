import t from 'tap'
import { once } from 'node:events'
import { createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import { createClusterClient } from '../../src/etcd/client/cluster-client.ts'
import type { ClusterClient } from '../../src/etcd/client/cluster-client.ts'
import { createEndpoint } from '../../src/etcd/client/endpoint.ts'
import type { EtcdCredentials } from '../../src/etcd/client/endpoint.ts'
import { createStore } from '../../src/etcd/client/store.ts'
import type { WatchEvent } from '../../src/admission/ports.ts'
import { createRawClient } from '../support/raw-client.ts'
import { startCluster } from '../support/etcd.ts'
import type { Teardown } from '../support/etcd.ts'
import { findFreePort } from '../../src/lib/free-port.ts'
import { systemClock } from '../../src/lib/clock.ts'
import { freeUrl } from '../support/free-url.ts'
import { startProxy } from '../support/proxy.ts'
import { until } from '../support/until.ts'

function clientOf (t: Teardown, endpoints: readonly string[], credentials: EtcdCredentials = {}): ClusterClient {
  const client = createClusterClient(endpoints.map(url => createEndpoint(url, credentials)), systemClock)
  t.teardown(() => client.close())
  return client
}

const generous = { timeoutMs: 20_000 }

// etcd3 has a channel for each gRPC service. A test that needs an open connection through its proxy therefore makes
// another call of the same service first.

t.test('a request that never left goes to the next endpoint, a write too', async t => {
  const cluster = await startCluster(t)
  const client = clientOf(t, [`http://127.0.0.1:${await findFreePort()}`, cluster.first.clientUrl])
  const learner = { peerURLs: [await freeUrl('http')], isLearner: true }
  const added = await client.unary('Cluster.MemberAdd', learner, generous)
  t.ok(added.ok)
  t.equal(client.preferred().url, cluster.first.clientUrl, 'and that one is asked first from now on')
})

t.test('a write whose answer is lost is ambiguous, was done, and is not repeated elsewhere', async t => {
  const cluster = await startCluster(t)
  const proxy = await startProxy(t, cluster.first.clientUrl)
  const client = clientOf(t, [proxy.url, cluster.first.clientUrl])
  t.ok((await client.unary('Cluster.MemberList', {}, generous)).ok, 'connected')
  proxy.dropReplies()
  const learner = { peerURLs: [await freeUrl('http')], isLearner: true }
  const added = await client.unary('Cluster.MemberAdd', learner, { timeoutMs: 1_000 })
  t.match(added, { ok: false, failure: { kind: 'ambiguous' } })
  t.equal((await createRawClient(t, cluster.first.clientUrl).list(true)).length, 2, 'added, once')
})

t.test('a host that hangs keeps a write no longer than its deadline, and it is not sent elsewhere', async t => {
  const cluster = await startCluster(t)
  const proxy = await startProxy(t, cluster.first.clientUrl)
  const client = clientOf(t, [proxy.url, cluster.first.clientUrl])
  t.ok(!(await client.unary('Lease.LeaseRevoke', { ID: '1' }, generous)).ok, 'connected')
  proxy.freeze()
  const put = await client.unary('Lease.LeaseGrant', { ID: '77', TTL: '60' }, { timeoutMs: 500 })
  t.match(put, { ok: false, failure: { kind: 'ambiguous' } })
  const leases = await createRawClient(t, cluster.first.clientUrl).client.leaseClient.leaseLeases()
  t.same(leases.leases, [])
})

t.test('a host that takes connections and never speaks keeps nobody longer than the deadline', async t => {
  // grpc-js gives up an unfinished connection only after 20 s (1.14), so the server destroys it.
  const mute = createServer(socket => { t.teardown(() => socket.destroy()) }).listen(0, '127.0.0.1')
  await once(mute, 'listening')
  t.teardown(() => mute.close())
  const client = clientOf(t, [`http://127.0.0.1:${(mute.address() as AddressInfo).port}`])
  t.match(await client.unary('Maintenance.Status', {}, { timeoutMs: 300 }), { ok: false })
})

t.test('a read that one host keeps silent on is answered by the next', async t => {
  const cluster = await startCluster(t)
  const proxy = await startProxy(t, cluster.first.clientUrl)
  const client = clientOf(t, [proxy.url, cluster.first.clientUrl])
  t.ok((await client.unary('Cluster.MemberList', {}, generous)).ok, 'connected')
  proxy.freeze()
  const list = await client.read(
    (endpoint, options) => endpoint.unary('Cluster.MemberList', { linearizable: true }, options),
    generous
  )
  t.ok(list.ok)
  t.equal(client.preferred().url, cluster.first.clientUrl)
})

t.test('all endpoints fail: what etcd said goes before what the network said', async t => {
  const cluster = await startCluster(t, { size: 3 })
  await cluster.members[1]!.kill9()
  await cluster.members[2]!.kill9()
  const client = clientOf(t, [`http://127.0.0.1:${await findFreePort()}`, cluster.first.clientUrl])
  await until('it has noticed', async () => {
    const status = await client.unary('Maintenance.Status', {}, generous)
    return status.ok && status.value.leader === '0'
  })
  const learner = { peerURLs: [await freeUrl('http')], isLearner: true }
  const added = await client.unary('Cluster.MemberAdd', learner, generous)
  t.match(added, { ok: false, failure: { kind: 'unhealthy' } })
})

t.test('a call that is given up is ambiguous once it was sent, and never-sent before', async t => {
  const cluster = await startCluster(t)
  const proxy = await startProxy(t, cluster.first.clientUrl)
  const client = clientOf(t, [proxy.url])
  t.ok((await client.unary('Cluster.MemberList', {}, generous)).ok, 'connected')
  proxy.dropReplies()
  const giveUp = new AbortController()
  const options = { ...generous, signal: giveUp.signal }
  const first = { peerURLs: [await freeUrl('http')], isLearner: true }
  const pending = client.unary('Cluster.MemberAdd', first, options)
  await until('it was done', async () => (await createRawClient(t, cluster.first.clientUrl).list(true)).length === 2)
  giveUp.abort()
  t.match(await pending, { ok: false, failure: { kind: 'ambiguous' } })
  const second = { peerURLs: [await freeUrl('http')], isLearner: true }
  const late = await client.unary('Cluster.MemberAdd', second, options)
  t.match(late, { ok: false, failure: { kind: 'never-sent' } })
})

t.test('a lease: kept alive, and told to be gone once it was revoked', async t => {
  const cluster = await startCluster(t)
  const client = clientOf(t, cluster.endpoints)
  const store = createStore(client, systemClock)
  t.teardown(() => store.close())
  const lease = await store.leaseGrant(5_000, generous)
  if (!lease.ok) { t.fail(lease.failure.message); return }
  t.ok((await store.leaseKeepAlive(lease.value, generous)).ok)
  t.ok((await store.leaseRevoke(lease.value, generous)).ok)
  t.ok((await store.leaseRevoke(lease.value, generous)).ok, 'revoking twice is done all the same')
  t.match(await store.leaseKeepAlive(lease.value, generous), { ok: false, failure: { kind: 'lease-not-found' } })
})

t.test('a watch that broke is opened again, and says that something may have been missed', async t => {
  const cluster = await startCluster(t)
  const proxy = await startProxy(t, cluster.first.clientUrl)
  const store = createStore(clientOf(t, [proxy.url]), systemClock)
  t.teardown(() => store.close())
  const seen: WatchEvent[] = []
  const wasTold = (key: string): boolean => seen.some(change => change.kind === 'keys' && change.keys.includes(key))
  store.onChange(change => seen.push(change))
  await until('it is on', async () => seen.some(change => change.kind === 'resync'))
  await store.txn({ compare: [], success: [{ op: 'put', key: 'a', value: '1' }] }, generous)
  await until('the key was told', () => wasTold('a'))
  seen.length = 0
  proxy.resetConnections()
  await until('off and on again', async () => seen.some(change => change.kind === 'resync'))
  t.equal(seen[0]?.kind, 'lost')
  await store.txn({ compare: [], success: [{ op: 'put', key: 'b', value: '1' }] }, generous)
  await until('the next key was told', () => wasTold('b'))
})

t.test('a watch on a member that has lost the others says so, and does not just keep silent', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const store = createStore(clientOf(t, [cluster.first.clientUrl]), systemClock)
  t.teardown(() => { store.close() })
  const seen: WatchEvent[] = []
  store.onChange(change => seen.push(change))
  await until('it is on', () => seen.some(({ kind }) => kind === 'resync'))
  await Promise.all(cluster.members.slice(1).map(async member => member.kill9()))
  await until('it is off', () => seen.some(({ kind }) => kind === 'lost'))
})

t.test('a cluster with passwords: an expired token is renewed, and a wrong password is reported as such', async t => {
  const cluster = await startCluster(t)
  const admin = createRawClient(t, cluster.first.clientUrl).client
  await admin.role('root').create()
  await admin.user('root').create('secret')
  await admin.user('root').addRole('root')
  await admin.auth.authEnable()
  const client = clientOf(t, cluster.endpoints, { username: 'root', password: 'secret' })
  const read = async (who: ClusterClient): Promise<unknown> => {
    const put = { request_put: { key: Buffer.from('a'), value: Buffer.from('1') } }
    const result = await who.unary('KV.Txn', { compare: [], success: [put] }, generous)
    return result.ok ? 'ok' : result.failure.kind
  }
  t.equal(await read(client), 'ok')
  const expired = clientOf(t, cluster.endpoints, { username: 'root', password: 'secret' })
  t.equal(await read(expired), 'ok')
  await cluster.first.stop()
  cluster.first.restart()
  await cluster.first.ready()
  t.equal(await read(expired), 'ok', 'a token that the server has forgotten is asked for anew')
  t.equal(await read(clientOf(t, cluster.endpoints, { username: 'root', password: 'wrong' })), 'auth')
  t.equal(await read(clientOf(t, cluster.endpoints)), 'auth')
})
