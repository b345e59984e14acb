/** Keeps the history within its limit. The servers do that, so that no change has to wait for it. */
import { listChangedActions, pruneEvents } from '../admission/state/history.ts'
import type { Action } from '../admission/state/history.ts'
import { followViews } from '../admission/view.ts'
import type { ViewFeed } from '../admission/view.ts'
import type { Clock } from '../lib/clock.ts'
import type { Store } from '../lib/etcd.ts'

/** A request can refresh the view, so a series of them would otherwise cost a read and a write each. */
const MIN_INTERVAL_MS = 2_000

/** Prunes an action with the next view after its events have changed. That includes deletions, so it catches up. */
export function pruneHistory (store: Store, views: ViewFeed, clock: Clock): void {
  let prunedAtMs = -Infinity
  const due = new Set<Action>()
  const markDue = (actions: readonly Action[]): void => { for (const action of actions) due.add(action) }
  store.onChange(change => { markDue(listChangedActions(change)) })
  followViews(views, async () => {
    if (due.size === 0 || clock.now() - prunedAtMs < MIN_INTERVAL_MS) return
    prunedAtMs = clock.now()
    const actions = [...due]
    due.clear()
    if (!await pruneEvents(store, actions)) markDue(actions)
  })
}
