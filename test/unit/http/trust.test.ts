/** What a token, and the secret of a membership, are good for. */
import t from 'tap'
import { updateRecord } from '../../../src/admission/state/records.ts'
import { memberIdFromHex } from '../../../src/admission/rules/types.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { formatMemberToken } from '../../../src/tokens/member-secret.ts'
import { hashSecret } from '../../../src/tokens/token.ts'
import { createTestApp } from '../../support/app.ts'
import type { TestApp } from '../../support/app.ts'
import { insertLearner, markStarted } from '../../support/fake-cluster.ts'
import { fakePeerUrl } from '../../support/views.ts'

const MEMBERS = '/v1beta1/etcd/members'
const etcdCa = await createCa('etcd-ca')
const caFiles = {
  readEtcdCa: async () => etcdCa,
  readClusterCa: async () => ({ key: 'k', cert: 'c', saKey: 's', saPub: 'p' })
}
/** 32 letters. */
const secretOf = (node: string): string => node.repeat(32).slice(0, 32)

interface Joined {
  readonly memberId: string
  readonly ca: { readonly key: string | null, readonly cert: string }
  readonly clusterCa?: object
}

async function join (
  app: TestApp['app'], node: string, headers: Record<string, string>, more: object = {}, waitS = 30
) {
  const payload = { node, peerAddress: fakePeerUrl(node), ...more }
  const prefer = `wait=${waitS}`
  const answer = await app.inject({ method: 'POST', url: MEMBERS, headers: { ...headers, prefer }, payload })
  return { status: answer.statusCode, reason: answer.json<{ reason?: string }>().reason, ...answer.json<Joined>() }
}

async function becomeVoter ({ deps: world }: TestApp, memberId: string, node: string): Promise<void> {
  markStarted(world, memberIdFromHex(memberId)!, node)
  while (world.members.some(({ isLearner }) => isLearner)) await world.clock.advance(100)
  await world.clock.advance(1_000)
}

t.test('only a token that was made for it hands out the keys of the CAs', async t => {
  const { app, authorize } = await createTestApp(t, caFiles)
  const [plain, withKeys] = [await authorize(), await authorize({ caKeys: true })]
  const ca = async (headers: Record<string, string>) => app.inject({ url: '/v1beta1/ca', headers })
  t.match(await ca(plain), { statusCode: 403, body: /NoCaKeys/ })
  t.match(await ca(withKeys), { statusCode: 200 })
  t.match(await join(app, 'a', plain), { status: 200, ca: { key: null, cert: /./ } })
  t.match(await join(app, 'a', plain), { status: 200 }, 'its answer may have been lost')
  t.match(await join(app, 'a', withKeys), { status: 503, reason: 'JoinInProgress' }, 'but not for another token')
})

t.test('a member that may have a server beside it is handed what that needs', async t => {
  const site = await createTestApp(t, caFiles)
  const [plain, withKeys] = [await site.authorize(), await site.authorize({ caKeys: true })]
  const clusterCaFor = async (node: string, headers: Record<string, string>, more: object): Promise<unknown> => {
    const { status, memberId, clusterCa } = await join(site.app, node, headers, more)
    t.equal(status, 200)
    await becomeVoter(site, memberId, node)
    return clusterCa
  }
  const memberSecret = secretOf('a')
  const handed = { key: 'aw==', cert: 'Yw==', saKey: 'cw==', saPub: 'cA==' }
  t.same(await clusterCaFor('a', withKeys, { memberSecret }), handed)
  t.equal(await clusterCaFor('b', plain, { memberSecret }), undefined)
  t.equal(await clusterCaFor('c', withKeys, {}), undefined, 'k0s asks for it in its own way')
})

