import { once } from 'node:events'
import { createServer } from 'node:net'
import t from 'tap'
import { createClientPortQuery, isClientPortClosed, isDialBlocked } from '../../../../src/etcd/probe/client-port.ts'
import type { MemberClients } from '../../../../src/etcd/probe/member-clients.ts'
import type { StatusReply } from '../../../../src/etcd/probe/status.ts'
import { fail, ok } from '../../../../src/lib/etcd.ts'
import { freeUrl } from '../../../support/free-url.ts'
import { voter } from '../../../support/views.ts'

t.test('a probe waits for a client port only if that port responded last time', async t => {
  const replies: Array<(reply: Awaited<ReturnType<MemberClients['status']>>) => void> = []
  const clients: Pick<MemberClients, 'status' | 'cachedMetrics'> = {
    status: async () => new Promise(resolve => replies.push(resolve)),
    cachedMetrics: async () => undefined
  }
  const start = createClientPortQuery(clients as MemberClients)
  const [member, status] = [voter('a'), { version: '3.6.17' } as StatusReply]

  const first = start(member, 60_000)
  t.has(await first.prompt(), { status: undefined }, 'a new member does not hold up the probe')
  replies[0]?.(ok(status))
  await first.response

  const second = start(member, 60_000).prompt()
  // Any grace period would end during this probe of another member.
  await start(voter('b'), 60_000).prompt()
  replies[1]?.(ok(status))
  t.has(await second, { status }, 'its late response still counts')

  const third = start(member, 60_000)
  replies[3]?.(fail('never-sent', 'timed out'))
  await third.response
  t.has(await start(member, 60_000).prompt(), { status: undefined }, 'a failure ends the waiting')
})

t.test('a client port that accepts connections is not closed, although no Status arrives', async t => {
  const url = await freeUrl()
  const isClosed = async (leadsElsewhere: boolean, failsTls = false): Promise<boolean> => {
    const response = Promise.resolve({ status: undefined, leadsElsewhere })
    const member = voter('a', { clientUrls: [url], peerUrls: [] })
    return isClientPortClosed({ failsTls: async () => failsTls }, member, response, 60_000)
  }
  t.equal(await isClosed(false), true, 'nothing listens')
  const server = createServer().listen(Number(new URL(url).port), '127.0.0.1')
  t.teardown(() => server.close())
  await once(server, 'listening')
  t.equal(await isClosed(false), false)
  t.equal(await isClosed(true), true, 'another member listens')
  t.equal(await isClosed(false, true), true, 'a certificate is rejected')
})

t.test('a connection that times out is blocked only if its host has promptly accepted another', async t => {
  const timedOut = { port: 'unknown', elapsedMs: 400 } as const
  t.equal(isDialBlocked(timedOut, [{ port: 'open', elapsedMs: 1 }], 400), true, 'a firewall drops the packets')
  t.equal(isDialBlocked(timedOut, [{ port: 'open', elapsedMs: 390 }], 400), false, 'the host is distant')
  t.equal(isDialBlocked(timedOut, [timedOut], 400), false, 'the host is silent')
  t.equal(isDialBlocked(timedOut, [], 400), false, 'no other port was tried')
})
