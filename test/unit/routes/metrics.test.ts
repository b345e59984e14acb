import t from 'tap'
import { fail } from '../../../src/lib/etcd.ts'
import { createTestApp } from '../../support/app.ts'
import { buildJoinRequest } from '../support/requests.ts'

t.test('exports cluster and join metrics, and reports an etcd outage', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const [viewer, controller] = [await authorize({ role: 'viewer' }), await authorize()]
  const scrape = async (): Promise<string> => (await app.inject({ url: '/metrics', headers: viewer })).body
  t.equal((await app.inject({ url: '/metrics' })).statusCode, 401)
  t.equal((await app.inject(buildJoinRequest('m2', controller))).statusCode, 200)
  await cluster.clock.advance(2_000)
  const text = await scrape()
  const lines = [
    'lockkeeper_ready 1',
    'lockkeeper_failure_tolerance 0',
    'lockkeeper_members{role="voter",health="reachable"} 1',
    'lockkeeper_members{role="learner",health="unstarted"} 1',
    'lockkeeper_join_request_duration_seconds_count{outcome="admitted"} 1'
  ]
  for (const line of lines) t.ok(text.includes(`${line}\n`), line)
  // Scrapes must keep working during an etcd outage.
  cluster.noQuorum = true
  cluster.store.injectFaults(() => fail('ambiguous', 'timed out'))
  await cluster.clock.advance(60_000)
  t.match(await scrape(), /lockkeeper_ready 0\n/)
})
