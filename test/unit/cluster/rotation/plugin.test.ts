import fp from 'fastify-plugin'
import t from 'tap'
import { generateMemberSecret, isMemberToken } from '../../../../src/api/tokens/member-secret.ts'
import { rotationRoutes } from '../../../../src/cluster/rotation/plugin.ts'
import type { RotationGrant } from '../../../../src/member/api/rotation-schemas.ts'
import { generateVouchedSecret, isVouchedSecret, proveOldKey } from '../../../../src/member/rotation/secrets.ts'
import { createTestApp } from '../../../support/app.ts'
import { BEARER, CLUSTER_CA, CLUSTER_ID, createRotation, ETCD_CA } from './helpers.ts'

const rotation = await createRotation(1)
const plugins = [fp(async app => { await app.register(rotationRoutes, { rotation, clusterId: CLUSTER_ID }) })]

t.test('the new keys take both the token and the old key', async t => {
  const { app, authorize } = await createTestApp(t, {}, { plugins })
  const ask = async (headers: { authorization: string }, proof?: string) =>
    app.inject({ method: 'POST', url: '/v1beta1/rotation', headers, payload: { proof } })
  const withToken = { authorization: `Bearer ${BEARER}` }
  const proof = proveOldKey(BEARER, ETCD_CA.old.key)
  t.same((await ask(withToken, proof)).json(), { clusterId: CLUSTER_ID, etcd: ETCD_CA.next, cluster: CLUSTER_CA.next })
  const keyless = await ask(withToken)
  t.equal(keyless.json<RotationGrant>().etcd.cert, ETCD_CA.next.cert)
  t.notMatch(keyless.body, 'PRIVATE KEY')
  t.equal((await ask(withToken, proveOldKey(BEARER, CLUSTER_CA.old.key))).statusCode, 403)
  t.equal((await ask(await authorize({ role: 'admin', caKeys: true }), proof)).statusCode, 401)
})

t.test('any other token only reads', async t => {
  const { app, authorize } = await createTestApp(t, {}, { plugins })
  const controller = await authorize({ caKeys: true })
  const admin = await authorize({ role: 'admin' })
  const refused = [
    ['GET', '/ca', controller], ['POST', '/etcd/members', controller], ['POST', '/etcd/members/dry-run', controller],
    ['POST', '/tokens', admin], ['DELETE', '/etcd/members/1', admin], ['PUT', '/admission/pause', admin]
  ] as const
  for (const [method, path, headers] of refused) {
    const response = await app.inject({ method, url: `/v1beta1${path}`, headers })
    t.match([response.statusCode, response.body], [503, 'CaRotating'], `${method} ${path}`)
  }
  t.equal((await app.inject({ url: '/v1beta1/etcd/members', headers: admin })).statusCode, 200)
  t.equal((await app.inject({ url: '/livez' })).statusCode, 200)
})

t.test('a member secret is vouched for by one token, and for one member', async t => {
  const secret = generateVouchedSecret(BEARER, 'a1')
  t.ok(isMemberToken(`a1.${secret}`))
  t.ok(isVouchedSecret(BEARER, 'a1', secret))
  t.not(generateVouchedSecret(BEARER, 'a1'), secret, 'the token does not reveal it')
  t.notOk(isVouchedSecret(BEARER, 'a2', secret))
  t.notOk(isVouchedSecret('abcdef.fedcba9876543210', 'a1', secret))
  t.notOk(isVouchedSecret(BEARER, 'a1', generateMemberSecret()))
})
