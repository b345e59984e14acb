import t from 'tap'
import { fail } from '../../../src/admission/ports.ts'
import { hexId, memberIdFromHex } from '../../../src/admission/rules/types.ts'
import { decodeJoinToken, encodeJoinToken } from '../../../src/tokens/join-token.ts'
import { createTestApp } from '../../support/app.ts'
import { markStarted } from '../../support/fake-cluster.ts'
import { fakePeerUrl, policy, voter } from '../../support/views.ts'

const MEMBERS = '/v1beta1/etcd/members'
const PAUSE = '/v1beta1/admission/pause'
const caFiles = { readClusterCa: async () => ({ key: 'k', cert: 'c', saKey: 's', saPub: 'p' }) }

/** What a node sends to join. */
function joinRequest (node: string, headers: Record<string, string>) {
  return { method: 'POST', url: MEMBERS, headers, payload: { node, peerAddress: fakePeerUrl(node) } } as const
}

t.test('k0s\'s order of checks: path, method, token', async t => {
  const { app } = await createTestApp(t)
  t.equal((await app.inject({ url: '/nothing' })).statusCode, 404)
  t.match(await app.inject({ method: 'PUT', url: MEMBERS }), { statusCode: 405, headers: { allow: /POST/ } })
  t.match(await app.inject({ url: '/v1beta1/ca', headers: { accept: 'application/json' } }), {
    statusCode: 401,
    body: 'go away',
    headers: { 'content-type': /^text\/plain/, 'www-authenticate': 'Bearer' }
  })
  t.equal((await app.inject({ url: '/%zz' })).statusCode, 400)
})

t.test('a k0s client gets the reason as a line of text, everybody else as problem+json', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize()
  const ask = async (accept: string): Promise<string | undefined> =>
    (await app.inject({ url: '/v1beta1/ca', headers: { ...headers, accept } })).headers['content-type']?.toString()
  t.match(await ask('application/json'), /^text\/plain/)
  for (const accept of ['*/*', 'application/*', 'application/problem+json']) {
    t.match(await ask(accept), /^application\/problem\+json/)
  }
})

t.test('the cluster\'s CA is handed out in base64, as Go writes it', async t => {
  const { app, authorize } = await createTestApp(t, caFiles)
  const answer = await app.inject({ url: '/v1beta1/ca', headers: await authorize({ caKeys: true }) })
  t.same(answer.json(), { key: 'aw==', cert: 'Yw==', saKey: 'cw==', saPub: 'cA==' })
})

t.test('nor while a joiner would be refused for longer than it waits: old k0s takes it for a membership', async t => {
  const { app, authorize, deps: world } = await createTestApp(t, caFiles)
  const [headers, admin] = [await authorize({ caKeys: true }), await authorize({ role: 'admin' })]
  const ask = async (): Promise<number> => (await app.inject({ url: '/v1beta1/ca', headers })).statusCode
  await app.inject(joinRequest('a', headers))
  t.equal(await ask(), 200, 'while another one is joining')
  await app.inject({ method: 'PUT', url: PAUSE, headers: admin })
  await world.clock.advance(2_000)
  t.match(await app.inject({ url: '/v1beta1/ca', headers: { ...headers, accept: 'application/json' } }), {
    statusCode: 503,
    headers: { 'retry-after': '2' },
    body: /^Paused: /
  })
  await app.inject({ method: 'DELETE', url: PAUSE, headers: admin })
  world.members = ['m1', 'm2', 'm3'].map(name => voter(name))
  world.peerPorts.set(voter('m3').id, 'unreachable')
  await world.clock.advance(policy.replaceAfterMs + 3_000)
  t.equal(await ask(), 503, 'while a voter is down')
  world.hosts.set('m3.example', '127.0.0.1')
  t.equal(await ask(), 200, 'but for that very one, which may have lost its data')
})

