import t from 'tap'
import { bindEndpoint } from '../../../../src/etcd/client/bound-endpoint.ts'
import type { Endpoint } from '../../../../src/etcd/client/endpoint.ts'
import { encodeTxn } from '../../../../src/etcd/client/txn-codec.ts'
import { systemClock } from '../../../../src/lib/clock.ts'
import { fail, ok } from '../../../../src/lib/etcd.ts'
import type { EtcdResult } from '../../../../src/lib/etcd.ts'

const OPTIONS = { timeoutMs: 60_000 }
const READ = encodeTxn({ compare: [], success: [{ op: 'get', key: 'a' }] })
const WRITE = encodeTxn({ compare: [], success: [{ op: 'get', key: 'a' }], failure: [{ op: 'delete', key: 'a' }] })
const OWN = ok({ header: { cluster_id: '255' } })
const FOREIGN = ok({ header: { cluster_id: '16' } })
const SILENT = fail('ambiguous', 'no response')

/** Returns an endpoint for cluster ff, whose etcd gives `replies` in turn, and the calls that reached that etcd. */
function bind (...replies: Array<EtcdResult<unknown>>): { readonly endpoint: Endpoint, readonly calls: string[] } {
  const calls: string[] = []
  const respond = async (call: string): Promise<unknown> => replies[calls.push(call) - 1]
  const inner = { url: 'http://m1:2379', unary: respond, download: respond } as unknown as Endpoint
  return { endpoint: bindEndpoint(inner, { node: 'm1', clusterId: 'ff' }, systemClock, () => undefined), calls }
}

t.test('a read takes one call, and fails if another cluster responds', async t => {
  const { endpoint, calls } = bind(OWN, FOREIGN)
  t.equal(await endpoint.unary('KV.Txn', READ, OPTIONS), OWN)
  t.match(await endpoint.unary('KV.Txn', READ, OPTIONS), { failure: { kind: 'other-cluster', message: /10, .* ff$/ } })
  t.same(calls, ['KV.Txn', 'KV.Txn'])
})

t.test('each write is sent only after the endpoint has named the cluster', async t => {
  const { endpoint, calls } = bind(OWN, OWN, FOREIGN)
  t.equal(await endpoint.unary('KV.Txn', WRITE, OPTIONS), OWN)
  t.match(await endpoint.unary('Cluster.MemberRemove', { ID: '1' }, OPTIONS), { failure: { kind: 'other-cluster' } })
  t.same(calls, ['Cluster.MemberList', 'KV.Txn', 'Cluster.MemberList'])
})

t.test('silence does not let a write through', async t => {
  const { endpoint, calls } = bind(SILENT, FOREIGN)
  t.match(await endpoint.unary('KV.Txn', WRITE, OPTIONS), { failure: { kind: 'never-sent' } })
  t.same(calls, ['Cluster.MemberList'])
})

t.test('another cluster\'s snapshot is not downloaded', async t => {
  const { endpoint, calls } = bind(FOREIGN)
  t.match(await endpoint.download('Maintenance', 'Snapshot'), { failure: { kind: 'other-cluster' } })
  t.same(calls, ['Cluster.MemberList'])
})
