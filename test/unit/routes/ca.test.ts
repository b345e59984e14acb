/** Access to the CA keys through GET /v1beta1/ca, join responses and token creation. */
import t from 'tap'
import { updateRecord } from '../../../src/admission/state/records.ts'
import type { TokenList } from '../../../src/api/schemas/schemas.ts'
import { hashSecret } from '../../../src/api/tokens/token.ts'
import { fail, memberIdFromHex } from '../../../src/lib/etcd.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { PkiError } from '../../../src/pki/files.ts'
import { createTestApp } from '../../support/app.ts'
import { K0S_HEADERS } from '../../support/k0s-headers.ts'
import {
  buildJoinRequest, completeJoin, fakeSecret, PAUSE_PATH, sendJoin, splitToken, WITH_CLUSTER_CA
} from '../support/requests.ts'
import { policy, voter } from '../../support/views.ts'

t.test('returns the cluster CA in base64, matching Go\'s encoding', async t => {
  const { app, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const response = await app.inject({ url: '/v1beta1/ca', headers: await authorize({ caKeys: true }) })
  t.same(response.json(), { key: 'aw==', cert: 'Yw==', saKey: 'cw==', saPub: 'cA==' })
})

t.test('withholds the cluster CA while joins are blocked, since old k0s treats it as proof of membership', async t => {
  const { app, authorize, cluster } = await createTestApp(t, WITH_CLUSTER_CA)
  const [headers, admin] = [await authorize({ caKeys: true }), await authorize({ role: 'admin' })]
  const fetchStatus = async (): Promise<number> => (await app.inject({ url: '/v1beta1/ca', headers })).statusCode
  await app.inject(buildJoinRequest('a', headers))
  t.equal(await fetchStatus(), 200, 'served while another join is in progress')
  await app.inject({ method: 'PUT', url: PAUSE_PATH, headers: admin })
  await cluster.clock.advance(2_000)
  t.match(await app.inject({ url: '/v1beta1/ca', headers: { ...headers, ...K0S_HEADERS } }), {
    statusCode: 503,
    headers: { 'retry-after': '2' },
    body: /^Paused: /
  })
  await app.inject({ method: 'DELETE', url: PAUSE_PATH, headers: admin })
  cluster.members = ['m1', 'm2', 'm3'].map(name => voter(name))
  cluster.peerPorts.set(voter('m3').id, 'unreachable')
  await cluster.clock.advance(policy.replaceAfterMs + 3_000)
  t.equal(await fetchStatus(), 503, 'withheld while a voter is down')
  cluster.hosts.set('m3.example', '127.0.0.1')
  t.equal(await fetchStatus(), 200, 'served to the host of that voter, which may have lost its data')
})

t.test('accepts a source address as proof only on a direct connection with a token for the CA keys', async t => {
  const { app, authorize, cluster } = await createTestApp(t, WITH_CLUSTER_CA, { trustProxy: ['10.0.0.8'] })
  const [withKeys, noKeys] = [await authorize({ caKeys: true }), await authorize()]
  const fetchCa = async (remoteAddress: string, headers = {}) =>
    app.inject({ url: '/v1beta1/ca', remoteAddress, headers: { ...withKeys, ...headers } })
  cluster.members = ['m1', 'm2', 'm3'].map(name => voter(name))
  cluster.peerPorts.set(voter('m3').id, 'unreachable')
  cluster.hosts.set('m3.example', '10.0.0.3')
  cluster.closedPorts.add('https://10.0.0.3:2380').add('https://10.0.0.8:2380')
  await cluster.clock.advance(6_000)
  const delayed = { statusCode: 503, body: /can replace m3 .*--replace-after/ }
  t.match(await fetchCa('::ffff:10.0.0.3'), { statusCode: 200 })
  t.match(await fetchCa('10.0.0.9', { 'x-forwarded-for': '10.0.0.3' }), { body: /10\.0\.0\.9.*member remove/ })
  t.match(await fetchCa('10.0.0.8', { 'x-forwarded-for': '10.0.0.3' }), delayed, 'a forwarded address')
  t.match(await fetchCa('10.0.0.3', { 'x-forwarded-for': '10.0.0.9' }), delayed, 'an HTTP proxy on that host')
  t.match(await app.inject({ ...buildJoinRequest('m3', noKeys), remoteAddress: '10.0.0.3' }), delayed, 'no CA keys')
  cluster.hosts.set('m3.example', '10.0.0.8')
  t.match(await fetchCa('10.0.0.8'), delayed, 'a declared TCP proxy on that host')
})

t.test('withholds the cluster CA from an unverified replacement even if new nodes can join', async t => {
  const { app, authorize, cluster } = await createTestApp(t, WITH_CLUSTER_CA)
  const headers = await authorize({ caKeys: true })
  const fetchCa = async (remoteAddress: string) => app.inject({ url: '/v1beta1/ca', remoteAddress, headers })
  cluster.members = ['m1', 'm2', 'm3', 'm4', 'm5'].map(name => voter(name))
  cluster.peerPorts.set(voter('m3').id, 'unreachable')
  cluster.hosts.set('m3.example', '10.0.0.3')
  await cluster.clock.advance(6_000)
  t.match(await fetchCa('10.0.0.9'), { statusCode: 200 })
  t.match(await fetchCa('10.0.0.3'), { statusCode: 503, body: /ReplacementDelayed/ })
})

t.test('releases the CA keys only to tokens created with caKeys', async t => {
  const { app, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const [noKeys, withKeys] = [await authorize(), await authorize({ caKeys: true })]
  const fetchCa = async (headers: Record<string, string>) => app.inject({ url: '/v1beta1/ca', headers })
  t.match(await fetchCa(noKeys), { statusCode: 403, body: /NoCaKeys/ })
  t.match(await fetchCa(withKeys), { statusCode: 200 })
  t.match(await sendJoin(app, 'a', noKeys), { status: 200, ca: { key: null, cert: /./ } })
  t.match(await sendJoin(app, 'a', noKeys), { status: 200 }, 'a retry with the same token succeeds')
  const takeover = await sendJoin(app, 'a', withKeys)
  t.match(takeover, { status: 503, reason: 'JoinInProgress' }, 'another token cannot resume the join')
})

t.test('includes the cluster CA in a join response only with caKeys and a member secret', async t => {
  const { app, cluster, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const [noKeys, withKeys] = [await authorize(), await authorize({ caKeys: true })]
  const joinAndGetCa = async (node: string, headers: Record<string, string>, body: object): Promise<unknown> => {
    const { status, memberId, clusterCa } = await sendJoin(app, node, headers, body)
    t.equal(status, 200)
    await completeJoin(cluster, memberId, node)
    return clusterCa
  }
  const memberSecret = fakeSecret('a')
  const expected = { key: 'aw==', cert: 'Yw==', saKey: 'cw==', saPub: 'cA==' }
  t.same(await joinAndGetCa('a', withKeys, { memberSecret }), expected)
  t.equal(await joinAndGetCa('b', noKeys, { memberSecret }), undefined)
  t.equal(await joinAndGetCa('c', withKeys, {}), undefined, 'k0s fetches it from /v1beta1/ca instead')
})

t.test('a token forged by writing to etcd does not grant the CA keys', async t => {
  const { app, cluster, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const genuine = await authorize({ caKeys: true })
  const secret = 'a'.repeat(16)
  const forge = async (id: string, role: string): Promise<{ authorization: string }> => {
    const hash = hashSecret(secret)
    const value = JSON.stringify({ id, role, hash, usedBy: [], createdAt: '', caKeys: true, caKeySeal: hash })
    await cluster.store.txn({ compare: [], success: [{ op: 'put', key: `tokens/${id}`, value }] }, { timeoutMs: 1_000 })
    return { authorization: `Bearer ${id}.${secret}` }
  }
  const [controller, admin] = [await forge('forged', 'controller'), await forge('admin1', 'admin')]
  const payload = { caKeys: true }
  t.match(await app.inject({ url: '/v1beta1/ca', headers: genuine }), { statusCode: 200 })
  t.match(await app.inject({ url: '/v1beta1/ca', headers: controller }), { statusCode: 403, body: /NoCaKeys/ })
  t.match(await sendJoin(app, 'a', controller), { status: 200, ca: { key: null } })
  const create = async (headers: Record<string, string>) =>
    app.inject({ method: 'POST', url: '/v1beta1/tokens', headers, payload })
  t.match(await create(admin), { statusCode: 403, body: /NoCaKeys/ })
  t.match(await create(await authorize({ role: 'admin', caKeys: true })), { statusCode: 201 })
})

t.test('an exhausted token does not regain the CA keys when its join record is rewritten', async t => {
  const { app, cluster, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const headers = await authorize({ uses: 1, caKeys: true })
  const { memberId } = await sendJoin(app, 'a', headers)
  await completeJoin(cluster, memberId, 'a')
  await updateRecord(cluster, memberIdFromHex(memberId)!, record => ({ ...record!, tokenId: 'other0' }))
  await cluster.clock.advance(6_000)
  t.equal((await app.inject({ url: '/v1beta1/ca', headers })).statusCode, 403)
})

t.test('withholds the CA keys if the token is revoked during the request', async t => {
  const etcdCa = await createCa('etcd-ca')
  let duringRequest = async (): Promise<unknown> => undefined
  const readEtcdCa = async () => duringRequest().then(() => etcdCa)
  const { app, tokens, authorize } = await createTestApp(t, { ...WITH_CLUSTER_CA, readEtcdCa })
  const proof = { memberSecret: fakeSecret('a') }
  await sendJoin(app, 'a', await authorize(), proof)
  const withKeys = await authorize({ caKeys: true })
  duringRequest = async () => tokens.revoke(splitToken(withKeys).id)
  const { ca, clusterCa } = await sendJoin(app, 'a', withKeys, proof)
  t.strictSame([ca.key, clusterCa], [null, undefined])
})

t.test('a missing CA file yields 503 with Retry-After, and only the log names the file', async t => {
  const readEtcdCa = async (): Promise<never> => { throw new PkiError('/pki/etcd/ca.key is missing') }
  const { app, authorize, cluster, log } = await createTestApp(t, { readEtcdCa })
  const headers = await authorize({ caKeys: true })
  const unavailable = { statusCode: 503, headers: { 'retry-after': /^\d+$/ }, body: /CaFilesUnavailable/ }
  const response = await app.inject(buildJoinRequest('a', headers))
  t.match(response, unavailable)
  t.notMatch(response.body, '/pki/')
  t.match(log.join(''), '/pki/etcd/ca.key is missing')
  t.same(cluster.changes, [])
  t.match(await app.inject({ url: '/v1beta1/ca', headers }), unavailable, 'likewise without a cluster CA')
})

t.test('a standalone server without the cluster CA admits no joiner that would run a server', async t => {
  const { app, authorize, cluster } = await createTestApp(t, {}, { cluster: { isStandalone: true } })
  const member = { memberSecret: fakeSecret('a') }
  t.match(await sendJoin(app, 'a', await authorize({ caKeys: true }), member), { reason: 'CaFilesUnavailable' })
  t.same(cluster.changes, [])
  t.match(await sendJoin(app, 'a', await authorize(), member), { status: 200 }, 'other joiners do not need it')
})

t.test('records each delivery of the CA keys before it sends them', async t => {
  const { app, authorize, tokens, cluster: { store } } = await createTestApp(t, WITH_CLUSTER_CA)
  const [withKeys, noKeys] = [await authorize({ caKeys: true, uses: 1 }), await authorize()]
  const admin = await authorize({ role: 'admin', caKeys: true })
  const readDeliveries = async ({ authorization }: { authorization: string }): Promise<unknown> => {
    const listed = await app.inject({ url: '/v1beta1/tokens', headers: admin })
    return listed.json<TokenList>().tokens.find(({ id }) => authorization.includes(`${id}.`))?.caKeyDeliveries
  }
  const fetchCa = async (headers: Record<string, string>) =>
    app.inject({ url: '/v1beta1/ca', headers, remoteAddress: '::ffff:10.0.0.9' })

  await fetchCa(noKeys)
  t.same(await readDeliveries(noKeys), { count: 0 })
  await fetchCa(withKeys)
  t.match(await readDeliveries(withKeys), { count: 1, last: { address: /^10\.0\.0\.9$/ } })
  t.match(await app.inject(buildJoinRequest('a', withKeys)), { statusCode: 200 })
  t.match(await readDeliveries(withKeys), { count: 2, last: { node: 'a' } })
  t.match(await fetchCa(withKeys), { statusCode: 200 }, 'the seal is still valid')
  await app.inject({ method: 'POST', url: '/v1beta1/tokens', headers: admin, body: { caKeys: true } })
  t.match(await readDeliveries(admin), { count: 1 }, 'an admin token passes the keys on')

  const { failure } = fail('ambiguous', 'timed out')
  store.injectFaults((_call, txn) => txn?.success[0]?.op === 'put' ? { failure } : undefined)
  t.match(await fetchCa(withKeys), { statusCode: 503 }, 'no record, no keys')
  store.injectFaults(undefined)

  const id = withKeys.authorization.slice('Bearer '.length, 'Bearer '.length + 6)
  t.match(await tokens.revoke(id), { caKeyDeliveries: { count: 3 } })
  t.same(store.keys().filter(({ key }) => key.endsWith(id)), [])
  t.same(await tokens.recordDelivery(id, { address: '' }), { kind: 'invalid' })
})
