import { once } from 'node:events'
import type { AddressInfo, Socket } from 'node:net'
import type { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { connect } from 'node:tls'
import type { FastifyPluginAsync, FastifyReply } from 'fastify'
import t from 'tap'
import { LIFETIME_MS, RECONNECT_AFTER_MS } from '../../../../src/api/limits/connection-lifetime.ts'
import { MAX_REQUEST_BYTES, MAX_REQUEST_PIECES } from '../../../../src/api/limits/request-budget.ts'
import { createTestApp, WORKER_TOKEN } from '../../../support/app.ts'
import type { TestApp } from '../../../support/app.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { createVirtualClock, flushPromises } from '../../../support/virtual-clock.ts'
import type { VirtualClock } from '../../../support/virtual-clock.ts'

const CHUNKED = 'transfer-encoding: chunked'
const JSON_TYPE = 'content-type: application/json'
const TINY_CHUNK = '1\r\nx\r\n'
const LAST_CHUNK = '0\r\n\r\n'
const PARAMETERS = Array.from({ length: 200 }, (_, index) => `p${index}`)

interface Connection {
  readonly client: Socket
  /** The server's end. */
  readonly accepted: Socket
  /** Sends a request, and returns the first TLS record of its response. */
  exchange: (request: string) => Promise<string>
  /** Sends a request for `/held`, and returns its pending reply. */
  hold: (request: string) => Promise<{ reply: FastifyReply }>
}

/** Starts the app with two more routes: `/echo` returns the body, and `/held` leaves the response to the test. */
async function serve (t: Teardown): Promise<TestApp & { clock: VirtualClock, open: () => Promise<Connection> }> {
  const routes: FastifyPluginAsync = async app => {
    const options = { config: { roles: 'public', rateLimit: false } } as const
    const querystring = { type: 'object', properties: Object.fromEntries(PARAMETERS.map(name => [name, {}])) }
    const postOptions = { ...options, schema: { body: {}, querystring } }
    const hold = (_request: unknown, reply: FastifyReply): void => { app.server.emit('held', reply) }
    app.post('/echo', postOptions, async request => request.body)
    app.post('/held', postOptions, hold)
    app.get('/held', options, hold)
  }
  const clock = createVirtualClock()
  const testApp = await createTestApp(t, {}, { clock, plugins: [routes] })
  await testApp.app.listen({ port: 0, host: '127.0.0.1' })
  const { server } = testApp.app
  const { port } = server.address() as AddressInfo

  async function open (): Promise<Connection> {
    const client = connect({ host: '127.0.0.1', port, rejectUnauthorized: false }).on('error', () => undefined)
    const [accepted] = await once(server, 'secureConnection') as [Socket]
    t.teardown(() => { client.destroy(); accepted.destroy() })
    return {
      client,
      accepted,
      async exchange (request) {
        client.write(request)
        const [response] = await once(client, 'data') as [Buffer]
        await flushPromises()
        return response.toString()
      },
      async hold (request) {
        client.write(request)
        const [reply] = await once(server, 'held') as [FastifyReply]
        // A reply is thenable, so returning it unwrapped would wait for its response.
        return { reply }
      }
    }
  }
  return { ...testApp, clock, open }
}

function head (target: string, ...headers: readonly string[]): string {
  return [`${target} HTTP/1.1`, 'host: x', ...headers, '', ''].join('\r\n')
}

async function sendRecords (client: Socket, records: readonly string[]): Promise<void> {
  for (const record of records) await new Promise(resolve => client.write(record, resolve))
}

t.test('refuses a request with too many pieces or bytes, whatever its shape', async t => {
  const { open } = await serve(t)
  const chunks = TINY_CHUNK.repeat(MAX_REQUEST_PIECES)
  const records = Array<string>(MAX_REQUEST_PIECES).fill('x')
  const shapes = {
    'chunks that are read': [head('POST /echo', CHUNKED, JSON_TYPE), chunks],
    'chunks that are not read': [head('GET /held', CHUNKED), chunks],
    'chunks after an upgrade': [head('GET /held', CHUNKED, 'connection: upgrade', 'upgrade: h2c'), chunks],
    'chunks after 100 Continue': [head('GET /held', CHUNKED, 'expect: 100-continue'), chunks],
    'chunk extensions': [head('GET /held', CHUNKED), `1;${'e'.repeat(MAX_REQUEST_BYTES / 8)}\r\nx\r\n`.repeat(8)],
    'TLS records in the body': [head('GET /held', 'content-length: 1000'), ...records],
    'TLS records in a header': ['GET /held HTTP/1.1\r\nx: ', ...records],
    'blank lines': ['\r\n'.repeat(MAX_REQUEST_PIECES + 1)],
    'a large body': [head('GET /held', `content-length: ${MAX_REQUEST_BYTES}`), 'x'.repeat(MAX_REQUEST_BYTES)]
  }
  for (const [name, writes] of Object.entries(shapes)) {
    const { client } = await open()
    await sendRecords(client, writes)
    t.match(await text(client.end()), /HTTP\/1.1 413 .*"reason":"PayloadTooLarge"/s, name)
  }
})

t.test('closes the connection without a second response if a refused request continues', async t => {
  const { client, accepted, exchange } = await (await serve(t)).open()
  t.match(await exchange(head('GET /v1beta1/etcd/members', CHUNKED)), /^HTTP\/1.1 401/)
  client.write(TINY_CHUNK.repeat(MAX_REQUEST_PIECES))
  const closed = new Promise(resolve => accepted.once('close', resolve))
  t.equal(await text(client), '')
  await closed
})

t.test('counts the pieces that a paused socket buffers', async t => {
  const { client, accepted } = await (await serve(t)).open()
  accepted.pause()
  client.write('\n'.repeat(2 * MAX_REQUEST_PIECES))
  t.match(await text(client), /^HTTP\/1.1 413/)
  t.equal(accepted.readableLength, MAX_REQUEST_PIECES)
})

t.test('counts TLS key updates as pieces', async t => {
  const { accepted } = await (await serve(t)).open()
  // Node's client cannot send them.
  for (let count = 0; count <= MAX_REQUEST_PIECES; count++) accepted.emit('keylog')
  t.ok(accepted.destroyed)
})

t.test('parses nothing beyond the first pipelined request', async t => {
  const { app, open } = await serve(t)
  const { client } = await open()
  let requests = 0
  app.server.on('request', () => { requests++ })
  client.write(head('GET /held').repeat(100))
  await text(client)
  t.equal(requests, 2)
})

t.test('serves any number of requests with 100 chunks on one connection', async t => {
  const { exchange } = await (await serve(t)).open()
  const chunks = `2\r\n["\r\n${'2\r\né\r\n'.repeat(98)}2\r\n"]\r\n${LAST_CHUNK}`
  for (let count = 0; count < 5; count++) {
    t.match(await exchange(head('POST /echo', CHUNKED, JSON_TYPE) + chunks), /\["é{98}"\]$/)
  }
})

t.test('does not charge a request for the body of one that was refused early', async t => {
  const { app, open } = await serve(t)
  const { client, exchange } = await open()
  const body = '{}'.padEnd(15_000)
  const headers = [JSON_TYPE, `content-length: ${body.length}`]
  const drained = new Promise(resolve => app.server.once('request', (request: Readable) => request.on('end', resolve)))
  t.match(await exchange(head('POST /v1beta1/tokens', ...headers)), /^HTTP\/1.1 401/)
  client.write(body)
  await drained
  t.match(await exchange(head('POST /echo', ...headers) + body), /^HTTP\/1.1 200/)
})

t.test('holds an unread body in one piece', async t => {
  const { hold } = await (await serve(t)).open()
  const { reply } = await hold(head('GET /held', CHUNKED) + TINY_CHUNK.repeat(100) + LAST_CHUNK)
  const [piece] = await once(reply.request.raw, 'data') as [Buffer]
  t.equal(piece.length, 100)
})

t.test('holds at most 100 query parameters, and no parsed body once it responds', async t => {
  const { hold } = await (await serve(t)).open()
  const query = PARAMETERS.join('&')
  const { reply } = await hold(`${head(`POST /held?${query}`, JSON_TYPE, 'content-length: 2')}{}`)
  t.equal(Object.keys(reply.request.query as object).length, 100)
  await once(reply.send().raw, 'finish')
  t.equal(reply.request.body, undefined)
})

t.test('closes a connection without a valid token at its deadline, whatever it does meanwhile', async t => {
  const { clock, open } = await serve(t)
  const connections = [await open(), await open(), await open()] as const
  const [, polling, waiting] = connections
  const countOpen = (): number => connections.filter(({ accepted }) => !accepted.destroyed).length
  await clock.advance(1_000)
  await polling.exchange(head('GET /readyz'))
  await waiting.hold(head('GET /held', 'authorization: Bearer abcdef.0123456789abcdef'))
  await clock.advance(LIFETIME_MS - 1_001)
  t.equal(countOpen(), 3)
  await clock.advance(1)
  t.equal(countOpen(), 0)
})

t.test('a worker\'s token does not renew the deadline', async t => {
  const { clock, open } = await serve(t)
  const { accepted, exchange } = await open()
  await clock.advance(1_000)
  await exchange(head('GET /readyz', `authorization: ${WORKER_TOKEN.authorization}`))
  await clock.advance(LIFETIME_MS - 1_000)
  t.ok(accepted.destroyed)
})

t.test('asks a health check to reconnect before the deadline can interrupt it', async t => {
  const { app: { server }, clock, open } = await serve(t)
  const { exchange } = await open()
  t.match(await exchange(head('GET /readyz')), /connection: keep-alive/i)
  await clock.advance(RECONNECT_AFTER_MS)
  t.match(await exchange(head('GET /readyz')), /^HTTP\/1.1 200 .*connection: close/is)
  t.ok(RECONNECT_AFTER_MS + server.keepAliveTimeout + server.requestTimeout < LIFETIME_MS)
})

t.test('suspends the deadline during a request with a valid token, and restarts it afterwards', async t => {
  const { authorize, clock, open } = await serve(t)
  const { accepted, hold } = await open()
  const { authorization } = await authorize()
  const { reply } = await hold(head('GET /held', `authorization: ${authorization}`))
  await clock.advance(2 * LIFETIME_MS)
  t.notOk(accepted.destroyed)
  await once(reply.send().raw, 'close')
  await clock.advance(LIFETIME_MS - 1)
  t.ok(accepted.writable)
  await clock.advance(1)
  t.ok(accepted.destroyed)
})
