import t from 'tap'
import { createRawClient } from '../support/raw-client.ts'
import { joinAsK0s, startK0s } from '../support/k0s.ts'
import { startServer } from '../support/server.ts'
import { until } from '../support/until.ts'

t.test('a k0s controller\'s folder is all that `serve --k0s` needs to let others in, at once', async t => {
  const k0s = await startK0s(t)
  const server = await startServer(t, { flags: [`--k0s=${k0s.dir}`, `--etcd-endpoints=${k0s.etcd.clientUrl}`] })
  const token = k0s.createToken(`https://127.0.0.1:${server.port}`)
  await Promise.all(['controller-2', 'controller-3'].map(async node => joinAsK0s(t, k0s, token, node)))
  const etcd = createRawClient(t, k0s.etcd.clientUrl, k0s.etcdTls)
  const members = await until('all are voters', async () => {
    const found = await etcd.list()
    return found.length === 3 && found.every(({ isLearner }) => !isLearner) && found
  })
  const clientUrls = new Set(members.flatMap(member => member.clientUrls))
  t.same(clientUrls, new Set([k0s.etcd.clientUrl]), 'all tell the same client URL')
})
