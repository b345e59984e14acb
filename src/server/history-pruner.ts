/** Keeps the history within its limit. The servers do that, so that no change has to wait for it. */
import { mayChangeHistory, pruneEvents } from '../admission/state/history.ts'
import { followViews } from '../admission/view.ts'
import type { ViewFeed } from '../admission/view.ts'
import type { Store } from '../lib/etcd.ts'

/** Prunes with the next view after any change to the history. That includes its own deletions, so it catches up. */
export function pruneHistory (store: Store, views: ViewFeed): void {
  let isDue = false
  store.onChange(change => { isDue ||= mayChangeHistory(change) })
  followViews(views, async () => {
    if (!isDue) return
    isDue = false
    if (!await pruneEvents(store)) isDue = true
  })
}
