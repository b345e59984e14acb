import t from 'tap'
import { once } from 'node:events'
import { createServer } from 'node:https'
import { connect } from 'node:net'
import type { AddressInfo, Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { connect as connectTls } from 'node:tls'
import { handleClientError } from '../../../src/http/client-error.ts'
import { limitConnections } from '../../../src/http/connections.ts'
import { rejectPipelining } from '../../../src/http/pipelining.ts'
import { serverTlsOptions } from '../../../src/pki/tls.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import type { Teardown } from '../../support/etcd.ts'

const tls = await createCa('test')

interface Clients {
  readonly secure: () => Promise<Socket>
  /** Begins no TLS handshake, and never closes its side of the connection. */
  readonly silent: (localAddress?: string) => Promise<Socket>
}

/** Answers every request at once, but those for `/held` never. */
async function serve (t: Teardown, limits: Parameters<typeof limitConnections>[1]): Promise<Clients> {
  const server = createServer(serverTlsOptions(tls), ({ url }, response) => {
    if (url !== '/held') response.end('here')
  })
  rejectPipelining(server)
  server.on('clientError', handleClientError)
  const { destroyAll: cut } = limitConnections(server, limits)
  t.teardown(() => { server.close(); cut() })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  return {
    async silent (localAddress = '127.0.0.1'): Promise<Socket> {
      const socket = connect({ host: '127.0.0.1', port, localAddress, allowHalfOpen: true })
      socket.on('error', () => undefined).resume()
      await once(socket, 'connect')
      return socket
    },
    async secure (): Promise<Socket> {
      const socket = connectTls({ host: '127.0.0.1', port, rejectUnauthorized: false })
      await once(socket, 'secureConnect')
      return socket
    }
  }
}

/** Resolves when the server has ended the connection. */
async function ended (socket: Socket): Promise<void> {
  return new Promise(resolve => { for (const event of ['end', 'close']) socket.once(event, () => resolve()) })
}

t.test('who does not finish the TLS handshake in time is cut off, however many bytes come', async t => {
  const { silent, secure } = await serve(t, { handshakeTimeoutMs: 300 })
  const finished = await secure()
  const slow = await silent()
  // A record of 512 bytes, of which one comes now and then.
  slow.write(Buffer.from('1603010200', 'hex'))
  const trickle = setInterval(() => slow.write('x'), 20)
  await ended(slow)
  clearInterval(trickle)
  finished.write('GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n')
  t.match(await text(finished), /here/)
})

t.test('when all places are taken, the address with the most connections gives up its oldest', async t => {
  const { silent } = await serve(t, { maxConnections: 3 })
  const other = await silent('127.0.0.2')
  const [oldest, younger] = [await silent(), await silent()]
  const third = silent('127.0.0.3')
  await ended(oldest)
  t.same([other, younger, await third].map(socket => socket.readable), [true, true, true])
})

t.test('a connection ends with whatever is no request, also when the client does not close it', async t => {
  const { silent, secure } = await serve(t, {})
  const plain = await silent()
  plain.write('GET / HTTP/1.1\r\n\r\n')
  await ended(plain)
  const broken = await secure()
  broken.write('what?\r\n\r\n')
  t.match(await text(broken), /^HTTP\/1.1 400 Bad Request\r\n/)
})

t.test('a connection ends when a request does not wait for the answer to the one before', async t => {
  const { secure } = await serve(t, {})
  const [answered, held] = [await secure(), await secure()]
  const next = 'GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n'
  answered.write(`GET / HTTP/1.1\r\nhost: x\r\n\r\n${next}`)
  t.match(await text(answered), /here.*here/s, 'it may come before Node knows that the answer was sent')
  held.write(`GET /held HTTP/1.1\r\nhost: x\r\n\r\n${next}`)
  t.equal(await text(held), '')
})
