/** Keeps the history within its limit. The servers do that, so that no change has to wait for it. */
import { listChangedActions, pruneEvents } from '../admission/state/history.ts'
import type { Action } from '../admission/state/history.ts'
import { followViews } from '../admission/view.ts'
import type { ViewFeed } from '../admission/view.ts'
import type { Store } from '../lib/etcd.ts'

/** Prunes an action with the next view after its events have changed. That includes deletions, so it catches up. */
export function pruneHistory (store: Store, views: ViewFeed): void {
  const due = new Set<Action>()
  const markDue = (actions: readonly Action[]): void => { for (const action of actions) due.add(action) }
  store.onChange(change => { markDue(listChangedActions(change)) })
  followViews(views, async () => {
    const actions = [...due]
    due.clear()
    if (actions.length > 0 && !await pruneEvents(store, actions)) markDue(actions)
  })
}
