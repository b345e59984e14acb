import t from 'tap'
import type { JoinResponse, MembershipStatus } from '../../../src/api/schemas/schemas.ts'
import { readJoinRecords } from '../../../src/api/status/history.ts'
import { formatMemberToken } from '../../../src/api/tokens/member-secret.ts'
import { fail, hexId, memberIdFromHex } from '../../../src/lib/etcd.ts'
import { createTestApp } from '../../support/app.ts'
import { markStarted } from '../../support/fake-cluster.ts'
import { buildJoinRequest, fakeSecret, MEMBERS_PATH, sendJoin } from '../support/requests.ts'
import { voter } from '../../support/views.ts'

t.test('reports member and admission status to viewers, but not to controllers', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const viewer = await authorize({ role: 'viewer' })
  const get = async (url: string) => app.inject({ url, headers: viewer })
  const list = (await get(MEMBERS_PATH)).json<MembershipStatus>()
  t.match(list, {
    members: [{ name: 'm1', role: 'voter', started: true, health: 'reachable' }],
    quorum: 1,
    failureTolerance: 0,
    stale: false
  })
  t.match((await get(`${MEMBERS_PATH}/${list.members[0]!.id}`)).json(), { name: 'm1' })
  t.equal((await get(`${MEMBERS_PATH}/1`)).statusCode, 404)
  const admission = (await get('/v1beta1/admission')).json<{ queue: unknown }>()
  t.match(admission, { lock: null, pause: null, estimate: { retryAfter: 1 } })
  t.strictSame(admission.queue, [])
  t.equal((await app.inject({ url: '/v1beta1/admission', headers: await authorize() })).statusCode, 403)
  cluster.noQuorum = true
  await cluster.clock.advance(8_000)
  t.match((await get(MEMBERS_PATH)).json(), { stale: true })
})

t.test('an admin can remove voters, but a controller can remove only its own pending member', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const [admin, joiner, other] = [await authorize({ role: 'admin' }), await authorize(), await authorize()]
  const join = async (): Promise<string> => {
    const response = await app.inject(buildJoinRequest('m2', { ...joiner, prefer: 'wait=30' }))
    return response.json<JoinResponse>().memberId
  }
  const remove = async (id: string, headers: Record<string, string>): Promise<number> =>
    (await app.inject({ method: 'DELETE', url: `${MEMBERS_PATH}/${id}`, headers })).statusCode
  const [first] = cluster.members
  t.equal(await remove('1', admin), 404)
  t.equal(await remove(hexId(first!.id), admin), 409, 'the last voter cannot be removed')
  t.equal(await remove(hexId(first!.id), joiner), 403)
  const id = await join()
  t.equal(await remove(id, other), 403)
  t.equal(await remove(id, { ...joiner, prefer: 'wait=30' }), 204)
  t.same(cluster.members, [first])
  const rejoinedId = await join()
  markStarted(cluster, memberIdFromHex(rejoinedId)!, 'm2')
  await cluster.clock.advance(2_000)
  t.equal(await remove(rejoinedId, joiner), 403, 'a controller token cannot remove a voter')
  t.equal(await remove(rejoinedId, { ...admin, prefer: 'wait=30' }), 204)
})

t.test('only the holder of the member secret controls a pending membership', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const [token, other] = [await authorize(), await authorize()]
  const { memberId } = await sendJoin(app, 'a', token, { memberSecret: fakeSecret('a') })
  const remove = async (authorization: string) =>
    (await app.inject({ method: 'DELETE', url: `${MEMBERS_PATH}/${memberId}`, headers: { authorization } })).statusCode
  t.equal(await remove(other.authorization), 403)
  t.equal(await remove(token.authorization), 403, 'the join token may be shared, so it proves nothing')
  t.equal(await remove(`Bearer ${formatMemberToken(memberId, fakeSecret('b'))}`), 401)
  await sendJoin(app, 'a', other, { dataLost: memberId })
  await cluster.clock.advance(3_000)
  t.ok(cluster.members.some(({ id }) => id === memberIdFromHex(memberId)), 'dataLost is ignored without the secret')
  t.match(await sendJoin(app, 'a', other, { memberSecret: fakeSecret('a') }), { status: 200, memberId })
  const takeover = await sendJoin(app, 'a', token, { memberSecret: fakeSecret('b'), waitSeconds: 0 })
  t.match(takeover, { reason: 'JoinInProgress' }, 'a different secret cannot take over the membership')
})

t.test('a member that removes itself with its secret is recorded as itself', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const { memberId } = await sendJoin(app, 'a', await authorize(), { memberSecret: fakeSecret('a') })
  const headers = { authorization: `Bearer ${formatMemberToken(memberId, fakeSecret('a'))}`, prefer: 'wait=30' }
  const removal = app.inject({ method: 'DELETE', url: `${MEMBERS_PATH}/${memberId}`, headers })
  await cluster.clock.advance(3_000)
  t.equal((await removal).statusCode, 204)
  t.match(await readJoinRecords(cluster.store),
    { value: [{ removedBy: /^member a$/, message: 'requested by the member itself' }] })
})

t.test('a 503 for a removal says if etcd may have applied it', async t => {
  for (const [kind, isUnknown] of [['ambiguous', true], ['unhealthy', false]] as const) {
    const { app, cluster, authorize } = await createTestApp(t)
    const second = voter('m2')
    cluster.members = [...cluster.members, second]
    cluster.membership.remove = async () => fail(kind, 'the call failed')
    await cluster.clock.advance(5_000)
    const headers = await authorize({ role: 'admin' })
    const response = await app.inject({ method: 'DELETE', url: `${MEMBERS_PATH}/${hexId(second.id)}`, headers })
    t.equal(response.statusCode, 503)
    t.match(response.body, 'the call failed')
    t.equal(response.body.includes('cannot tell whether the member was removed'), isUnknown, kind)
  }
})
