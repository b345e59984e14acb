import { once } from 'node:events'
import { createServer } from 'node:net'
import type { AddressInfo, Server } from 'node:net'
import t from 'tap'
import { timePeerPort } from '../../../../src/etcd/probe/peer-timing.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { disableDns } from '../../support/no-dns.ts'

/** A privileged port, which no other test can bind. */
const closedUrl = 'https://127.0.0.1:1'

async function listen (t: Teardown): Promise<{ server: Server, openUrl: string }> {
  const server = createServer(socket => { socket.destroy() }).listen(0, '127.0.0.1')
  t.teardown(() => { server.close() })
  await once(server, 'listening')
  return { server, openUrl: `https://127.0.0.1:${(server.address() as AddressInfo).port}` }
}

t.test('a port that accepts a connection while a request is overdue has stalled', async t => {
  const { server, openUrl } = await listen(t)
  const timesOut = once(server, 'connection').then(() => false)
  t.strictSame(await timePeerPort(openUrl, timesOut, 100), { peerFailure: 'stalled' })
})

t.test('a request that fails at once is explained only by a refused connection', async t => {
  const { openUrl } = await listen(t)
  const refused = { peerFailure: 'refused', hasDialFailed: true }
  t.strictSame(await timePeerPort(closedUrl, Promise.resolve(false), 60_000), refused)
  t.strictSame(await timePeerPort(openUrl, Promise.resolve(false), 60_000), {})
  t.strictSame(await timePeerPort('not a URL', Promise.resolve(false), 60_000), {})
})

t.test('a response is timed', async t => {
  t.strictSame(Object.keys(await timePeerPort(closedUrl, Promise.resolve(true), 60_000)), ['responseMs'])
})

t.test('a lookup that outlasts the probe is reported', async t => {
  disableDns(t, 'timeout')
  const timing = await timePeerPort('https://m1:2380', Promise.resolve(false), 40)
  t.strictSame(timing, { hasDialFailed: true, lookupFailure: 'timeout' })
})