t.test('who can write to etcd cannot give itself the keys of the CAs', async t => {
  const { app, deps: world, authorize } = await createTestApp(t, caFiles)
  const genuine = await authorize({ caKeys: true })
  const secret = 'a'.repeat(16)
  const forge = async (id: string, role: string): Promise<{ authorization: string }> => {
    const hash = hashSecret(secret)
    const value = JSON.stringify({ id, role, hash, usedBy: [], createdAt: '', caKeys: true, caKeySeal: hash })
    await world.store.txn({ compare: [], success: [{ op: 'put', key: `tokens/${id}`, value }] }, { timeoutMs: 1_000 })
    return { authorization: `Bearer ${id}.${secret}` }
  }
  const [controller, admin] = [await forge('forged', 'controller'), await forge('admin1', 'admin')]
  const payload = { caKeys: true }
  t.match(await app.inject({ url: '/v1beta1/ca', headers: genuine }), { statusCode: 200 })
  t.match(await app.inject({ url: '/v1beta1/ca', headers: controller }), { statusCode: 403, body: /NoCaKeys/ })
  t.match(await join(app, 'a', controller), { status: 200, ca: { key: null } })
  const create = async (headers: Record<string, string>) =>
    app.inject({ method: 'POST', url: '/v1beta1/tokens', headers, payload })
  t.match(await create(admin), { statusCode: 403, body: /NoCaKeys/ })
  t.match(await create(await authorize({ role: 'admin', caKeys: true })), { statusCode: 201 })
})

t.test('a token for one member is good for nothing once that is a voter', async t => {
  const site = await createTestApp(t, caFiles)
  const { app, authorize } = site
  const headers = await authorize({ uses: 1, node: 'a', caKeys: true })
  const { memberId } = await join(app, 'a', headers)
  t.equal((await app.inject({ url: '/v1beta1/ca', headers })).statusCode, 200, 'until then it is')
  await becomeVoter(site, memberId, 'a')
  t.match(await app.inject({ url: '/v1beta1/ca', headers }), { statusCode: 403, body: /TokenExhausted/ })
  t.match(await join(app, 'a', headers), { reason: 'TokenExhausted' })
  t.match(await join(app, 'a', headers, { dataLost: memberId }), { reason: 'TokenExhausted' })
})

t.test('a spent token is refused with the secret of a membership that another token created', async t => {
  const site = await createTestApp(t, caFiles)
  const { app, authorize } = site
  const spent = await authorize({ uses: 1, caKeys: true })
  await becomeVoter(site, (await join(app, 'a', spent)).memberId, 'a')
  const proof = { memberSecret: secretOf('b') }
  t.match(await join(app, 'b', await authorize(), proof), { status: 200 })
  t.match(await join(app, 'b', spent, proof), { status: 403, reason: 'TokenExhausted' })
})

t.test('a spent token stays without CA keys after its join record is rewritten', async t => {
  const site = await createTestApp(t, caFiles)
  const { app, deps: world, authorize } = site
  const headers = await authorize({ uses: 1, caKeys: true })
  const { memberId } = await join(app, 'a', headers)
  await becomeVoter(site, memberId, 'a')
  await updateRecord(world, memberIdFromHex(memberId)!, record => ({ ...record!, tokenId: 'other0' }))
  await world.clock.advance(6_000)
  t.equal((await app.inject({ url: '/v1beta1/ca', headers })).statusCode, 403)
})

t.test('a token that is revoked while its request is in progress yields no CA keys', async t => {
  let duringRequest = async (): Promise<unknown> => undefined
  const readEtcdCa = async () => duringRequest().then(() => etcdCa)
  const { app, tokens, authorize } = await createTestApp(t, { ...caFiles, readEtcdCa })
  const proof = { memberSecret: secretOf('a') }
  await join(app, 'a', await authorize(), proof)
  const withKeys = await authorize({ caKeys: true })
  duringRequest = async () => tokens.revoke(withKeys.authorization.slice('Bearer '.length).split('.')[0]!)
  const { ca, clusterCa } = await join(app, 'a', withKeys, proof)
  t.strictSame([ca.key, clusterCa], [null, undefined])
})

