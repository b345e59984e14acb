import t from 'tap'
import { startCluster } from '../support/etcd.ts'
import { createRawClient } from '../support/raw-client.ts'
import { createBearerToken, joinByPolling, startServer } from '../support/server.ts'
import { repeatInBackground, until } from '../support/until.ts'

t.test('promotes four concurrent joiners one at a time without failing a read or write', async t => {
  const { first } = await startCluster(t)
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const token = await createBearerToken(server)
  const etcd = createRawClient(t, first.clientUrl)

  let maxPending = 0
  const monitor = repeatInBackground(async () => {
    const pending = (await etcd.list(true)).filter(member => member.isLearner || member.name === '')
    maxPending = Math.max(maxPending, pending.length)
  })
  const failures: unknown[] = []
  const workload = repeatInBackground(async () => {
    try {
      await etcd.client.put('probe').value('1')
      await etcd.client.get('probe').string()
    } catch (error) { failures.push(error) }
  })

  await Promise.all(['a', 'b', 'c', 'd'].map(async name => joinByPolling(t, server, token, name)))
  const voters = await until('all members are voters', async () => {
    const members = await etcd.list(true)
    return members.every(member => !member.isLearner && member.name !== '') && members
  })
  await Promise.all([monitor.stop(), workload.stop()])

  t.equal(voters.length, 5)
  t.equal(maxPending, 1, 'at most one member was pending at a time')
  t.same(failures, [], 'no read or write failed')
})
