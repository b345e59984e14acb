/** Makes the exhaustion of a token permanent. */
import { isTokenSpent } from '../admission/rules/ownership.ts'
import type { Views } from '../admission/view.ts'
import type { TokenStore } from './store.ts'

/**
 * Withdraws the CA keys from each token as soon as a cluster view shows it spent. Being spent is derived from the join
 * records, which are pruned over time and which any member can rewrite.
 */
export function retireSpentTokens (views: Views, tokens: TokenStore): void {
  let running: Promise<void> | undefined
  views.onReading(() => {
    const view = views.latest()
    if (view === undefined || view.stale) return
    running ??= tokens.retire(token => isTokenSpent(view, token)).finally(() => { running = undefined })
  })
}
