import { once } from 'node:events'
import { createServer } from 'node:https'
import t from 'tap'
import { dial } from '../../../../src/lib/dial.ts'
import { urlPort } from '../../../../src/lib/net.ts'
import { createPeerPortListener, probePeerPort } from '../../../../src/server/k0s/peer-port.ts'
import { freeUrl } from '../../../support/free-url.ts'

t.test('a waiting installer records its callers, and does not pass for etcd', async t => {
  const url = await freeUrl()
  const listener = createPeerPortListener(urlPort(url))
  t.teardown(listener.close)
  await listener.open()
  await listener.open()
  t.equal(await probePeerPort('127.0.0.1', urlPort(url)), 'closed')
  t.equal((await dial(url, 5_000)).port, 'open')
  t.strictSame(listener.callers(), ['127.0.0.1'])

  listener.close()
  t.equal((await dial(url, 5_000)).port, 'closed', 'the port is free for etcd')
  t.strictSame(listener.callers(), ['127.0.0.1'], 'the callers are kept')
})

t.test('a peer port that is in use is left to its server', async t => {
  const port = urlPort(await freeUrl())
  const server = createServer().listen(port)
  t.teardown(() => server.close())
  await once(server, 'listening')
  const listener = createPeerPortListener(port)
  t.teardown(listener.close)
  await listener.open()
  t.equal(await probePeerPort('127.0.0.1', port), 'open')
  t.strictSame(listener.callers(), [])
})
