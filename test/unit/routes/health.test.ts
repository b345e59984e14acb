import t from 'tap'
import { createTestApp } from '../../support/app.ts'

t.test('/readyz fails without quorum while /livez still succeeds', async t => {
  const { app, cluster } = await createTestApp(t)
  t.equal((await app.inject({ url: '/readyz' })).body, 'ok')
  cluster.noQuorum = true
  await cluster.clock.advance(8_000)
  t.match(await app.inject({ url: '/readyz' }), {
    statusCode: 503, headers: { 'lockkeeper-reason': 'NoQuorum' }, body: /\[-\]etcd failed: .*quorum/
  })
  t.equal((await app.inject({ url: '/livez' })).statusCode, 200)
})