t.test('viewers see members and admission; controllers do not', async t => {
  const { app, deps: world, authorize } = await createTestApp(t)
  const viewer = await authorize({ role: 'viewer' })
  const get = async (url: string) => app.inject({ url, headers: viewer })
  const list = (await get(MEMBERS)).json<{ members: Array<{ id: string }> }>()
  t.match(list, {
    members: [{ name: 'm1', role: 'voter', started: true, health: 'reachable' }],
    quorum: 1,
    failureTolerance: 0,
    stale: false
  })
  t.match((await get(`${MEMBERS}/${list.members[0]!.id}`)).json(), { name: 'm1' })
  t.equal((await get(`${MEMBERS}/1`)).statusCode, 404)
  t.match((await get('/v1beta1/admission')).json(), { lock: null, queue: [], pause: null, estimate: { retryAfter: 1 } })
  t.equal((await app.inject({ url: '/v1beta1/admission', headers: await authorize() })).statusCode, 403)
  world.noQuorum = true
  await world.clock.advance(8_000)
  t.match((await get(MEMBERS)).json(), { stale: true })
})

t.test('admins remove members; a controller only the one its token let in, before that has started', async t => {
  const { app, deps: world, authorize } = await createTestApp(t)
  const [admin, joiner, other] = [await authorize({ role: 'admin' }), await authorize(), await authorize()]
  const join = async (): Promise<string> => {
    const answer = await app.inject(joinRequest('m2', { ...joiner, prefer: 'wait=30' }))
    return answer.json<{ memberId: string }>().memberId
  }
  const remove = async (id: string, headers: Record<string, string>): Promise<number> =>
    (await app.inject({ method: 'DELETE', url: `${MEMBERS}/${id}`, headers })).statusCode
  const [first] = world.members
  t.equal(await remove('1', admin), 404)
  t.equal(await remove(hexId(first!.id), admin), 409, 'the last voter')
  t.equal(await remove(hexId(first!.id), joiner), 403)
  const id = await join()
  t.equal(await remove(id, other), 403)
  t.equal(await remove(id, { ...joiner, prefer: 'wait=30' }), 204)
  t.same(world.members, [first])
  const again = await join()
  markStarted(world, memberIdFromHex(again)!, 'm2')
  await world.clock.advance(2_000)
  t.equal(await remove(again, joiner), 403, 'it has started')
  t.equal(await remove(again, { ...admin, prefer: 'wait=30' }), 204)
})

t.test('readyz tells whether etcd has a quorum, livez only of the process', async t => {
  const { app, deps: world } = await createTestApp(t)
  t.equal((await app.inject({ url: '/readyz' })).body, 'ok')
  world.noQuorum = true
  await world.clock.advance(8_000)
  t.match(await app.inject({ url: '/readyz' }), { statusCode: 503, body: /\[-\]etcd failed: etcd has no quorum/ })
  t.equal((await app.inject({ url: '/livez' })).statusCode, 200)
})

t.test('an admin pauses admission for everybody, and ends it', async t => {
  const { app, deps: world, authorize } = await createTestApp(t)
  const admin = await authorize({ role: 'admin' })
  const viewer = await authorize({ role: 'viewer' })
  const join = joinRequest('m2', await authorize())
  t.equal((await app.inject({ method: 'PUT', url: PAUSE, headers: viewer, payload: {} })).statusCode, 403)
  const paused = await app.inject({ method: 'PUT', url: PAUSE, headers: admin, payload: { message: 'an upgrade' } })
  t.match(paused.json(), { user: /^token /, reason: 'an upgrade' })
  await world.clock.advance(2_000)
  t.match((await app.inject(join)).json(), { reason: 'Paused', detail: /an upgrade/ })
  t.match((await app.inject({ url: '/v1beta1/admission', headers: viewer })).json(), {
    pause: { message: 'an upgrade' },
    blocker: { reason: 'Paused', remediation: /lockkeeper resume/ }
  })
  t.equal((await app.inject({ method: 'DELETE', url: PAUSE, headers: admin })).statusCode, 204)
  await world.clock.advance(2_000)
  t.equal((await app.inject(join)).statusCode, 200)
  t.equal((await app.inject({ method: 'PUT', url: PAUSE, headers: admin })).statusCode, 200, 'no reason need be given')
})

