/** Per-token limits on joins and queue entries. */
import t from 'tap'
import { fail } from '../../../src/lib/etcd.ts'
import { createTestApp } from '../../support/app.ts'
import { insertLearner } from '../../support/fake-cluster.ts'
import {
  buildJoinRequest, completeJoin, fakeSecret, MEMBERS_PATH, sendJoin, WITH_CLUSTER_CA
} from '../support/requests.ts'
import { fakePeerUrl } from '../../support/views.ts'

t.test('a single-use token admits one member, and retries do not count as uses', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const headers = await authorize({ uses: 1 })
  const post = async (node: string): Promise<number> => {
    const payload = JSON.stringify({ node, peerAddress: fakePeerUrl(node) })
    return (await app.inject({ method: 'POST', url: MEMBERS_PATH, headers, payload })).statusCode
  }
  t.same([await post('a'), await post('a')], [200, 200])
  cluster.members = cluster.members.map(member => ({ ...member, name: member.name || 'a', isLearner: false }))
  await cluster.clock.advance(2_000)
  t.equal(await post('b'), 403)
})

t.test('a single-use token is exhausted once its member is promoted', async t => {
  const { app, cluster, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const headers = await authorize({ uses: 1, node: 'a', caKeys: true })
  const { memberId } = await sendJoin(app, 'a', headers)
  t.equal((await app.inject({ url: '/v1beta1/ca', headers })).statusCode, 200, 'the token is valid until promotion')
  await completeJoin(cluster, memberId, 'a')
  t.match(await app.inject({ url: '/v1beta1/ca', headers }), { statusCode: 403, body: /TokenExhausted/ })
  t.match(await sendJoin(app, 'a', headers), { reason: 'TokenExhausted' })
  t.match(await sendJoin(app, 'a', headers, { dataLost: memberId }), { reason: 'TokenExhausted' })
})

t.test('rejects an exhausted token combined with the secret of another token\'s member', async t => {
  const { app, cluster, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const exhausted = await authorize({ uses: 1, caKeys: true })
  await completeJoin(cluster, (await sendJoin(app, 'a', exhausted)).memberId, 'a')
  const proof = { memberSecret: fakeSecret('b') }
  t.match(await sendJoin(app, 'b', await authorize(), proof), { status: 200 })
  t.match(await sendJoin(app, 'b', exhausted, proof), { status: 403, reason: 'TokenExhausted' })
})

t.test('claiming a member that an operator added counts as a use of the token', async t => {
  for (const proof of [{ memberSecret: fakeSecret('a') }, {}]) {
    const { app, cluster, tokens, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
    const headers = await authorize({ uses: 1, caKeys: true })
    insertLearner(cluster, fakePeerUrl('a'))
    await cluster.clock.advance(6_000)
    await completeJoin(cluster, (await sendJoin(app, 'a', headers, proof)).memberId, 'a')
    t.match(await tokens.list(), { tokens: [{ used: 1 }] })
    t.match(await app.inject({ url: '/v1beta1/ca', headers }), { statusCode: 403, body: /TokenExhausted/ })
  }
})

t.test('after a failed join, the dry run, /ca and a corrected join all accept a single-use token', async t => {
  const { app, cluster, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const headers = await authorize({ uses: 1, caKeys: true })
  const { memberId } = await sendJoin(app, 'misspelt', headers)
  const removal = { method: 'DELETE', url: `${MEMBERS_PATH}/${memberId}` } as const
  t.match(await app.inject({ ...removal, headers: { ...headers, prefer: 'wait=5' } }), { statusCode: 204 })
  await cluster.clock.advance(2_000)
  const dryRun = { ...buildJoinRequest('a', headers), url: `${MEMBERS_PATH}/dry-run` }
  t.match(await app.inject(dryRun), { statusCode: 200 })
  t.match(await app.inject({ url: '/v1beta1/ca', headers }), { statusCode: 200 })
  t.match(await sendJoin(app, 'a', headers), { status: 200 })
})

t.test('a joiner that etcd has rejected does not own a member that is later added at its URL', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  cluster.addLearner = async () => fail('auth', 'etcdserver: permission denied')
  t.match(await sendJoin(app, 'a', await authorize(), { waitSeconds: 0 }), { reason: 'EtcdPermissionDenied' })
  insertLearner(cluster, fakePeerUrl('a'))
  await cluster.clock.advance(6_000)
  t.match(await sendJoin(app, 'b', await authorize(), { peerAddress: fakePeerUrl('a') }), { status: 200 })
})

t.test('refuses to create a token with a restriction that it would not enforce', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize({ role: 'admin', caKeys: true })
  const cases: ReadonlyArray<readonly [object, RegExp]> = [
    [{ role: 'admin', uses: 1 }, /uses: /],
    [{ role: 'viewer', node: 'a' }, /node: /],
    [{ role: 'viewer', caKeys: true }, /caKeys: /],
    [{ use: 1 }, /unknown field: use/],
    [{ ttl: '0.4ms' }, /ttl: /]
  ]
  for (const [payload, body] of cases) {
    t.match(await app.inject({ method: 'POST', url: '/v1beta1/tokens', headers, payload }), { statusCode: 400, body })
  }
  t.match(await app.inject({ method: 'POST', url: '/v1beta1/tokens?uses=1', headers, payload: {} }),
    { statusCode: 400, body: /unknown query parameter: uses/ })
})

t.test('a single token cannot fill the queue', async t => {
  const { app, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const [greedy, other] = [await authorize(), await authorize()]
  await sendJoin(app, 'a', greedy)
  const responses = await Promise.all(Array.from({ length: 40 }, async (_, index) =>
    sendJoin(app, `n${index}`, greedy, { waitSeconds: 0 })))
  t.equal(responses.filter(({ reason }) => reason === 'JoinInProgress').length, 32)
  t.equal(responses.filter(({ reason }) => reason === 'QueueFull').length, 8)
  t.match(await sendJoin(app, 'b', other, { waitSeconds: 0 }), { reason: 'JoinInProgress' })
})
