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
