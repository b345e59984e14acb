import t from 'tap'
import { createClusterClient } from '../../../../src/etcd/client/cluster-client.ts'
import { findDisagreement, RESPONSE_TTL_MS } from '../../../../src/etcd/client/cluster-ids.ts'
import type { Endpoint } from '../../../../src/etcd/client/endpoint.ts'
import { fail, ok } from '../../../../src/lib/etcd.ts'
import type { CallOptions } from '../../../../src/lib/etcd.ts'
import { advanceUntilSettled, createVirtualClock } from '../../../support/virtual-clock.ts'

const OPTIONS = { timeoutMs: 2_000 }

t.test('endpoints disagree only if recent responses name different clusters', async t => {
  const cases: Record<string, readonly [Array<[clusterId: number, ageMs: number]>, disagrees: boolean]> = {
    'no response': [[], false],
    'one response': [[[1, 0]], false],
    'one cluster': [[[1, 0], [1, 0], [1, 0]], false],
    'two clusters': [[[1, 0], [2, 0]], true],
    'a majority is not taken for the right side': [[[1, 0], [1, 0], [2, 0]], true],
    'one timeout hides nothing': [[[1, 0], [2, RESPONSE_TTL_MS]], true],
    'an endpoint that has been silent since a restore': [[[1, 0], [2, RESPONSE_TTL_MS + 1]], false]
  }
  for (const [name, [responses, disagrees]] of Object.entries(cases)) {
    const reports = responses.map(([id, ageMs]) => ({ url: 'url', clusterId: String(id), receivedAtMs: -ageMs }))
    t.equal(findDisagreement(reports, 0) !== undefined, disagrees, name)
  }
})

/** @param clusterIds the cluster of each endpoint, or undefined if it is silent. The test may change them. */
function setUp (clusterIds: Array<string | undefined>) {
  const clock = createVirtualClock()
  const writes: string[] = []
  const endpoints = clusterIds.map((_id, index) => ({
    url: `http://m${index}`,
    async unary (call: string, _request: unknown, { timeoutMs }: CallOptions) {
      if (call === 'Lease.LeaseGrant') writes.push(`m${index}`)
      const clusterId = clusterIds[index]
      // Later endpoints are slower, so a call that does not wait for them sees only the first.
      await clock.sleep(clusterId === undefined ? timeoutMs : index)
      return clusterId === undefined ? fail('ambiguous', 'no response') : ok({ header: { cluster_id: clusterId } })
    }
  }))
  const client = createClusterClient(endpoints as unknown as Endpoint[], clock)
  const read = async () => advanceUntilSettled(clock, client.read(async (endpoint, options) => {
    return endpoint.unary('Cluster.MemberList', {}, options)
  }, OPTIONS))
  const write = async () => advanceUntilSettled(clock, client.unary('Lease.LeaseGrant', {}, OPTIONS))
  return { clock, writes, read, write }
}

t.test('neither reads nor writes while the endpoints disagree, and names the cluster of each', async t => {
  const message = /m0 is in cluster ff, http:..m1 is in cluster 1, http:..m2 is in cluster 1$/
  const failure = { failure: { kind: 'endpoints-disagree', message } }
  t.match(await setUp(['255', '1', '1']).read(), failure)
  const { write, writes } = setUp(['255', '1', '1'])
  t.match(await write(), failure)
  t.same(writes, [])
})

t.test('discards the first response from another cluster, and recovers once that endpoint is stopped', async t => {
  const clusterIds: Array<string | undefined> = ['1', '1', '1']
  const { clock, read } = setUp(clusterIds)
  t.match(await read(), { ok: true })
  clusterIds[0] = '2'
  t.match(await read(), { ok: false })
  clusterIds[0] = undefined
  await clock.advance(RESPONSE_TTL_MS + 1)
  t.match(await read(), { value: { header: { cluster_id: '1' } } })
})

t.test('a silent endpoint delays only the first call', async t => {
  const { clock, read } = setUp(['1', undefined])
  t.match(await read(), { ok: true })
  await clock.advance(4_000)
  const startedAtMs = clock.now()
  t.match(await read(), { ok: true })
  t.ok(clock.now() - startedAtMs < OPTIONS.timeoutMs)
})

t.test('after no endpoint has responded, the next call waits for all of them', async t => {
  for (const call of ['read', 'write'] as const) {
    const clusterIds: Array<string | undefined> = [undefined, undefined]
    const client = setUp(clusterIds)
    t.match(await client.read(), { failure: { kind: 'ambiguous' } })
    clusterIds.splice(0, 2, '1', '2')
    t.match(await client[call](), { failure: { kind: 'endpoints-disagree' } }, call)
    t.same(client.writes, [])
  }
})
