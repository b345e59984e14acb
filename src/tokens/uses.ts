import { isTokenExhausted } from '../admission/rules/ownership.ts'
import { followViews } from '../admission/view.ts'
import type { ViewCache } from '../admission/view.ts'
import type { TokenStore } from './store.ts'

/**
 * Permanently revokes each token's access to the CA keys as soon as the token is exhausted. Join records alone cannot
 * enforce this: they are pruned over time, and any member can rewrite them.
 */
export function retireExhaustedTokens (views: ViewCache, tokens: TokenStore): void {
  let running: Promise<void> | undefined
  followViews(views, view => {
    running ??= tokens.retire(token => isTokenExhausted(view, token)).finally(() => { running = undefined })
  })
}
