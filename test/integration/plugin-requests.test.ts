/** Tests `lockkeeper/fastify` with an application's logger, protocol and timeout. The `library` suite has its hooks. */
import { once } from 'node:events'
import { connect, constants } from 'node:http2'
import type { Http2ServerRequest } from 'node:http2'
import fastify from 'fastify'
import type { FastifyInstance } from 'fastify'
import { Registry } from 'prom-client'
import t from 'tap'
import { joinApi } from '../../src/fastify.ts'
import { awaitReady, buildJoin, CONTROLLER, MEMBERS } from '../support/embedded.ts'
import { startCluster } from '../support/etcd.ts'
import { PREFIX } from '../support/foreign-app.ts'
import { createRawClient } from '../support/raw-client.ts'
import { until } from '../support/until.ts'

const { endpoints, first } = await startCluster(t)
const raw = createRawClient(t, first.clientUrl)
const etcd = { endpoints }
const dryRun = await buildJoin('a', {}, `${MEMBERS}/dry-run`)
const authenticate = () => CONTROLLER

await t.test('keeps the bindings of the request\'s logger, and obeys the options of register', async t => {
  const log: string[] = []
  const app = fastify({ logger: { level: 'error', stream: { write: (line: string) => log.push(line) } } })
  t.teardown(async () => app.close())
  app.setChildLoggerFactory((logger, bindings, options) => logger.child({ ...bindings, traceId: 'a' }, options))
  app.addHook('onRequest', async request => { request.log = request.log.child({ tenant: 'b' }) })
  app.addHook('onSend', async request => { request.log.info('sending') })
  await app.register(joinApi, { prefix: PREFIX, logLevel: 'info', etcd, authenticate })
  await awaitReady(app)
  await app.inject(dryRun)
  const record: unknown = JSON.parse(log.findLast(line => line.includes('sending')) ?? '')
  t.match(record, { reqId: /^req-/, traceId: 'a', tenant: 'b', node: 'a' })
})

await t.test('adds no member for a joiner that leaves an HTTP/2 stream during authenticate', async t => {
  const app = fastify({ http2: true })
  const metrics = new Registry()
  t.teardown(async () => app.close())
  let leave = (): void => undefined
  await app.register(joinApi, {
    prefix: PREFIX,
    etcd,
    metrics,
    async authenticate (request) {
      const { stream } = request.raw as unknown as Http2ServerRequest
      leave()
      if (!stream.destroyed) await once(stream, 'close')
      return CONTROLLER
    }
  })
  await awaitReady(app as unknown as FastifyInstance)
  const session = connect(await app.listen({ host: '127.0.0.1', port: 0 }))
  const stream = session.request({ ':method': 'POST', ':path': MEMBERS })
  leave = () => { stream.close(constants.NGHTTP2_CANCEL) }
  stream.end(JSON.stringify((await buildJoin('a')).body))
  await until('the join has ended', async () => (await metrics.metrics()).includes('outcome="disconnected"'))
  session.close()
  await app.close()
  t.equal((await raw.list(true)).length, 1)
})

await t.test('stops holding a join to which the application\'s handlerTimeout has responded', async t => {
  const app = fastify({ handlerTimeout: 300 })
  const metrics = new Registry()
  t.teardown(async () => app.close())
  await app.register(joinApi, { prefix: PREFIX, etcd, metrics, authenticate })
  await awaitReady(app)
  await app.lockkeeper.pause()
  const body = JSON.stringify((await buildJoin('a')).body)
  const response = await app.inject({ method: 'POST', url: MEMBERS, headers: { prefer: 'wait=60' }, body })
  t.match(response, { statusCode: 503, body: /FST_ERR_HANDLER_TIMEOUT/ })
  await until('the join has ended', async () => (await metrics.metrics()).includes('outcome="disconnected"'))
  t.notMatch(await metrics.metrics(), 'outcome="admitted"')
})
