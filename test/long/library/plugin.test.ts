/** The cases of `lockkeeper/fastify` that wait for a timeout. test/integration/plugin.test.ts has the others. */
import fastify from 'fastify'
import t from 'tap'
import { joinApi } from '../../../src/fastify.ts'
import { startCluster } from '../../support/etcd.ts'
import { startProxy } from '../../support/proxy.ts'
import { MEMBERS_PATH } from '../../support/server.ts'

t.test('neither a silent etcd nor a silent authenticate holds up the application', async t => {
  const proxy = await startProxy(t, (await startCluster(t)).first.clientUrl)
  proxy.freeze()
  const app = fastify({ pluginTimeout: 5_000 })
  t.teardown(async () => app.close())
  const authenticate = async (): Promise<never> => new Promise(() => undefined)
  await app.register(joinApi, { etcd: { endpoints: [proxy.url] }, authenticate })
  t.match(await app.inject('/readyz'), { statusCode: 503 })
  t.match(await app.inject(MEMBERS_PATH), { statusCode: 503, body: /TokenStoreUnavailable/ })
})
