/** Reports what a restore does to the viewer tokens, with which Prometheus scrapes. These functions perform no I/O. */
import type { RestoreRecord } from '../../member/fencing/restore-record.ts'
import { formatTokenIds } from './kept-tokens.ts'
import type { CaChange } from './rotation.ts'

/** Bounds the size of the restore's record. */
const MAX_RECORDED_IDS = 1_000

const REPLACE_HINT = 'Give Prometheus a new one, as in docs/metrics.md.'

export type ViewerOutcome = NonNullable<RestoreRecord['viewerTokens']>

/**
 * Divides the viewer tokens into those that the restored cluster has, and those that it lacks.
 * @param viewerIds the valid viewer tokens in the data to restore
 * @param namedIds the tokens of `--keep-token`
 */
export function divideViewerTokens (viewerIds: readonly string[], namedIds: readonly string[]): ViewerOutcome {
  const isKept = (id: string): boolean => namedIds.includes(id)
  return {
    keptIds: viewerIds.filter(isKept),
    deletedIds: viewerIds.filter(id => !isKept(id)).slice(0, MAX_RECORDED_IDS)
  }
}

/** Returns the plan's sentences on the viewer tokens. `namedIds` are the tokens of `--keep-token`. */
export function describeViewerPlan (outcome: ViewerOutcome, namedIds: readonly string[], caChange: CaChange): string {
  const subject = namedIds.length === 0 ? 'viewer tokens' : 'other viewer tokens'
  const hint = caChange === 'none' ? ' To keep one that you have not revoked, add --keep-token ID.' : ''
  return `Delete the ${subject}${formatAside(outcome.deletedIds)}. Prometheus cannot scrape with them any more.${hint}`
}

/**
 * Returns the sentences on the viewer tokens for the last message.
 * @param outcome undefined if an older version has staged the restore
 */
export function describeViewerOutcome (outcome: ViewerOutcome | undefined): string[] {
  const { keptIds = [], deletedIds = [] } = outcome ?? {}
  const subject = keptIds.length === 0 ? 'The viewer tokens' : 'The other viewer tokens'
  const deleted = `${subject}${formatAside(deletedIds)} no longer work. ${REPLACE_HINT}`
  if (keptIds.length === 0) return [deleted]
  const kept = `These viewer tokens still work: ${formatTokenIds(keptIds)}. ` +
    'If the lost writes revoked one, revoke it again.'
  return [kept, deleted]
}

function formatAside (ids: readonly string[]): string {
  return ids.length === 0 ? '' : ` (${formatTokenIds(ids)})`
}
