/**
 * The tokens that `--keep-token` spares. A restore deletes the others, because one that was revoked or spent after the
 * data was saved would be valid again. Not even a survivor can know which revocations it has missed.
 */
import { isExpired } from '../../api/tokens/record.ts'
import type { TokenRecord } from '../../api/tokens/record.ts'
import { UsageError } from '../../lib/errors.ts'

export const MAX_KEPT_TOKENS = 32
const MAX_NAMED_TOKENS = 10

/** Explains why a token would be of no use in the restored cluster. Returns undefined if it can be kept. */
function findKeepBlocker (record: TokenRecord | undefined, nowMs: number): string | undefined {
  if (record === undefined) return 'the data to restore does not have it'
  if (isExpired(record, nowMs)) return `it expired at ${record.expiresAt ?? ''}`
  if (record.uses !== undefined && record.usedBy.length >= record.uses) return 'it has no uses left'
  return undefined
}

/** Lists the IDs of the tokens with which a host could still join. */
export function listJoinTokenIds (records: readonly TokenRecord[], nowMs: number): string[] {
  const usable = records.filter(record => findKeepBlocker(record, nowMs) === undefined)
  return usable.filter(({ role }) => role === 'controller').map(({ id }) => id)
}

/** Formats token IDs as a list of bounded length. */
export function formatTokenIds (ids: readonly string[]): string {
  const omitted = ids.length - MAX_NAMED_TOKENS
  return ids.slice(0, MAX_NAMED_TOKENS).join(', ') + (omitted > 0 ? ` and ${omitted} more` : '')
}

/**
 * Checks that each token can be kept.
 * @param records all tokens in the data to restore
 * @throws UsageError otherwise
 */
export function requireKeptTokens (ids: readonly string[], records: readonly TokenRecord[], nowMs: number): void {
  for (const id of ids) {
    const blocker = findKeepBlocker(records.find(record => record.id === id), nowMs)
    if (blocker === undefined) continue
    throw new UsageError(`cannot keep token ${id}: ${blocker}`, {
      code: 'TokenNotKept',
      evidence: [`Valid join tokens in that data: ${formatTokenIds(listJoinTokenIds(records, nowMs)) || 'none'}`],
      hint: 'Correct or omit --keep-token'
    })
  }
}
