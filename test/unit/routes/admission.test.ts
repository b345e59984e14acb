import t from 'tap'
import { createTestApp } from '../../support/app.ts'
import { buildJoinRequest, PAUSE_PATH } from '../../support/requests.ts'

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

t.test('the event stream sends a snapshot, then changes, and ends on shutdown', async t => {
  const { app, authorize } = await createTestApp(t)
  const admin = await authorize({ role: 'admin' })
  const response = await app.inject({ url: '/v1beta1/admission/events', headers: admin, payloadAsStream: true })
  t.match(response.headers, { 'content-type': 'text/event-stream' })
  let output = ''
  for await (const chunk of response.stream()) {
    // The first chunk is the full snapshot, and the second contains only the change.
    if (output === '') {
      await app.inject({ method: 'PUT', url: PAUSE_PATH, headers: admin, payload: { reason: 'an upgrade' } })
    } else {
      // Awaiting this would deadlock, because close() waits for the stream to end.
      void app.close()
    }
    output += String(chunk)
  }
  t.match(output.split('\n\n'), [
    /^event: unavailable\ndata: null$/,
    /^event: members\ndata: .*"m1"/,
    /^event: admission\ndata: .*"pause":null/,
    /^event: history\ndata: {"joins":\[\]}$/,
    /^event: admission\ndata: .*an upgrade/
  ])
})

t.test('limits each token to 100 event streams', async t => {
  const { app, authorize } = await createTestApp(t)
  const [token, other] = [await authorize({ role: 'viewer' }), await authorize({ role: 'viewer' })]
  const open = async (headers: Record<string, string>) =>
    app.inject({ url: '/v1beta1/admission/events', headers, payloadAsStream: true })
  const streams = await Promise.all(Array.from({ length: 100 }, async () => open(token)))
  t.ok(streams.every(({ statusCode }) => statusCode === 200))
  t.match(await open(token), { statusCode: 429, headers: { 'retry-after': '10' } })
  t.match(await open(other), { statusCode: 200 })
})
