import type { FastifyInstance, FastifyPluginAsync, InjectOptions } from 'fastify'
import t from 'tap'
import type { Test } from 'tap'
import type { FenceReport } from '../../../../src/member/api/fence-schemas.ts'
import { fetchFenceReport } from '../../../../src/member/fencing/client.ts'
import { fenceRoutes } from '../../../../src/member/fencing/plugin.ts'
import type { FenceRoutesOptions } from '../../../../src/member/fencing/plugin.ts'
import { createTestApp } from '../../../support/app.ts'
import { countStatuses, freezeTime } from '../../support/rate-limits.ts'
import { buildJoinRequest, DRY_RUN_PATH, fakeSecret, sendJoin, UNKNOWN_TOKEN } from '../../support/requests.ts'

t.test('limits invalid tokens by address without affecting valid tokens', async t => {
  const { app, authorize } = await createTestApp(t)
  freezeTime(t)
  const headers = await authorize()
  const statuses = new Set<number>()
  for (let guess = 0; guess < 100; guess++) {
    const { statusCode } = await app.inject({ url: '/v1beta1/ca', headers: UNKNOWN_TOKEN })
    statuses.add(statusCode)
  }
  t.same([...statuses], [401, 429])
  const limited = await app.inject({ url: '/nowhere', headers: UNKNOWN_TOKEN })
  t.match(limited, { statusCode: 429, headers: { 'retry-after': /^\d+$/ } })
  t.equal((await app.inject(buildJoinRequest('n', headers))).statusCode, 200)
  t.equal((await app.inject({ url: '/v1beta1/ca' })).statusCode, 401, 'requests without a token are not limited')
})

async function createFencingApp (t: Test, report: FenceReport): Promise<FastifyInstance> {
  const fencer: FenceRoutesOptions['fencer'] = {
    report: async () => report,
    receiveNotice: async () => 'undecided',
    receiveOrder: async () => ({ outcome: 'undecided' })
  }
  const plugin: FastifyPluginAsync = async app => { await app.register(fenceRoutes, { fencer }) }
  return (await createTestApp(t, {}, { plugins: [plugin] })).app
}

t.test('limits the public routes by address, but never the probes', async t => {
  const app = await createFencingApp(t, { notices: [] })
  freezeTime(t)
  for (const [method, url, max] of [
    ['GET', '/', 120], ['GET', '/docs', 120], ['GET', '/v1beta1/fences', 200], ['POST', '/v1beta1/fences', 200],
    ['POST', '/v1beta1/fences/orders', 200]
  ] as const) {
    const forge = (index: number): InjectOptions =>
      ({ method, url, remoteAddress: '2001:db8::1', headers: { 'x-forwarded-for': `10.0.0.${index}` } })
    t.has(await countStatuses(app, max + 1, forge), { 429: 1 }, `${method} ${url}`)
    t.not((await app.inject({ method, url, remoteAddress: '2001:db8::2' })).statusCode, 429, 'from a neighbor')
  }
  t.same(await countStatuses(app, 201, () => ({ url: '/livez', headers: UNKNOWN_TOKEN })), { 200: 201 })
})

t.test('a flood from a member\'s own address does not hide the fence report from it', async t => {
  const issuedAt = new Date(0).toISOString()
  const notice = { clusterId: 'b', supersededBy: 'a', peerUrl: 'https://m1:2380', issuedAt, signature: 'c2ln' }
  const report = { clusterId: 'a', servingClusterId: 'a', notices: [notice], nonce: 'nonce' }
  const app = await createFencingApp(t, report)
  const url = await app.listen({ host: '127.0.0.1', port: 0 })
  freezeTime(t)
  await countStatuses(app, 200, () => ({ url: '/v1beta1/fences' }))
  t.has(await fetchFenceReport(url), { ...report, status: 429 })
})

t.test('a public route must declare its limit', async t => {
  const plugin: FastifyPluginAsync = async app => { app.get('/new', { config: { roles: 'public' } }, async () => '') }
  await t.rejects(createTestApp(t, {}, { plugins: [plugin] }), /does not declare config\.rateLimit/)
})

t.test('limits the routes that use a CA key by token', async t => {
  const { app, authorize } = await createTestApp(t)
  freezeTime(t)
  const { memberId } = await sendJoin(app, 'a', await authorize(), { memberSecret: fakeSecret('a') })
  for (const [url, headers] of [
    ['/v1beta1/certificates', { authorization: `Bearer ${memberId}.${fakeSecret('a')}` }],
    ['/v1beta1/tokens', await authorize({ role: 'admin' })],
    ['/v1beta1/tokens', await authorize({ role: 'admin' })]
  ] as const) {
    t.same(await countStatuses(app, 121, () => ({ method: 'POST', url, headers })), { 400: 120, 429: 1 }, url)
  }
})

t.test('limits the connections that one token can cause to one host', async t => {
  const { app, authorize } = await createTestApp(t)
  freezeTime(t)
  const headers = await authorize()
  const dryRun = (peerAddress: string, token = headers): InjectOptions =>
    ({ ...buildJoinRequest('a', token, { peerAddress }), url: DRY_RUN_PATH })
  t.same(await countStatuses(app, 201, index => dryRun(`https://target:${index + 1}`)), { 200: 200, 429: 1 })
  t.equal((await app.inject(dryRun('https://target:1', await authorize()))).statusCode, 200, 'with another token')

  await sendJoin(app, 'pending', headers)
  const withChallenge = buildJoinRequest('a', headers, { challenge: 'key' })
  t.same(await countStatuses(app, 201, () => withChallenge), { 503: 200, 429: 1 })
})