t.test('the live stream tells what the GETs answer, again when it has changed, and ends with the server', async t => {
  const { app, authorize } = await createTestApp(t)
  const admin = await authorize({ role: 'admin' })
  const answer = await app.inject({ url: '/v1beta1/admission/events', headers: admin, payloadAsStream: true })
  t.match(answer.headers, { 'content-type': 'text/event-stream' })
  let told = ''
  for await (const chunk of answer.stream()) {
    // The first chunk has everything, the second only what is new.
    if (told === '') await app.inject({ method: 'PUT', url: PAUSE, headers: admin, payload: { message: 'an upgrade' } })
    // Not awaited: closing waits for this very stream to end.
    else void app.close()
    told += String(chunk)
  }
  t.match(told.split('\n\n'), [
    /^event: trouble\ndata: null$/,
    /^event: members\ndata: .*"m1"/,
    /^event: admission\ndata: .*"pause":null/,
    /^event: history\ndata: {"joins":\[\]}$/,
    /^event: admission\ndata: .*an upgrade/
  ])
})

t.test('Prometheus gets what is known, and nothing for what is not', async t => {
  const { app, deps: world, authorize } = await createTestApp(t)
  const [viewer, controller] = [await authorize({ role: 'viewer' }), await authorize()]
  const scrape = async (): Promise<string> => (await app.inject({ url: '/metrics', headers: viewer })).body
  t.equal((await app.inject({ url: '/metrics' })).statusCode, 401)
  t.equal((await app.inject(joinRequest('m2', controller))).statusCode, 200)
  await world.clock.advance(2_000)
  const text = await scrape()
  const lines = [
    'lockkeeper_ready 1',
    'lockkeeper_failure_tolerance 0',
    'lockkeeper_members{role="voter",health="reachable"} 1',
    'lockkeeper_members{role="learner",health="unstarted"} 1',
    'lockkeeper_join_request_duration_seconds_count{reason="admitted"} 1'
  ]
  for (const line of lines) t.ok(text.includes(`${line}\n`), line)
  // Metrics matter most while etcd does not answer.
  world.noQuorum = true
  world.store.injectFaults(() => fail('ambiguous', 'no answer'))
  await world.clock.advance(60_000)
  t.match(await scrape(), /lockkeeper_ready 0\n/)
})

t.test('no answer and no line of the log has a secret in it', async t => {
  const { app, deps: world, authorize, log } = await createTestApp(t)
  const tokens = await Promise.all((['controller', 'viewer', 'admin'] as const).map(async role => authorize({ role })))
  const stranger = { authorization: 'Bearer abcdef.0123456789abcdef' }
  const document = await app.inject({ url: '/openapi.json' })
  const { paths } = document.json<{ paths: Record<string, Record<string, unknown>> }>()
  let told = ''
  for (const headers of [...tokens, stranger]) {
    const answer = await app.inject(joinRequest('m2', headers))
    // A joiner that is let in gets etcd's CA, with its key.
    if (answer.statusCode !== 200) told += answer.body
    await world.clock.advance(2_000)
    for (const [path, { get }] of Object.entries(paths)) {
      if (get === undefined || path.endsWith('events')) continue
      told += (await app.inject({ url: `${path}?token=${headers.authorization}`, headers })).body
    }
  }
  told += log.join('\n')
  t.match(told, /lockkeeper_members.*"msg":"answered"/s)
  for (const { authorization } of [...tokens, stranger]) t.notOk(told.includes(authorization.split('.')[1] ?? '?'))
  t.notMatch(told, /PRIVATE KEY/)
})

