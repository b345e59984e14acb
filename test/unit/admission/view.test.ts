/** Tests how often the view cache reads from etcd, and what it remembers. */
import t from 'tap'
import { updateSettings } from '../../../src/admission/state/stored-settings.ts'
import { startViewCache } from '../../../src/admission/view.ts'
import type { Teardown } from '../../support/etcd.ts'
import { createFakeCluster, insertLearner } from '../../support/fake-cluster.ts'
import type { FakeCluster } from '../../support/fake-cluster.ts'
import { fakePeerUrl, voter } from '../../support/views.ts'

/** Starts a view cache, and returns a function that advances the clock and counts the refreshes meanwhile. */
function startCounting (t: Teardown, cluster: FakeCluster): (durationMs: number) => Promise<number> {
  const views = startViewCache(cluster)
  t.teardown(views.close)
  let count = 0
  views.onRefresh(() => { count++ })
  return async durationMs => {
    count = 0
    await cluster.clock.advance(durationMs)
    return count
  }
}

t.test('polls an idle cluster every 4 s, before etcd closes the idle peer connections', async t => {
  const countRefreshes = startCounting(t, createFakeCluster([voter('m1'), voter('m2'), voter('m3')]))
  await countRefreshes(10_000)
  t.equal(await countRefreshes(60_000), 15)
})

t.test('polls a new learner every 20 ms, and backs off to 250 ms if it does not start', async t => {
  const cluster = createFakeCluster([voter('m1'), voter('m2'), voter('m3')])
  insertLearner(cluster, fakePeerUrl('m4'))
  const countRefreshes = startCounting(t, cluster)
  await countRefreshes(10)
  t.equal(await countRefreshes(200), 10)
  await countRefreshes(10_000)
  t.equal(await countRefreshes(10_000), 40)
})

t.test('keeps the settings in force after their key is deleted, but not those of another cluster', async t => {
  const cluster = createFakeCluster([voter('m1')])
  const views = startViewCache(cluster, {
    savedSettings: [{ clusterId: 'dead', revision: 99, settings: { 'max-members': '9' } }]
  })
  t.teardown(views.close)
  t.strictSame((await views.refresh())?.settings, {})
  await updateSettings(cluster.store, () => ({ 'max-members': '3' }))
  await views.refresh()
  await cluster.store.txn({ compare: [], success: [{ op: 'delete', key: 'settings' }] }, { timeoutMs: 1_000 })
  t.has(await views.refresh(), { settings: { 'max-members': '3' }, settingsSource: { kind: 'lost' } })
})
