import { once } from 'node:events'
import t from 'tap'
import { MAX_VIEW_AGE_MS } from '../../../src/admission/view.ts'
import { createTestApp } from '../../support/app.ts'
import { PAUSE_PATH } from '../support/requests.ts'

t.test('the event stream sends a snapshot, then changes, and ends on shutdown', async t => {
  const { app, authorize } = await createTestApp(t)
  const admin = await authorize({ role: 'admin' })
  const response = await app.inject({ url: '/page', headers: admin, payloadAsStream: true })
  t.match(response.headers, { 'content-type': 'text/event-stream' })
  let output = ''
  for await (const chunk of response.stream()) {
    // The first chunk is the full snapshot, and a later one contains only the change.
    if (output === '') {
      await app.inject({ method: 'PUT', url: PAUSE_PATH, headers: admin, payload: { reason: 'an upgrade' } })
    } else if (String(chunk).includes('an upgrade')) {
      // Awaiting this would deadlock, because close() waits for the stream to end.
      void app.close()
    }
    output += String(chunk)
  }
  t.match(output.split('\n\n'), [
    /^event: summary\ndata: .*Ready to admit/,
    /^event: members\ndata: .*m1/,
    /^event: admission\n/,
    /^event: history\n/,
    /^event: servers\n/,
    /^event: page-heartbeat\ndata: .*"current":\["summary","members","admission","history","servers"\]/
  ])
  t.match(output.slice(output.indexOf('page-heartbeat')), /event: summary\ndata: .*an upgrade/)
  t.equal(output.match(/event: members/g)?.length, 1)
})

t.test('a view that is too old is not sent, and the heartbeat says so', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize({ role: 'viewer' })
  app.joinServices.admission.views.ageMs = () => MAX_VIEW_AGE_MS + 1
  const response = await app.inject({ url: '/page', headers, payloadAsStream: true })
  const [chunk] = await once(response.stream(), 'data') as [Buffer]
  t.match(String(chunk).split('\n\n'), [/^event: summary\ndata: .*status unknown/, /"current":\["summary"\]/])
})

t.test('limits each token to 100 event streams', async t => {
  const { app, authorize } = await createTestApp(t)
  const [token, other] = [await authorize({ role: 'viewer' }), await authorize({ role: 'viewer' })]
  const open = async (headers: Record<string, string>) =>
    app.inject({ url: '/page', headers, payloadAsStream: true })
  const streams = await Promise.all(Array.from({ length: 100 }, async () => open(token)))
  t.ok(streams.every(({ statusCode }) => statusCode === 200))
  t.match(await open(token), { statusCode: 429, headers: { 'retry-after': '10' } })
  t.match(await open(other), { statusCode: 200 })
})

t.test('HEAD opens no event stream', async t => {
  const { app, authorize } = await createTestApp(t)
  t.match(await app.inject({ method: 'HEAD', url: '/page', headers: await authorize({ role: 'viewer' }) }),
    { statusCode: 405 })
})