t.test('a token in a path is not logged, whatever is at that path', async t => {
  const { app, authorize, log } = await createTestApp(t)
  const headers = await authorize({ role: 'admin' })
  const token = 'abcdef.0123456789abcdef'
  const joinToken = encodeJoinToken({ server: 'https://127.0.0.1:9443', ca: 'ca', bearer: token })
  for (const secret of [token, `%2f${token.replace('.', '%2e')}`, joinToken, encodeURIComponent(joinToken)]) {
    await app.inject({ method: 'DELETE', url: `/v1beta1/tokens/${secret}`, headers })
    await app.inject({ url: `/nothing/${secret}/more`, headers })
  }
  const told = log.join('\n')
  t.match(told, /"path":"\/v1beta1\/tokens\/abcdef\.\[secret\]".*there is no GET \/nothing\/abcdef/s)
  t.notMatch(told, /0123456789abcdef/)
  t.notOk(told.includes(joinToken.slice(4, 24)))
})

t.test('no answer is kept, sniffed or framed, whatever it is', async t => {
  const { app, authorize } = await createTestApp(t, caFiles)
  const headers = await authorize()
  const pages = ['/', '/docs/', '/docs/swagger-ui.css']
  const urls = [...pages, '/openapi.json', '/v1beta1/ca', '/v1beta1/tokens', '/livez', '/nothing', '/%zz']
  const answers = urls.map(async url => [url, await app.inject({ url, headers })] as const)
  answers.push(app.inject(joinRequest('m2', headers)).then(answer => ['a join', answer]))
  for (const [url, answer] of await Promise.all(answers)) {
    t.match(answer.headers, {
      'cache-control': 'no-store',
      'content-security-policy': /^default-src 'none'.*frame-ancestors 'none'/,
      'referrer-policy': 'no-referrer',
      'x-content-type-options': 'nosniff'
    }, url)
  }
})

t.test('an admin makes, lists and revokes tokens from afar', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize({ role: 'admin' })
  const url = '/v1beta1/tokens'
  const answer = await app.inject({ method: 'POST', url, headers, payload: { ttl: '30m', node: 'm2', uses: 1 } })
  const made = answer.json<{ id: string, token: string, joinToken: string }>()
  t.match(decodeJoinToken(made.joinToken), { ok: true, token: { bearer: made.token } })
  const { tokens } = (await app.inject({ url, headers })).json<{ tokens: Array<{ id: string }> }>()
  t.match(tokens.find(({ id }) => id === made.id), { role: 'controller', node: 'm2', uses: 1, used: 0 })
  const refused = await app.inject({ method: 'POST', url, headers, payload: { ttl: '30' } })
  t.match(refused.json(), { reason: 'BadRequest', detail: /ttl: "30" has no unit/ })
  t.equal((await app.inject({ url, headers: { authorization: `Bearer ${made.token}` } })).statusCode, 403)
  t.equal((await app.inject({ method: 'DELETE', url: `${url}/${made.id}`, headers })).statusCode, 204)
  t.equal((await app.inject({ method: 'DELETE', url: `${url}/${made.id}`, headers })).statusCode, 404)
})

t.test('a token can open a hundred live streams, and another one its own', async t => {
  const { app, authorize } = await createTestApp(t)
  const [mine, other] = [await authorize({ role: 'viewer' }), await authorize({ role: 'viewer' })]
  const open = async (headers: Record<string, string>) =>
    app.inject({ url: '/v1beta1/admission/events', headers, payloadAsStream: true })
  const streams = await Promise.all(Array.from({ length: 100 }, async () => open(mine)))
  t.ok(streams.every(({ statusCode }) => statusCode === 200))
  t.match(await open(mine), { statusCode: 429, headers: { 'retry-after': '10' } })
  t.match(await open(other), { statusCode: 200 })
})
