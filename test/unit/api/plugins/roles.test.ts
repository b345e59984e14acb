import type { FastifyPluginAsync } from 'fastify'
import t from 'tap'
import { formatMemberToken } from '../../../../src/api/tokens/member-secret.ts'
import { hexId } from '../../../../src/lib/etcd.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import { createTestApp } from '../../../support/app.ts'
import { completeJoin, sendJoin, splitToken } from '../../support/requests.ts'
import { fakePeerUrl } from '../../../support/views.ts'

const UNAUTHORIZED_CALLERS = ['anonymous', 'exhausted', 'revoked', 'expired', 'wrongNode']
const ALL_CALLERS = ['controller', 'k0s', 'viewer', 'admin', 'member', ...UNAUTHORIZED_CALLERS]
const READERS = ['viewer', 'admin']
const SECRET = 'a'.repeat(32)

/** The callers that each route accepts. Every other caller must get a 401 or 403. */
const ALLOWED_CALLERS: Record<string, readonly string[]> = {
  'GET /livez': ALL_CALLERS,
  'GET /readyz': ALL_CALLERS,
  'GET /healthz': ALL_CALLERS,
  'GET /v1beta1/ca': ['k0s'],
  'POST /v1beta1/certificates': ['member'],
  'GET /v1beta1/etcd/members': READERS,
  'POST /v1beta1/etcd/members': ['controller', 'k0s'],
  'POST /v1beta1/etcd/members/dry-run': ['controller', 'k0s'],
  'GET /v1beta1/etcd/members/{id}': READERS,
  // The target is another node's member. members.test.ts covers joiners that remove their own.
  'DELETE /v1beta1/etcd/members/{id}': ['admin'],
  'PUT /v1beta1/etcd/members/{id}/maintenance': ['admin'],
  'DELETE /v1beta1/etcd/members/{id}/maintenance': ['admin'],
  'GET /v1beta1/admission': READERS,
  'GET /v1beta1/admission/history': READERS,
  'PUT /v1beta1/admission/pause': ['admin'],
  'DELETE /v1beta1/admission/pause': ['admin'],
  'GET /metrics': READERS,
  'GET /v1beta1/tokens': ['admin'],
  'POST /v1beta1/tokens': ['admin'],
  'DELETE /v1beta1/tokens/{id}': ['admin']
}

t.test('each route accepts exactly the intended tokens', async t => {
  const ca = await createCa('ca')
  const { app, cluster, tokens, authorize } = await createTestApp(t, {
    readEtcdCa: async () => ca,
    readClusterCa: async () => ({ ...ca, saKey: '', saPub: '' })
  })
  const exhausted = await authorize({ uses: 1, caKeys: true })
  const { memberId } = await sendJoin(app, 'a', exhausted, { memberSecret: SECRET })
  await completeJoin(cluster, memberId, 'a')
  const [expired, revoked] = [await authorize(), await authorize({ caKeys: true })]
  await tokens.revoke(splitToken(revoked).id)
  const key = `tokens/${splitToken(expired).id}`
  const found = await cluster.store.txn({ compare: [], success: [{ op: 'get', key }] }, { timeoutMs: 1_000 })
  cluster.store.expire(found.ok ? found.value.reads[0]![0]!.leaseId : '')
  // Let the cluster stabilize, so that b is admitted below. While b is pending, no voter is actually removed.
  await cluster.clock.advance(5_000)
  const headersByCaller: Record<string, Record<string, string>> = {
    controller: await authorize(),
    k0s: await authorize({ caKeys: true }),
    viewer: await authorize({ role: 'viewer' }),
    admin: await authorize({ role: 'admin' }),
    member: { authorization: `Bearer ${formatMemberToken(memberId, SECRET)}` },
    anonymous: {},
    exhausted,
    revoked,
    expired,
    wrongNode: await authorize({ node: 'z' })
  }

  const { paths } = (await app.inject('/openapi.json')).json<{ paths: Record<string, Record<string, unknown>> }>()
  const documentedRoutes = Object.entries(paths).flatMap(([path, methods]) =>
    Object.keys(methods).map(method => `${method.toUpperCase()} ${path}`))
  t.same(documentedRoutes.sort(), Object.keys(ALLOWED_CALLERS).sort(), 'the table covers every route')
  for (const [route, allowed] of Object.entries(ALLOWED_CALLERS)) {
    const [method, path] = route.split(' ') as ['GET' | 'POST' | 'PUT' | 'DELETE', string]
    const url = path.replace('/members/{id}', `/members/${hexId(cluster.members[0]!.id)}`).replace('{id}', 'abcdef')
    const payload = method === 'POST' ? { payload: { node: 'b', peerAddress: fakePeerUrl('b') } } : {}
    const accepted = []
    for (const [caller, headers] of Object.entries(headersByCaller)) {
      const { statusCode } = await app.inject({ method, url, headers, ...payload, payloadAsStream: true })
      if (statusCode !== 401 && statusCode !== 403) accepted.push(caller)
    }
    t.same(accepted, allowed, route)
  }
})

t.test('a route that declares no roles prevents startup', async t => {
  const forgetful: FastifyPluginAsync = async app => { app.get('/secrets', async () => 'secret') }
  const { app } = await createTestApp(t)
  await t.rejects(async () => app.register(forgetful), /route GET \/secrets does not declare config.roles/)
})
