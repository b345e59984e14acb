import t from 'tap'
import { RECORDS_PREFIX } from '../../../src/admission/state/records.ts'
import type { JoinHistory } from '../../../src/api/schemas/schemas.ts'
import { hexId } from '../../../src/lib/etcd.ts'
import { createTestApp } from '../../support/app.ts'
import { buildJoinRequest, PAUSE_PATH } from '../support/requests.ts'

t.test('an admin can pause and resume admission', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const admin = await authorize({ role: 'admin' })
  const viewer = await authorize({ role: 'viewer' })
  const join = buildJoinRequest('m2', await authorize())
  t.equal((await app.inject({ method: 'PUT', url: PAUSE_PATH, headers: viewer, payload: {} })).statusCode, 403)
  const paused = await app.inject({ method: 'PUT', url: PAUSE_PATH, headers: admin, payload: { reason: 'an upgrade' } })
  t.match(paused.json(), { user: /^token /, reason: 'an upgrade' })
  await cluster.clock.advance(2_000)
  t.match((await app.inject(join)).json(), { reason: 'Paused', detail: /an upgrade/ })
  t.match((await app.inject({ url: '/v1beta1/admission', headers: viewer })).json(), {
    pause: { reason: 'an upgrade' },
    blocker: { reason: 'Paused', remediation: /lockkeeper resume/ }
  })
  t.equal((await app.inject({ method: 'DELETE', url: PAUSE_PATH, headers: admin })).statusCode, 204)
  await cluster.clock.advance(2_000)
  t.equal((await app.inject(join)).statusCode, 200)
  const withoutBody = await app.inject({ method: 'PUT', url: PAUSE_PATH, headers: admin })
  t.equal(withoutBody.statusCode, 200, 'the reason is optional')
})

t.test('a response carries only the fields of its schema, whatever an etcd client has stored', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const headers = await authorize({ role: 'viewer' })
  const memberId = cluster.members[0]!.id
  const record = { memberId, node: 'm1', peerAddress: '', origin: 'request', addedAt: 'never', secretHash: 'hash' }
  const value = JSON.stringify({ ...record, durationMs: -1e308, planted: 'text' })
  const key = `${RECORDS_PREFIX}${hexId(memberId)}`
  await cluster.store.txn({ compare: [], success: [{ op: 'put', key, value }] }, { timeoutMs: 1_000 })
  await cluster.clock.advance(2_000)
  const { joins } = (await app.inject({ url: '/v1beta1/admission/history', headers })).json<{ joins: object[] }>()
  t.same(joins.map(Object.keys).flat().sort(), ['addedAt', 'durationMs', 'memberId', 'node', 'origin', 'peerAddress'])
  t.match(await app.inject({ url: '/v1beta1/admission', headers }), { statusCode: 200 })
})

t.test('the history names the token of each change at once, and needs no quorum', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const headers = await authorize({ role: 'admin' })
  const actor = `token ${headers.authorization.slice('Bearer '.length).split('.')[0]!}`
  await app.inject({ method: 'PUT', url: PAUSE_PATH, headers, payload: { reason: 'an upgrade' } })
  await app.inject({ method: 'DELETE', url: PAUSE_PATH, headers })
  const listOwn = async (): Promise<string[]> => {
    const { events } = (await app.inject({ url: '/v1beta1/admission/history', headers })).json<JoinHistory>()
    return events.filter(event => event.actor === actor).map(({ message }) => message).sort()
  }
  const expected = ['paused admission: an upgrade', 'resumed admission']
  t.same(await listOwn(), expected)
  cluster.noQuorum = true
  await cluster.clock.advance(8_000)
  t.same(await listOwn(), expected)
})

t.test('the status shows a pause and a resumption at once, even during a join', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize({ role: 'admin' })
  const readStatus = async (): Promise<unknown> => (await app.inject({ url: '/v1beta1/admission', headers })).json()
  await app.inject(buildJoinRequest('m2', await authorize()))
  await app.inject({ method: 'PUT', url: PAUSE_PATH, headers })
  t.has(await readStatus(), { pause: { reason: 'no reason given' } })
  await app.inject({ method: 'DELETE', url: PAUSE_PATH, headers })
  t.has(await readStatus(), { pause: null })
})
