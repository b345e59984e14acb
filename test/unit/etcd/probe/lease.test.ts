import t from 'tap'
import type { EtcdHttpClient } from '../../../../src/etcd/probe/http-client.ts'
import { queryLease } from '../../../../src/etcd/probe/lease.ts'

t.test('encodes a 64-bit lease ID with full precision', async t => {
  const bodies: string[] = []
  const post: EtcdHttpClient['post'] = async (_url, _path, body) => {
    bodies.push(body.toString('hex'))
    return undefined
  }
  await queryLease({ post } as EtcdHttpClient, 'https://m1:2380', String(2n ** 63n - 1n), 1_000)
  t.same(bodies, ['0a0a08ffffffffffffffff7f'])
})
