import t from 'tap'
import { hexId, memberIdFromHex } from '../../../src/admission/rules/types.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { formatMemberToken } from '../../../src/tokens/member-secret.ts'
import { createTestApp } from '../../support/app.ts'
import { markStarted } from '../../support/fake-cluster.ts'
import { fakePeerUrl } from '../../support/views.ts'

/** elsewhere: made for another node. */
const useless = ['nobody', 'spent', 'revoked', 'expired', 'elsewhere']
const everybody = ['controller', 'k0s', 'viewer', 'admin', 'member', ...useless]
const readers = ['viewer', 'admin']
const SECRET = 'a'.repeat(32)

/** Who gets past authentication at each route; all others are answered 401 or 403. */
const routes: Record<string, readonly string[]> = {
  'GET /livez': everybody,
  'GET /readyz': everybody,
  'GET /healthz': everybody,
  'GET /v1beta1/ca': ['k0s'],
  'POST /v1beta1/certificates': ['member'],
  'GET /v1beta1/etcd/members': readers,
  'POST /v1beta1/etcd/members': ['controller', 'k0s'],
  'GET /v1beta1/etcd/members/{id}': readers,
  // Of no other member's, that is; see trust.test.ts.
  'DELETE /v1beta1/etcd/members/{id}': ['admin'],
  'GET /v1beta1/admission': readers,
  'GET /v1beta1/admission/history': readers,
  'GET /v1beta1/admission/events': readers,
  'PUT /v1beta1/admission/pause': ['admin'],
  'DELETE /v1beta1/admission/pause': ['admin'],
  'GET /metrics': readers,
  'GET /v1beta1/tokens': ['admin'],
  'POST /v1beta1/tokens': ['admin'],
  'DELETE /v1beta1/tokens/{id}': ['admin']
}

function idIn ({ authorization }: { readonly authorization: string }): string {
  return authorization.slice('Bearer '.length).split('.')[0]!
}

t.test('each route takes the tokens that it is meant for, and no other', async t => {
  const ca = await createCa('ca')
  const site = await createTestApp(t, {
    readEtcdCa: async () => ca,
    readClusterCa: async () => ({ ...ca, saKey: '', saPub: '' })
  })
  const { app, deps: world, tokens, authorize } = site
  const spent = await authorize({ uses: 1, caKeys: true })
  const joined = await app.inject({
    method: 'POST',
    url: '/v1beta1/etcd/members',
    headers: { ...spent, prefer: 'wait=30' },
    payload: { node: 'a', peerAddress: fakePeerUrl('a'), memberSecret: SECRET }
  })
  const { memberId } = joined.json<{ memberId: string }>()
  markStarted(world, memberIdFromHex(memberId)!, 'a')
  while (world.members.some(({ isLearner }) => isLearner)) await world.clock.advance(100)
  const [expired, revoked] = [await authorize(), await authorize({ caKeys: true })]
  await tokens.revoke(idIn(revoked))
  const key = `tokens/${idIn(expired)}`
  const found = await world.store.txn({ compare: [], success: [{ op: 'get', key }] }, { timeoutMs: 1_000 })
  world.store.expire(found.ok ? found.value.reads[0]![0]!.leaseId : '')
  await world.clock.advance(1_000)
  const headersOf: Record<string, Record<string, string>> = {
    controller: await authorize(),
    k0s: await authorize({ caKeys: true }),
    viewer: await authorize({ role: 'viewer' }),
    admin: await authorize({ role: 'admin' }),
    member: { authorization: `Bearer ${formatMemberToken(memberId, SECRET)}` },
    nobody: {},
    spent,
    revoked,
    expired,
    elsewhere: await authorize({ node: 'z' })
  }

  const { paths } = (await app.inject('/openapi.json')).json<{ paths: Record<string, Record<string, unknown>> }>()
  const known = Object.entries(paths).flatMap(([path, methods]) =>
    Object.keys(methods).map(method => `${method.toUpperCase()} ${path}`))
  t.same(known.sort(), Object.keys(routes).sort(), 'no route is missing here')
  for (const [route, allowed] of Object.entries(routes)) {
    const [method, path] = route.split(' ') as ['GET' | 'POST' | 'PUT' | 'DELETE', string]
    const url = path.replace('/members/{id}', `/members/${hexId(world.members[0]!.id)}`).replace('{id}', 'abcdef')
    const payload = method === 'POST' ? { payload: { node: 'b', peerAddress: fakePeerUrl('b') } } : {}
    const passed = []
    for (const [who, headers] of Object.entries(headersOf)) {
      const { statusCode } = await app.inject({ method, url, headers, ...payload, payloadAsStream: true })
      if (statusCode !== 401 && statusCode !== 403) passed.push(who)
    }
    t.same(passed, allowed, route)
  }
})
