/** Makes the exhaustion of a token permanent. */
import { isTokenSpent } from '../admission/rules/ownership.ts'
import type { Views } from '../admission/view.ts'
import type { TokenStore } from './store.ts'

/**
 * Permanently revokes a token's access to the CA keys as soon as it is spent. Join records alone cannot enforce this:
 * they are pruned over time, and any member can rewrite them.
 */
export function retireSpentTokens (views: Views, tokens: TokenStore): void {
  let running: Promise<void> | undefined
  views.onReading(() => {
    const view = views.latest()
    if (view === undefined || view.stale) return
    running ??= tokens.retire(token => isTokenSpent(view, token)).finally(() => { running = undefined })
  })
}
