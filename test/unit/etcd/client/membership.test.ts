import t from 'tap'
import type { ClusterClient } from '../../../../src/etcd/client/cluster-client.ts'
import type { Endpoint } from '../../../../src/etcd/client/endpoint.ts'
import { createMembershipApi } from '../../../../src/etcd/client/membership.ts'
import { fail, ok } from '../../../../src/lib/etcd.ts'
import type { EtcdResult } from '../../../../src/lib/etcd.ts'
import { fakeMemberId, voter } from '../../../support/views.ts'
import { createVirtualClock } from '../../../support/virtual-clock.ts'

/**
 * Removes a member through a proposer, and returns the endpoints that were called.
 * @param reply the proposer's, or undefined if its client URL is not verified
 */
async function listCalls (reply: EtcdResult<unknown> | undefined): Promise<string[]> {
  const calls: string[] = []
  const respond = (name: string, result: EtcdResult<unknown>): unknown => ({
    async unary () {
      calls.push(name)
      return result
    }
  })
  const proposer = reply && respond('proposer', reply) as Endpoint
  const members = { verifiedEndpoint: () => proposer, retainOnly: () => undefined }
  const api = createMembershipApi(respond('configured', ok({})) as ClusterClient, members, createVirtualClock())
  await api.remove(fakeMemberId('a'), { timeoutMs: 1_000 }, voter('b'))
  return calls
}

t.test('a change is sent again only if the proposer cannot have applied it', async t => {
  t.same(await listCalls(undefined), ['configured'])
  t.same(await listCalls(ok({})), ['proposer'])
  for (const kind of ['auth', 'never-sent'] as const) {
    t.same(await listCalls(fail(kind, '')), ['proposer', 'configured'], kind)
  }
  for (const kind of ['ambiguous', 'timed-out', 'unhealthy'] as const) {
    t.same(await listCalls(fail(kind, '')), ['proposer'], kind)
  }
})
