import t from 'tap'
import { isHistoryKey, MAX_EVENTS_PER_ACTION, recordEvent } from '../../../src/admission/state/history.ts'
import { startViewCache } from '../../../src/admission/view.ts'
import { pruneHistory } from '../../../src/server/history-pruner.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import { voter } from '../../support/views.ts'

t.test('a server prunes a burst of events, which does not wake its view', async t => {
  const cluster = createFakeCluster([voter('m1')])
  const { clock, store } = cluster
  const views = startViewCache(cluster)
  t.teardown(views.close)
  pruneHistory(store, views, clock)
  await clock.advance(10_000)
  let refreshes = 0
  views.onRefresh(() => { refreshes++ })

  await recordEvent(store, { actor: 'carol@m1', action: 'restore', subject: 'a backup' })
  for (let index = 0; index < 350; index++) {
    await recordEvent(store, { actor: 'ci', action: 'token-create', subject: String(index) })
  }
  await clock.advance(20_000)
  t.equal(store.keys().filter(({ key }) => isHistoryKey(key)).length, MAX_EVENTS_PER_ACTION + 1)
  t.equal(refreshes, 5, 'one every 4 s, as when idle')
})

t.test('a series of requests that each refresh the view is not pruned after each', async t => {
  const cluster = createFakeCluster([voter('m1')])
  const { clock, store } = cluster
  const views = startViewCache(cluster)
  t.teardown(views.close)
  pruneHistory(store, views, clock)
  await clock.advance(10_000)
  const listReads = t.capture(store, 'readLocal', store.readLocal)

  for (let index = 0; index < 150; index++) {
    await recordEvent(store, { actor: 'ci', action: 'token-create', subject: String(index) })
    void views.refresh()
    await clock.advance(10)
  }
  t.equal(listReads().length, 1)
  await clock.advance(10_000)
  t.equal(store.keys().filter(({ key }) => isHistoryKey(key)).length, MAX_EVENTS_PER_ACTION)
})
