import { once } from 'node:events'
import { connect } from 'node:net'
import type { AddressInfo, Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { connect as connectTls } from 'node:tls'
import Fastify from 'fastify'
import t from 'tap'
import { limitOpenConnections } from '../../../../src/api/limits/connections.ts'
import type { ConnectionLimits } from '../../../../src/api/limits/connections.ts'
import { rejectPipelining } from '../../../../src/api/limits/pipelining.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import { serverTlsOptions } from '../../../../src/pki/tls.ts'
import type { Teardown } from '../../../support/etcd.ts'

const tls = await createCa('test')

interface Clients {
  readonly openTls: () => Promise<Socket>
  /** Opens a connection that starts no TLS handshake and is never closed by the client. */
  readonly openTcp: (localAddress?: string) => Promise<Socket>
}

/** Starts a server that responds to every request immediately, but never responds to `/held`. */
async function serve (t: Teardown, limits: ConnectionLimits): Promise<Clients> {
  const app = Fastify({ https: serverTlsOptions(tls) })
  app.get('/', (_request, reply) => { reply.hijack().raw.end('hello') })
  app.get('/held', (_request, reply) => { void reply.hijack() })
  await app.ready()
  const { server } = app
  rejectPipelining(server)
  const { destroyAll } = limitOpenConnections(server, limits)
  t.teardown(() => { server.close(); destroyAll() })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  return {
    async openTcp (localAddress = '127.0.0.1'): Promise<Socket> {
      const socket = connect({ host: '127.0.0.1', port, localAddress, allowHalfOpen: true })
      socket.on('error', () => undefined).resume()
      await once(socket, 'connect')
      return socket
    },
    async openTls (): Promise<Socket> {
      const socket = connectTls({ host: '127.0.0.1', port, rejectUnauthorized: false })
      await once(socket, 'secureConnect')
      return socket
    }
  }
}

/** Resolves when the server closes the connection. */
async function waitForClose (socket: Socket): Promise<void> {
  return new Promise(resolve => { for (const event of ['end', 'close']) socket.once(event, () => resolve()) })
}

t.test('enforces the handshake timeout even if the client keeps sending bytes', async t => {
  const { openTcp } = await serve(t, { handshakeTimeoutMs: 300 })
  const slow = await openTcp()
  // Announce a 512-byte TLS record, then send it one byte at a time.
  slow.write(Buffer.from('1603010200', 'hex'))
  const trickle = setInterval(() => slow.write('x'), 20)
  await waitForClose(slow)
  clearInterval(trickle)
  t.ok(slow.bytesWritten < 512, 'the server did not wait for the whole record')
})

t.test('cancels the handshake timeout once the handshake is complete', async t => {
  const handshakeTimeoutMs = 3_600_000
  const { openTls } = await serve(t, { handshakeTimeoutMs })
  const listStarted = t.capture(globalThis, 'setTimeout', setTimeout)
  const listCleared = t.capture(globalThis, 'clearTimeout', clearTimeout)
  const socket = await openTls()
  socket.write('GET / HTTP/1.1\r\nhost: x\r\n\r\n')
  await once(socket, 'data')
  const timers = listStarted().filter(({ args }) => args[1] === handshakeTimeoutMs)
  const cleared = new Set<unknown>(listCleared().map(({ args }) => args[0]))
  t.same(timers.map(call => 'returned' in call && cleared.has(call.returned)), [true])
})

t.test('drops the oldest connection of the busiest address at the connection limit', async t => {
  const { openTcp } = await serve(t, { maxConnections: 3 })
  const other = await openTcp('127.0.0.2')
  const [oldest, newer] = [await openTcp(), await openTcp()]
  const third = openTcp('127.0.0.3')
  await waitForClose(oldest)
  t.same([other, newer, await third].map(socket => socket.readable), [true, true, true])
})

t.test('closes the connection after invalid TLS or HTTP, without waiting for the client', async t => {
  const { openTcp, openTls } = await serve(t, {})
  const plain = await openTcp()
  plain.write('GET / HTTP/1.1\r\n\r\n')
  await waitForClose(plain)
  const malformed = await openTls()
  malformed.write('garbage\r\n\r\n')
  t.match(await text(malformed), /^HTTP\/1.1 400 Bad Request\r\n/)
})

t.test('closes the connection if a request is pipelined behind an unfinished response', async t => {
  const { openTls } = await serve(t, {})
  const [completed, held] = [await openTls(), await openTls()]
  const next = 'GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n'
  completed.write(`GET / HTTP/1.1\r\nhost: x\r\n\r\n${next}`)
  t.match(await text(completed), /hello.*hello/s, 'a request that follows a finished response is served')
  held.write(`GET /held HTTP/1.1\r\nhost: x\r\n\r\n${next}`)
  t.equal(await text(held), '')
})

t.test('also closes it if Node would have responded to the pipelined request itself', async t => {
  const { openTls } = await serve(t, {})
  for (const headers of ['host: x\r\nexpect: a\r\n', '']) {
    const socket = await openTls()
    socket.write(`GET /held HTTP/1.1\r\nhost: x\r\n\r\nGET / HTTP/1.1\r\n${headers}\r\n`)
    t.equal(await text(socket), '')
  }
})
