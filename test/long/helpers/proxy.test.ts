import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import type { AddressInfo, Socket } from 'node:net'
import t from 'tap'
import type { Teardown } from '../../support/etcd.ts'
import { startProxy } from '../../support/proxy.ts'
import type { Proxy } from '../../support/proxy.ts'
import { until } from '../../support/until.ts'

/** Starts a proxy in front of a server that records each chunk and echoes it in uppercase. */
async function setUp (t: Teardown): Promise<{ proxy: Proxy, received: string[], dial: () => Promise<Socket> }> {
  const received: string[] = []
  const server = createServer(socket => {
    socket.on('error', () => {})
    socket.on('data', chunk => { received.push(chunk.toString()); socket.write(chunk.toString().toUpperCase()) })
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => { server.close() })
  const proxy = await startProxy(t, `http://127.0.0.1:${(server.address() as AddressInfo).port}`)
  const dial = async (): Promise<Socket> => {
    const socket = connect(proxy.port, '127.0.0.1').setEncoding('utf8')
    t.teardown(() => { socket.destroy() })
    await once(socket, 'connect')
    return socket
  }
  return { proxy, received, dial }
}

async function readReply (socket: Socket): Promise<string> {
  const [chunk] = await once(socket, 'data') as [string]
  return chunk
}

t.test('forwards data in both directions', async t => {
  const { proxy, dial } = await setUp(t)
  t.equal(proxy.url, `http://127.0.0.1:${proxy.port}`)
  const socket = await dial()
  socket.write('hello')
  t.equal(await readReply(socket), 'HELLO')
  t.equal(proxy.connections, 1)
})

t.test('holds frozen replies until pass()', async t => {
  const { proxy, received, dial } = await setUp(t)
  const socket = await dial()
  proxy.set('toClient', 'freeze')
  let hasReplied = false
  socket.once('data', () => { hasReplied = true })
  const requestForwarded = proxy.nextBytes('toTarget')
  socket.write('hello')
  await requestForwarded
  // Sending on a second connection gives the target time to respond on the first.
  const secondSocket = await dial()
  secondSocket.write('second')
  await proxy.nextBytes('toTarget')
  t.notOk(hasReplied)
  const delayedReply = readReply(socket)
  proxy.pass()
  t.equal(await delayedReply, 'HELLO')
  t.equal(received[0], 'hello')
})

t.test('holds frozen requests until pass()', async t => {
  const { proxy, received, dial } = await setUp(t)
  const socket = await dial()
  proxy.freeze()
  socket.write('hello')
  proxy.set('toClient', 'pass')
  // A round trip through a second proxy gives the first one time to forward the request, if it were going to.
  const control = await (await setUp(t)).dial()
  control.write('ping')
  await readReply(control)
  t.same(received, [])
  proxy.pass()
  t.equal(await readReply(socket), 'HELLO')
})

t.test('dropReplies() delivers requests but discards replies', async t => {
  const { proxy, received, dial } = await setUp(t)
  const socket = await dial()
  proxy.dropReplies()
  const replyDropped = proxy.nextBytes('toClient')
  socket.write('first')
  await replyDropped
  t.same(received, ['first'])
  proxy.pass()
  socket.write('second')
  t.equal(await readReply(socket), 'SECOND')
})

t.test('resetConnections() closes open connections and still accepts new ones', async t => {
  const { proxy, dial } = await setUp(t)
  const socket = await dial()
  socket.write('hello')
  await readReply(socket)
  socket.on('error', () => {})
  const closed = new Promise(resolve => { socket.once('close', resolve) })
  proxy.resetConnections()
  await closed
  await until('all connections are closed', () => proxy.connections === 0)
  const newSocket = await dial()
  newSocket.write('again')
  t.equal(await readReply(newSocket), 'AGAIN')
})

t.test('refuse() rejects new connections until accept()', async t => {
  const { proxy, dial } = await setUp(t)
  await proxy.refuse()
  await t.rejects(dial(), { code: 'ECONNREFUSED' })
  await proxy.accept()
  const socket = await dial()
  socket.write('hello')
  t.equal(await readReply(socket), 'HELLO')
})
