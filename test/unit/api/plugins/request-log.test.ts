import t from 'tap'
import { encodeJoinToken } from '../../../../src/api/tokens/join-token.ts'
import { createTestApp, WORKER_TOKEN } from '../../../support/app.ts'
import { buildJoinRequest, MEMBERS_PATH, splitToken, UNKNOWN_TOKEN } from '../../support/requests.ts'

t.test('logs the token ID but not the secret', async t => {
  const { app, authorize, log } = await createTestApp(t)
  const headers = await authorize()
  const { id, secret } = splitToken(headers)
  await app.inject({ ...buildJoinRequest('n', headers), url: `${MEMBERS_PATH}?token=${id}.${secret}` })
  await app.inject({ url: '/v1beta1/ca', headers })
  t.ok(log.length >= 2)
  t.notMatch(log.join(''), secret)
  t.match(log.join(''), id, 'the token ID is logged')
})

t.test('logs a join request with its request ID and its joiner', async t => {
  const { app, authorize, log } = await createTestApp(t)
  await app.inject(buildJoinRequest('n', { ...await authorize(), 'x-request-id': 'trace-1' }))
  const records = log.map(line => JSON.parse(line) as Record<string, unknown>)
  t.match(records.filter(({ reqId }) => reqId === 'trace-1'), [{ path: MEMBERS_PATH, node: 'n', peerUrl: String }])
})

t.test('keeps secrets out of responses and the log on every GET route', async t => {
  const { app, cluster, authorize, log } = await createTestApp(t)
  const tokens = await Promise.all((['controller', 'viewer', 'admin'] as const).map(async role => authorize({ role })))
  const document = await app.inject({ url: '/openapi.json' })
  const { paths } = document.json<{ paths: Record<string, Record<string, unknown>> }>()
  let output = ''
  for (const headers of [...tokens, UNKNOWN_TOKEN]) {
    const response = await app.inject(buildJoinRequest('m2', headers))
    // Skip successful joins, which may legitimately include the etcd CA key.
    if (response.statusCode !== 200) output += response.body
    await cluster.clock.advance(2_000)
    for (const [path, { get }] of Object.entries(paths)) {
      if (get === undefined || path.endsWith('events')) continue
      output += (await app.inject({ url: `${path}?token=${headers.authorization}`, headers })).body
    }
  }
  output += log.join('\n')
  t.match(output, /lockkeeper_members.*"msg":"request completed"/s)
  for (const token of [...tokens, UNKNOWN_TOKEN]) t.notOk(output.includes(splitToken(token).secret))
  t.notMatch(output, /PRIVATE KEY/)
})

t.test('redacts a member token in the request path', async t => {
  const { app, log } = await createTestApp(t)
  const secret = 's'.repeat(32)
  await app.inject({ url: `/8e9e05c52164694d.${secret}` })
  t.match(log.join(''), '8e9e05c52164694d.[secret]')
  t.notMatch(log.join(''), secret)
})

t.test('redacts tokens in the request path, including on unknown routes', async t => {
  const { app, authorize, log } = await createTestApp(t)
  const headers = await authorize({ role: 'admin' })
  const token = 'abcdef.0123456789abcdef'
  const joinToken = encodeJoinToken({ server: 'https://127.0.0.1:9443', ca: 'ca', bearer: token })
  for (const secret of [token, `%2f${token.replace('.', '%2e')}`, joinToken, encodeURIComponent(joinToken)]) {
    await app.inject({ method: 'DELETE', url: `/v1beta1/tokens/${secret}`, headers })
    await app.inject({ url: `/nothing/${secret}/more`, headers })
  }
  const output = log.join('\n')
  t.match(output, /"path":"\/v1beta1\/tokens\/abcdef\.\[secret\]".*GET \/nothing\/abcdef/s)
  t.notMatch(output, /0123456789abcdef/)
  t.notOk(output.includes(joinToken.slice(4, 24)))
})

t.test('callers without a token cannot fill the log, or keep a joiner out of it', async t => {
  const { app, authorize, log } = await createTestApp(t)
  const url = `/${'"'.repeat(5_000)}`
  for (let index = 0; index < 200; index++) await app.inject({ url, remoteAddress: `10.0.0.${index}` })
  await app.inject(buildJoinRequest('n', await authorize()))
  const lines = log.filter(line => (JSON.parse(line) as { level: number }).level >= 30)
  t.equal(lines.filter(line => line.includes('"status":404')).length, 120)
  t.ok(lines.every(line => line.length < 3_000))
  t.match(lines.slice(120).join(''), /request-log-limited.*"status":200/s)
})

t.test('a worker\'s token does not lift the limit on the log', async t => {
  const { app, log } = await createTestApp(t)
  for (let index = 0; index < 200; index++) await app.inject(buildJoinRequest('n', WORKER_TOKEN))
  const records = log.map(line => JSON.parse(line) as { level: number, reason?: string })
  t.equal(records.filter(({ level, reason }) => level >= 30 && reason === 'WrongRole').length, 120)
})

t.test('redacts a status link whose # is encoded', async t => {
  const { app, log } = await createTestApp(t)
  await app.inject({ url: '/%23abcdef.0123456789abcdef' })
  t.match(log.join(''), '/%23abcdef.[secret]')
  t.notMatch(log.join(''), '0123456789abcdef')
})

t.test('logs valid JSON for a query with a newline and many letters', async t => {
  const { app, authorize, log } = await createTestApp(t)
  await app.inject({ ...buildJoinRequest('n', await authorize()), url: `${MEMBERS_PATH}?%0A${'a'.repeat(200)}` })
  t.match(log.map(line => JSON.parse(line) as unknown), [{ detail: 'unknown query parameter: \n[secret]' }])
})
