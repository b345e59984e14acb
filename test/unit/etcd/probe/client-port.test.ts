import t from 'tap'
import { createClientPortQuery } from '../../../../src/etcd/probe/client-port.ts'
import type { MemberClients } from '../../../../src/etcd/probe/member-clients.ts'
import type { StatusReply } from '../../../../src/etcd/probe/status.ts'
import { fail, ok } from '../../../../src/lib/etcd.ts'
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
