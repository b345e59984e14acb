import { isDeepStrictEqual } from 'node:util'
import t from 'tap'
import { createClusterClient } from '../../../../src/etcd/client/cluster-client.ts'
import type { Endpoint } from '../../../../src/etcd/client/endpoint.ts'
import { createStore } from '../../../../src/etcd/client/store.ts'
import { encodeTxn } from '../../../../src/etcd/client/txn-codec.ts'
import { fail, ok } from '../../../../src/lib/etcd.ts'
import type { CallOptions, Op } from '../../../../src/lib/etcd.ts'
import { advanceUntilSettled, createVirtualClock } from '../../../support/virtual-clock.ts'

/** Reports whether a transaction succeeds although the first of two endpoints hangs once it has received it. */
async function survivesHungEndpoint (op: Op): Promise<boolean> {
  const clock = createVirtualClock()
  const txn = { compare: [], success: [op] }
  const endpoints = [true, false].map(isHung => ({
    stream: async () => fail('never-sent', ''),
    async unary (call: string, request: unknown, { timeoutMs }: CallOptions) {
      const isTxn = call === 'KV.Txn' && isDeepStrictEqual(request, encodeTxn(txn))
      if (!isHung || !isTxn) return ok({ header: { revision: '1' }, succeeded: true, responses: [] })
      await clock.sleep(timeoutMs)
      return fail('ambiguous', 'no response')
    }
  }))
  const store = createStore(createClusterClient(endpoints as unknown as Endpoint[], clock), clock)
  const result = await advanceUntilSettled(clock, store.txn(txn, { timeoutMs: 1_500 }))
  store.close()
  return result.ok
}

t.test('a read goes to the next endpoint while the first hangs, but a write does not', async t => {
  t.ok(await survivesHungEndpoint({ op: 'range', prefix: 'tokens/' }))
  t.notOk(await survivesHungEndpoint({ op: 'delete', key: 'lock' }))
})