t.test('taking over a member that an operator added spends the token', async t => {
  for (const proof of [{ memberSecret: secretOf('a') }, {}]) {
    const site = await createTestApp(t, caFiles)
    const headers = await site.authorize({ uses: 1, caKeys: true })
    insertLearner(site.deps, fakePeerUrl('a'))
    await site.deps.clock.advance(6_000)
    await becomeVoter(site, (await join(site.app, 'a', headers, proof)).memberId, 'a')
    t.match(await site.tokens.list(), { tokens: [{ used: 1 }] })
    t.match(await site.app.inject({ url: '/v1beta1/ca', headers }), { statusCode: 403, body: /TokenExhausted/ })
  }
})

t.test('a revoked token takes its joiners with it, unless they have started', async t => {
  const { app, deps: world, authorize } = await createTestApp(t, caFiles)
  const [admin, token, other] = [await authorize({ role: 'admin' }), await authorize(), await authorize()]
  const { memberId } = await join(app, 'a', token)
  await join(app, 'b', token, {}, 0)
  const line = async () => (await app.inject({ url: '/v1beta1/admission', headers: admin })).json<{ queue: unknown[] }>()
  await world.clock.advance(200)
  t.match(await line(), { queue: [{ node: 'b' }] })
  const id = token.authorization.slice('Bearer '.length).split('.')[0]
  await app.inject({ method: 'DELETE', url: `/v1beta1/tokens/${id}`, headers: admin })
  t.match(await join(app, 'c', other), { status: 200 }, 'the next one is let in at once')
  t.notOk(world.members.some(member => member.id === memberIdFromHex(memberId)))
  t.match(await line(), { queue: [] })
})

t.test('a token that is revoked while etcd settles lets nobody in', async t => {
  const { app, deps: world, authorize } = await createTestApp(t, caFiles)
  const [admin, token] = [await authorize({ role: 'admin' }), await authorize()]
  const id = token.authorization.slice('Bearer '.length).split('.')[0]
  const { addLearner } = world
  world.addLearner = async peerUrl => {
    await app.inject({ method: 'DELETE', url: `/v1beta1/tokens/${id}`, headers: admin })
    return addLearner(peerUrl)
  }
  t.match(await join(app, 'a', token), { reason: 'TokenExhausted' })
  t.equal(world.members.length, 1)
})

t.test('one token cannot fill the line', async t => {
  const { app, authorize } = await createTestApp(t, caFiles)
  const [greedy, other] = [await authorize(), await authorize()]
  await join(app, 'a', greedy)
  const asked = await Promise.all(Array.from({ length: 40 }, async (_, at) => join(app, `n${at}`, greedy, {}, 0)))
  t.equal(asked.filter(({ reason }) => reason === 'JoinInProgress').length, 32)
  t.equal(asked.filter(({ reason }) => reason === 'QueueFull').length, 8)
  t.match(await join(app, 'b', other, {}, 0), { reason: 'JoinInProgress' })
})

t.test('a membership belongs to the node that has its secret', async t => {
  const site = await createTestApp(t, caFiles)
  const { app, deps: world, authorize } = site
  const [token, other] = [await authorize(), await authorize()]
  const { memberId } = await join(app, 'a', token, { memberSecret: secretOf('a') })
  const remove = async (authorization: string) =>
    (await app.inject({ method: 'DELETE', url: `${MEMBERS}/${memberId}`, headers: { authorization } })).statusCode
  t.equal(await remove(other.authorization), 403)
  t.equal(await remove(token.authorization), 403, 'many may have the token that it came with')
  t.equal(await remove(`Bearer ${formatMemberToken(memberId, secretOf('b'))}`), 401)
  await join(app, 'a', other, { dataLost: memberId })
  await world.clock.advance(3_000)
  t.ok(world.members.some(({ id }) => id === memberIdFromHex(memberId)), 'nobody else can say that its data is lost')
  t.match(await join(app, 'a', other, { memberSecret: secretOf('a') }), { status: 200, memberId })
  t.match(await join(app, 'a', token, { memberSecret: secretOf('b') }, 0), { reason: 'JoinInProgress' }, 'nor take it over')
})
