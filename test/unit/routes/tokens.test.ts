import t from 'tap'
import type { AdmissionStatus, CreateTokenResponse, TokenList } from '../../../src/api/schemas/schemas.ts'
import { decodeJoinToken } from '../../../src/api/tokens/join-token.ts'
import { memberIdFromHex } from '../../../src/lib/etcd.ts'
import { createTestApp } from '../../support/app.ts'
import { sendJoin, splitToken } from '../support/requests.ts'

t.test('an admin can create, list and revoke tokens', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize({ role: 'admin' })
  const url = '/v1beta1/tokens'
  const response = await app.inject({ method: 'POST', url, headers, payload: { ttl: '30m', node: 'm2', uses: 1 } })
  const created = response.json<CreateTokenResponse>()
  t.match(decodeJoinToken(created.joinToken!), { ok: true, token: { bearer: created.token } })
  const { tokens } = (await app.inject({ url, headers })).json<TokenList>()
  t.match(tokens.find(({ id }) => id === created.id), { role: 'controller', node: 'm2', uses: 1, used: 0 })
  const refused = await app.inject({ method: 'POST', url, headers, payload: { ttl: '30' } })
  t.match(refused.json(), { reason: 'BadRequest', detail: /^ttl: .*"30".*unit/ })
  t.equal((await app.inject({ url, headers: { authorization: `Bearer ${created.token}` } })).statusCode, 403)
  t.equal((await app.inject({ method: 'DELETE', url: `${url}/${created.id}`, headers })).statusCode, 204)
  t.equal((await app.inject({ method: 'DELETE', url: `${url}/${created.id}`, headers })).statusCode, 404)
})

t.test('revoking a token evicts its unstarted member and dequeues its joiners', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const [admin, token, other] = [await authorize({ role: 'admin' }), await authorize(), await authorize()]
  const { memberId } = await sendJoin(app, 'a', token)
  await sendJoin(app, 'b', token, { waitSeconds: 0 })
  const fetchQueue = async () =>
    (await app.inject({ url: '/v1beta1/admission', headers: admin })).json<AdmissionStatus>().queue
  await cluster.clock.advance(200)
  t.match(await fetchQueue(), [{ node: 'b' }])
  const { id } = splitToken(token)
  await app.inject({ method: 'DELETE', url: `/v1beta1/tokens/${id}`, headers: admin })
  t.match(await sendJoin(app, 'c', other), { status: 200 }, 'the next joiner is admitted')
  t.notOk(cluster.members.some(member => member.id === memberIdFromHex(memberId)))
  t.same(await fetchQueue(), [])
})

t.test('revoking a token while its member is being added rolls back the join', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const [admin, token] = [await authorize({ role: 'admin' }), await authorize()]
  const { id } = splitToken(token)
  const { addLearner } = cluster
  cluster.addLearner = async peerUrl => {
    await app.inject({ method: 'DELETE', url: `/v1beta1/tokens/${id}`, headers: admin })
    return addLearner(peerUrl)
  }
  t.match(await sendJoin(app, 'a', token), { reason: 'TokenExhausted' })
  t.equal(cluster.members.length, 1)
})

t.test('in a standalone cluster, a controller token grants the CA keys by default if its creator has them', async t => {
  const { app, authorize } = await createTestApp(t, {}, { cluster: { isStandalone: true } })
  const grantsKeys = async (creatorHasKeys: boolean, payload: object): Promise<boolean> => {
    const headers = await authorize({ role: 'admin', caKeys: creatorHasKeys })
    const response = await app.inject({ method: 'POST', url: '/v1beta1/tokens', headers, payload })
    return response.json<CreateTokenResponse>().caKeys
  }
  t.equal(await grantsKeys(true, {}), true)
  t.equal(await grantsKeys(true, { caKeys: false }), false)
  t.equal(await grantsKeys(true, { role: 'admin' }), false)
  t.equal(await grantsKeys(false, {}), false)
})
