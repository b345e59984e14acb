import t from 'tap'
import { createRawClient } from '../support/raw-client.ts'
import { startCluster } from '../support/etcd.ts'
import { createBearerToken, joinByPolling, startServer } from '../support/server.ts'
import { repeatInBackground, until } from '../support/until.ts'

t.test('four controllers that join at once become voters one at a time, and no read or write fails', async t => {
  const { first } = await startCluster(t)
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const token = await createBearerToken(server)
  const etcd = createRawClient(t, first.clientUrl)

  let mostPending = 0
  const looks = repeatInBackground(async () => {
    const pending = (await etcd.list(true)).filter(member => member.isLearner || member.name === '')
    mostPending = Math.max(mostPending, pending.length)
  })
  const failures: unknown[] = []
  const probes = repeatInBackground(async () => {
    try {
      await etcd.client.put('probe').value('1')
      await etcd.client.get('probe').string()
    } catch (error) { failures.push(error) }
  })

  await Promise.all(['a', 'b', 'c', 'd'].map(async name => joinByPolling(t, server, token, name)))
  const voters = await until('there are five voters', async () => {
    const members = await etcd.list(true)
    return members.every(member => !member.isLearner && member.name !== '') && members
  })
  await Promise.all([looks.stop(), probes.stop()])

  t.equal(voters.length, 5)
  t.equal(mostPending, 1, 'never two pending')
  t.same(failures, [], 'no read or write failed')
})
