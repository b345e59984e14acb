import { once } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import fastify from 'fastify'
import t from 'tap'
import { listenAndAnnounce } from '../../../src/server/listen.ts'

t.test('a server responds only once it has been announced', async t => {
  const app = fastify({ forceCloseConnections: true })
  t.teardown(async () => app.close())
  let isAnnounced = false
  app.get('/', async () => ({ isAnnounced }))

  let response: Promise<Response> | undefined
  await listenAndAnnounce(app, { port: 0, host: '127.0.0.1' }, async () => {
    response = fetch(app.listeningOrigin)
    await once(app.server, 'request')
    await setImmediate()
    isAnnounced = true
  })
  t.same(await (await response!).json(), { isAnnounced: true })
})

t.test('the caller reports the start before an early request gets its response', async t => {
  const app = fastify({ forceCloseConnections: true })
  t.teardown(async () => app.close())
  let isReported = false
  app.get('/', async () => ({ isReported }))

  let response: Promise<Response> | undefined
  await listenAndAnnounce(app, { port: 0, host: '127.0.0.1' }, async () => {
    response = fetch(app.listeningOrigin)
    await once(app.server, 'request')
  })
  // The command that prints the banner is several async functions away.
  for (let depth = 0; depth < 20; depth++) await Promise.resolve()
  isReported = true
  t.same(await (await response!).json(), { isReported: true })
})

t.test('a failed announcement is reported only to the caller', async t => {
  const app = fastify()
  t.teardown(async () => app.close())
  const announce = async (): Promise<void> => { throw new Error('the disk is full') }
  await t.rejects(listenAndAnnounce(app, { port: 0, host: '127.0.0.1' }, announce), /the disk is full/)
  // An unhandled rejection would fail the test here.
  await setImmediate()
})
