import t from 'tap'
import { joinAsK0s, startK0s, startK0sServer } from '../support/k0s.ts'
import { createRawClient } from '../support/raw-client.ts'
import { until } from '../support/until.ts'

t.test('serve --k0s reads the k0s data directory and admits concurrent controllers', async t => {
  const k0s = await startK0s(t)
  const server = await startK0sServer(t, k0s)
  const token = k0s.createToken(`https://127.0.0.1:${server.port}`)
  await Promise.all(['controller-2', 'controller-3'].map(async node => joinAsK0s(t, k0s, token, node)))
  const etcd = createRawClient(t, k0s.etcd.clientUrl, k0s.etcdTls)
  const members = await until('all three members are voters', async () => {
    const current = await etcd.list()
    return current.length === 3 && current.every(({ isLearner }) => !isLearner) && current
  })
  const clientUrls = new Set(members.flatMap(member => member.clientUrls))
  t.same(clientUrls, new Set([k0s.etcd.clientUrl]), 'all members advertise the same client URL')
})
