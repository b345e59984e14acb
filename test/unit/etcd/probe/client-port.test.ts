import { once } from 'node:events'
import { createServer } from 'node:net'
import t from 'tap'
import { createClientPortQuery, isClientPortClosed } from '../../../../src/etcd/probe/client-port.ts'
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
  const isClosed = async (leadsElsewhere: boolean): Promise<boolean> => {
    const response = Promise.resolve({ status: undefined, leadsElsewhere })
    return isClientPortClosed(voter('a', { clientUrls: [url] }), response, 60_000)
  }
  t.equal(await isClosed(false), true, 'nothing listens')
  const server = createServer().listen(Number(new URL(url).port), '127.0.0.1')
  t.teardown(() => server.close())
  await once(server, 'listening')
  t.equal(await isClosed(false), false)
  t.equal(await isClosed(true), true, 'another member listens')
})
