/** Tests `lockkeeper/fastify` in a foreign application, against real etcd. */
import { readdir } from 'node:fs/promises'
import fastify from 'fastify'
import type { FastifyRequest } from 'fastify'
import t from 'tap'
import { joinApi } from '../../src/fastify.ts'
import type { Caller, JoinApiOptions } from '../../src/fastify.ts'
import { createCa } from '../../src/pki/certificates.ts'
import { awaitReady, buildJoin, CONTROLLER, embed, MEMBERS, SECRET } from '../support/embedded.ts'
import { startCluster } from '../support/etcd.ts'
import { APP_LIMIT, createForeignApp, PREFIX } from '../support/foreign-app.ts'
import { freeUrl } from '../support/free-url.ts'
import { createRawClient } from '../support/raw-client.ts'
import { MEMBERS_PATH, temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

t.test('refuses unusable options at registration, and names them', async t => {
  const endpoints = ['https://127.0.0.1:1']
  const [{ cert: ca, key }, other] = await Promise.all([createCa('a'), createCa('b')])
  for (const [options, message] of [
    [{}, /invalid option etcd\. Expected an object/],
    [{ etcd: { endpoints, ca }, authenticat: 1 }, /unknown option authenticat/],
    [{ etcd: { endpoints, ca }, authenticate: 'yes' }, /invalid option authenticate/],
    [{ etcd: { endpoints: endpoints[0], ca } }, /invalid option etcd\.endpoints/],
    [{ etcd: { endpoints: [] } }, /at least one URL/],
    [{ etcd: { endpoints: ['127.0.0.1:2379'] } }, /Expected an etcd client URL/],
    [{ etcd: { endpoints: [...endpoints, 'http://127.0.0.1:1'], ca } }, /not both/],
    [{ etcd: { endpoints } }, /requires the option etcd\.ca/],
    [{ etcd: { endpoints, ca: key } }, /cannot use etcd\.ca/],
    [{ etcd: { endpoints, ca: '/nonexistent' } }, /cannot read etcd\.ca/],
    [{ etcd: { endpoints, ca, cert: ca } }, /etcd\.cert requires etcd\.key/],
    [{ etcd: { endpoints, ca, cert: ca, key: other.key } }, /does not match/],
    [{ etcd: { endpoints, ca, cert: ca, key: key.slice(30) } }, /^invalid option etcd\.key\. Expected PEM[^\n]*file$/],
    [{ etcd: { endpoints, ca }, pkiDir: '/nonexistent' }, /^--pki-dir: no CA key/],
    [{ etcd: { endpoints, ca }, metrics: true }, /invalid option metrics\. Expected a Registry/],
    [{ etcd: { endpoints, ca }, onEvent: {} }, /invalid option onEvent/]
  ] as const) {
    await t.rejects(async () => fastify().register(joinApi, options as JoinApiOptions), { message })
  }
})

t.test('starts while etcd is down, and is live but not ready', async t => {
  const { app } = await embed(t, { etcd: { endpoints: [await freeUrl()] }, authenticate: () => CONTROLLER })
  t.match(await app.inject(`${PREFIX}/livez`), { statusCode: 200 })
  t.match(await app.inject(`${PREFIX}/readyz`), { statusCode: 503 })
  t.match(await app.inject(await buildJoin('a')), { statusCode: 503, body: /"reason":"EtcdUnreachable"/ })
})

t.test('a close ends a request that would outlast it', async t => {
  const app = fastify()
  const reached = new Promise(resolve => app.addHook('preHandler', resolve))
  await app.register(joinApi, { etcd: { endpoints: [await freeUrl()] }, authenticate: () => CONTROLLER })
  const url = await app.listen({ host: '127.0.0.1', port: 0 })
  const stuck = t.rejects(fetch(`${url}${MEMBERS_PATH}/1`, { method: 'DELETE' }))
  await reached
  await app.close()
  await stuck
})

t.test('in an application that has its own conventions', async t => {
  const { endpoints, first } = await startCluster(t)
  const etcd = { endpoints }
  const raw = createRawClient(t, first.clientUrl)
  const dryRun = await buildJoin('a', {}, `${MEMBERS}/dry-run`)

  await t.test('leaves the application\'s routes, errors, parsers, limits and decorators alone', async t => {
    const { app } = await embed(t, { etcd, authenticate: () => CONTROLLER })
    const seen = new Set<unknown>()
    app.addHook('onSend', async ({ server }) => { seen.add(server.getDecorator('cluster')) })
    await awaitReady(app)
    for (let count = 0; count <= APP_LIMIT; count++) t.match(await app.inject(dryRun), { statusCode: 200 })
    const echo = { method: 'POST', url: '/echo?any=1', body: { a: 1 } } as const
    const echoed = await app.inject(echo)
    t.same(echoed.json(), { data: { result: { body: { text: '{"a":1}' } } } })
    t.notOk(echoed.headers['content-security-policy'])
    for (let count = 1; count < APP_LIMIT; count++) await app.inject(echo)
    t.match(await app.inject(echo), { statusCode: 429, body: /theirs/ })
    for (const path of ['/nowhere', '/metrics', '/v1beta1/tokens', '/v1beta1/ca', '/docs']) {
      t.match(await app.inject(PREFIX + path), { statusCode: 404, body: /theirs/ }, path)
    }
    t.same([...seen], ['their cluster'])
    t.notOk(app.hasDecorator('joinServices'))
    t.same(Object.keys(app.swagger().paths ?? {}), ['/echo', `${PREFIX}/`])
  })

  await t.test('keeps its own validation, body limit and formats', async t => {
    const { app } = await embed(t, { etcd, authenticate: () => CONTROLLER })
    await awaitReady(app)
    t.match((await app.inject(dryRun)).json(), { verdict: 'admit' })
    t.match((await app.inject(await buildJoin('a', { node: 1 }))).json(), { reason: 'BadRequest', detail: /\/node/ })
    t.match((await app.inject(await buildJoin('a', { pad: 'x'.repeat(20_000) }))).json(), { reason: 'PayloadTooLarge' })
  })

  await t.test('refuses plain HTTP from another host, except for the probes', async t => {
    const { app } = await embed(t, { etcd, authenticate: () => CONTROLLER })
    await awaitReady(app)
    const remoteAddress = '192.0.2.1'
    const forged = { ...dryRun, remoteAddress, headers: { 'x-forwarded-proto': 'https' } }
    t.match(await app.inject(forged), { statusCode: 400, body: /requires HTTPS/ })
    t.match(await app.inject({ url: `${PREFIX}/readyz`, remoteAddress }), { statusCode: 200 })
    const proxied = fastify({ trustProxy: remoteAddress })
    t.teardown(async () => proxied.close())
    await proxied.register(joinApi, { prefix: PREFIX, etcd, authenticate: () => CONTROLLER })
    await awaitReady(proxied)
    t.match(await proxied.inject(forged), { statusCode: 200 })
  })

  await t.test('grants only what authenticate returns', async t => {
    let authenticate: (request: FastifyRequest) => unknown = () => { throw new Error('called for a probe') }
    const { app, log } = await embed(t, { etcd, authenticate: request => authenticate(request) as Caller })
    await awaitReady(app)
    t.notMatch(log.join(), /called for a probe/)
    const fail = (fields: object) => () => { throw Object.assign(new Error('s3cret'), fields) }
    for (const [result, status, reason] of [
      [() => undefined, 401, 'Unauthorized'],
      [() => null, 401, 'Unauthorized'],
      [fail({ statusCode: 401 }), 401, 'Unauthorized'],
      [fail({}), 503, 'TokenStoreUnavailable'],
      [() => true, 503, 'TokenStoreUnavailable'],
      [() => ({ role: 'controller' }), 503, 'TokenStoreUnavailable'],
      [() => ({ id: 'a\nb', role: 'controller' }), 503, 'TokenStoreUnavailable'],
      [() => ({ id: '1f', role: 'member' }), 503, 'TokenStoreUnavailable'],
      [() => ({ id: 7, role: 'viewer' }), 403, 'WrongRole'],
      [() => ({ ...CONTROLLER, node: 'b' }), 403, 'WrongNode']
    ] as const) {
      authenticate = result
      const response = await app.inject(dryRun)
      t.match(response.json(), { status, reason }, String(result))
      t.notMatch(response.body, /s3cret/)
    }
    t.match(log.join(), /s3cret.*authenticate failed/)
    authenticate = () => ({ ...CONTROLLER, caKeys: true })
    t.match((await app.inject(dryRun)).json(), { caKeys: false })
    authenticate = () => ({ id: 7, role: 'viewer' })
    t.match((await app.inject(MEMBERS)).json(), { members: [{ name: 'm1' }] })
  })

  await t.test('asks authenticate about a key in the format of a member\'s secret', async t => {
    const key = `Bearer 42.${SECRET}`
    const { app } = await embed(t, {
      etcd, authenticate: ({ headers }) => headers.authorization === key ? { id: 42, role: 'admin' } : undefined
    })
    await awaitReady(app)
    const send = async (method: 'GET' | 'DELETE', url: string, authorization = key) => {
      return app.inject({ method, url, headers: { authorization } })
    }
    t.match(await send('GET', MEMBERS), { statusCode: 200 })
    t.match(await send('DELETE', `${MEMBERS}/1`), { statusCode: 404 })
    t.match(await send('GET', MEMBERS, `Bearer 43.${SECRET}`), { statusCode: 401, body: /not accepted/ })
  })

  await t.test('tells a former member so, even if authenticate would accept its host', async t => {
    const { app } = await embed(t, { etcd, authenticate: () => CONTROLLER })
    await awaitReady(app)
    const headers = { authorization: `Bearer 42.${SECRET}` }
    const refusal = { statusCode: 401, body: /evicted or removed/ }
    t.match(await app.inject({ method: 'DELETE', url: `${MEMBERS}/42`, headers }), refusal)
    const url = `${PREFIX}/v1beta1/certificates`
    t.match(await app.inject({ method: 'POST', url, headers, body: { request: 'a' } }), refusal)
  })

  await t.test('runs after the application\'s hooks, whose refusals it leaves to the application', async t => {
    const app = await createForeignApp()
    t.teardown(async () => app.close())
    app.addHook('preHandler', async request => {
      if (request.headers.cookie === undefined) throw Object.assign(new Error('log in'), { statusCode: 401 })
      request.setDecorator('user', CONTROLLER)
    })
    await app.register(joinApi, { prefix: PREFIX, etcd, authenticate: request => request.getDecorator<Caller>('user') })
    await awaitReady(app)
    t.match(await app.inject(dryRun), { statusCode: 401, body: /theirs.*log in/ })
    t.match(await app.inject({ ...dryRun, headers: { cookie: 'a' } }), { statusCode: 200 })
  })

  await t.test('adds no member for a caller that has lost its access meanwhile', async t => {
    const results = [CONTROLLER]
    const { app } = await embed(t, { etcd, authenticate: () => results.shift() })
    await awaitReady(app)
    t.match(await app.inject(await buildJoin('a')), { statusCode: 403 })
    t.equal((await raw.list(true)).length, 1)
  })

  await t.test('keeps its files in dataDir, which only one registration can use', async t => {
    const dataDir = await temporaryDirectory(t)
    await embed(t, { etcd, dataDir })
    await until('the roster is saved', async () => (await readdir(dataDir)).includes('roster.json'))
    await t.rejects(async () => fastify().register(joinApi, { etcd, dataDir }), {
      code: 'DataDirInUse', message: /a different --data-dir$/
    })
  })

  await t.test('two registrations share the lock, and a close completes the held requests', async t => {
    const app = await createForeignApp({ forceCloseConnections: true })
    t.teardown(async () => app.close())
    await app.register(joinApi, { prefix: PREFIX, etcd, authenticate: () => CONTROLLER })
    await app.register(joinApi, { etcd })
    const url = await app.listen({ host: '127.0.0.1', port: 0 })
    t.match(await app.inject(await buildJoin('a', {}, MEMBERS_PATH)), { statusCode: 401 }, 'the default is tokens')
    const join = await buildJoin('a', { memberSecret: SECRET })
    const { memberId } = await until('a is admitted', async () => {
      const response = await app.inject(join)
      return response.statusCode === 200 && response.json<{ memberId: string }>()
    })
    const { body } = await buildJoin('b')
    const held = fetch(url + MEMBERS, { method: 'POST', headers: { prefer: 'wait=60' }, body: JSON.stringify(body) })
    const listKeys = async (): Promise<string[]> => raw.client.getAll().prefix('/lockkeeper/').keys()
    await until('b is queued', async () => (await listKeys()).some(key => key.includes('/queue/')))
    const headers = { authorization: `Bearer ${memberId}.${SECRET}` }
    t.match(await app.inject({ method: 'DELETE', url: `${MEMBERS_PATH}/1`, headers }), { statusCode: 404 },
      'the other registration knows the member\'s secret')

    await app.close()
    const response = await held
    t.match([response.status, await response.json()], [503, { reason: 'JoinInProgress' }])
  })
})
