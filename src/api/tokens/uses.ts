import { listTokenUses } from '../../admission/rules/ownership.ts'
import { followViews } from '../../admission/view.ts'
import type { ViewCache } from '../../admission/view.ts'
import type { TokenStore } from './store.ts'

/**
 * Copies each completed join into the record of its token, which thereby loses access to the CA keys once it is
 * exhausted. Join records alone cannot enforce a limit: they are pruned over time, and any member can rewrite them.
 */
export function trackTokenUses (views: ViewCache, tokens: TokenStore): void {
  followViews(views, async view => {
    const ids = new Set([...view.records.values()].flatMap(({ tokenId }) => tokenId ?? []))
    await tokens.recordUses(ids, token => listTokenUses(view, token))
  })
}
